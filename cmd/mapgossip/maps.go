package main

import (
	"context"
	"fmt"
	"io"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/node"
)

func mapsCommand() command {
	return command{name: "maps", run: runMaps, flags: clientFlags}
}

func runMaps(ctx context.Context, c *call) error {
	a, err := c.agent.Maps(ctx)
	return show(c, a, err, func(m api.Maps) { writeMaps(c.stdout, m.Maps, c.palette) })
}

func writeMaps(w io.Writer, maps []node.MapStatus, p palette) {
	t := table{p.heading("NAME", "MEMBERS", "TYPE", "KEY", "VALUE", "ENTRIES", "TOMBSTONES", "PENDING", "CAPTURE", "DIRECTION", "BOUND", "DIGEST", "TARGET")}
	for _, m := range maps {
		t = append(t, []string{
			m.Name, havingWord(m, p), m.Type, bytesOf(m.KeyBytes), bytesOf(m.ValueBytes), fmt.Sprintf("%d of %d", m.Entries, m.MaxEntries),
			fmt.Sprint(m.Tombstones), fmt.Sprint(m.PendingApply), m.Capture, string(m.Direction), p.yesNo(m.Bound),
			m.Digest[:min(12, len(m.Digest))], m.Target,
		})
	}
	t.write(w, "")
	for _, role := range roleWords(maps) {
		fmt.Fprintf(w, "%s: %s\n", role.mapName, role.text)
	}
	for _, m := range maps {
		if m.Error != "" {
			fmt.Fprintf(w, "%s: %s\n", m.Name, p.bad(m.Error))
		}
		if m.Similar != "" {
			fmt.Fprintf(w, "%s: %s\n", m.Name, p.bad("no other member has a map of this name: did you mean "+m.Similar+"?"))
		}
	}
}
