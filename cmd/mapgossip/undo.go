package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/mapgossip/mapgossip/internal/agent/config"
	"github.com/mapgossip/mapgossip/internal/option/keytext"
	"github.com/mapgossip/mapgossip/internal/text/phrase"
	"github.com/mapgossip/mapgossip/node"
)

func undoCommand() command {
	return command{name: "undo", run: runUndo, takes: []string{"NAME"}, flags: func(flags *pflag.FlagSet) {
		clientFlags(flags)
		flags.String("since", "", "")
		flags.String("until", "", "")
		flags.StringArray("by", nil, "")
		flags.Bool("dry-run", false, "")
		flags.Bool("force", false, "")
		flags.String("wait", "", "")
	}}
}

// runUndo has the agent restore what some changes have replaced.
func runUndo(ctx context.Context, c *call) (err error) {
	o := node.UndoOptions{By: c.List("by"), DryRun: c.Text("dry-run") == "true", Force: c.Text("force") == "true"}
	o.Since, err = keytext.ParsePast("--since", c.Text("since"), time.Now())
	if err == nil && c.flags.Changed("until") {
		o.Until, err = keytext.ParsePast("--until", c.Text("until"), time.Now())
	}
	if err != nil {
		return config.Usage(err)
	}
	if err := c.awaitMap(ctx, c.flags.Arg(0)); err != nil {
		return err
	}
	a, err := c.agent.Undo(ctx, c.flags.Arg(0), o)
	c.warnAll(a.Value.Warnings)
	if err := show(c, a, err, func(r node.UndoReport) { writeUndo(c.stdout, r) }); err != nil {
		return err
	}
	return c.confirmWrite(ctx, a.Value.WriteReport)
}

func writeUndo(w io.Writer, r node.UndoReport) {
	writeCounts(w, r.WriteReport)
	var authors []string
	for _, member := range slices.Sorted(maps.Keys(r.Authors)) {
		authors = append(authors, phrase.Count(r.Authors[member], "change")+" by "+member)
	}
	rows := table{{"selected", cmp.Or(strings.Join(authors, ", "), "no change")}}
	if r.Later > 0 {
		rows = append(rows, []string{"left alone", phrase.Count(r.Later, "key") + " with a later write"})
	}
	if r.Expired > 0 {
		rows = append(rows, []string{"expired since", phrase.Count(r.Expired, "former value")})
	}
	if r.NotRestored != "" {
		rows = append(rows, []string{"not restored", r.NotRestored})
	}
	if r.Revert != "" {
		rows = append(rows, []string{"to take it back", r.Revert})
	}
	rows.write(w, "")
}

// showHistory prints the entries that a key has had.
func showHistory(ctx context.Context, c *call, t *types, key string) error {
	a, err := c.agent.History(ctx, t.mapName, key)
	if err == nil {
		err = describe(ctx, t, &a)
	}
	return show(c, a, err, func(h node.History) {
		rows := table{c.palette.heading("WRITTEN", "ON", "VALUE")}
		for _, e := range h.Entries {
			written := e.Time.UTC().Format(rowTime)
			if e.Found {
				written = "found " + written
			}
			value := shownValue(e)
			if e.Deleted {
				value = c.palette.bad("deleted")
			}
			rows = append(rows, []string{written, e.Node, value})
		}
		rows.write(c.stdout, "")
		fmt.Fprintf(c.stdout, "\nThis member's history begins at %s.\n", h.Begins.UTC().Format(rowTime))
	})
}
