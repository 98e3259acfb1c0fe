package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/node"
)

func membersCommand() command {
	return command{name: "members", run: runMembers, flags: clientFlags}
}

func runMembers(ctx context.Context, c *call) error {
	a, err := c.agent.Members(ctx)
	return show(c, a, err, func(m api.Members) {
		writeMembers(c.stdout, m.Members, a.Now, true, c.palette)
		for _, text := range lagging(m.Members, a.Now) {
			fmt.Fprintln(c.stdout, text)
		}
	})
}

func writeMembers(w io.Writer, members []node.Member, now time.Time, wide bool, p palette) {
	heading := []string{"NODE", "STATE", "ADDRESS", "IN SYNC", "LAST SYNC"}
	if wide {
		heading = append(heading, "CLOCK", "RTT", "VERSION")
	}
	shown := len(heading)
	zoned := wide && slices.ContainsFunc(members, func(m node.Member) bool { return m.Zone != "" })
	if zoned {
		heading = append(heading, "ZONE")
	}
	roles := slices.ContainsFunc(members, func(m node.Member) bool { return m.Role != "" })
	if roles {
		heading = append(heading, "ROLE")
	}
	t := table{p.heading(heading...)}
	add := func(m node.Member, cells ...string) {
		cells = cells[:shown]
		if zoned {
			cells = append(cells, cmp.Or(m.Zone, "-"))
		}
		if roles {
			cells = append(cells, cmp.Or(string(m.Role), "-"))
		}
		t = append(t, cells)
	}
	for _, m := range members {
		if m.Self {
			word := "-"
			if !m.InSync {
				word = syncWord(m, p)
			}
			add(m, m.Node+" (self)", p.state(m.State), m.Addr, word, "-", "-", "-", m.Version)
			continue
		}
		clock := "-"
		if !m.LastSync.IsZero() {
			clock = api.Signed(m.ClockOffsetMS)
		}
		rtt := "-"
		if m.RTTMS > 0 {
			rtt = api.Rounded(api.Milliseconds(m.RTTMS))
		}
		add(m, m.Node, p.state(m.State), m.Addr, syncWord(m, p), ago(m.LastSync, now), clock, rtt, m.Version)
	}
	t.write(w, "")
}

// syncWord says whether a member is in sync.
func syncWord(m node.Member, p palette) string {
	switch {
	case m.State == "dead", m.State == "left":
		return "-"
	case m.InSync:
		return p.good("yes")
	case m.State == "alive" && !m.Self && m.LastSync.IsZero():
		return p.doubt("not yet")
	}
	return p.bad("no")
}
