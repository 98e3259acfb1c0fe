package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/node"
)

// runDiff prints the keys for which the agent and another member have different entries, or
// whose entry one of the kernel maps lacks. With --exit-code it fails if there are any.
func runDiff(ctx context.Context, c *call) error {
	if c.flags.NArg() < 2 {
		return diffAll(ctx, c, c.flags.Arg(0))
	}
	name, member, types := c.flags.Arg(0), c.flags.Arg(1), c.types(c.flags.Arg(0))
	if err := types.read(ctx, c.flags.Args()[2:]); err != nil {
		return err
	}
	defer progress(c.stderr, onTerminal(c.stderr) && !onTerminal(c.stdout), elapsed("comparing "+name+" with "+member))()
	out := bufio.NewWriterSize(c.stdout, outputBytes)
	t := columns{w: out, hold: columnsHeld}
	var keys atomic.Int64
	err := showRows(ctx, c, types, out, types.agent.Diff(ctx, name, member), &keys, func(d node.Difference, now time.Time) error {
		if keys.Load() == 1 {
			_ = t.row(c.heading("KEY", "NEWER", "HERE", "THERE")...) // cannot fail: the row is held
		}
		here, there, newer := sideWord(d.Here, now), sideWord(d.There, now), d.Newer
		switch newer {
		case "":
			newer = "-"
		case "here":
			here = c.good(here)
		case "there":
			newer, there = member, c.good(there)
		}
		return t.row(cmp.Or(d.KeyText, d.Key), newer, here, there)
	})
	if err = errors.Join(err, t.flush()); err == nil && keys.Load() == 0 {
		err = missingMap(ctx, c, name, member)
	}
	switch n := keys.Load(); {
	case err != nil, c.format == "json":
	case n == 0:
		fmt.Fprintln(out, c.good("equal"))
	default:
		fmt.Fprintf(out, "\n%s\n", c.bad(keysDiffer(n)))
	}
	if err = errors.Join(err, out.Flush()); err == nil && keys.Load() > 0 && c.text("exit-code") == "true" {
		return errNo
	}
	return err
}

// missingMap returns an error if the agent knows that its host or the member's has no kernel map. The entries stay
// equal then.
func missingMap(ctx context.Context, c *call, name, member string) error {
	a, err := c.agent.Members(ctx)
	if err != nil {
		return err
	}
	for _, m := range a.Value.Members {
		if (m.Self || m.Node == member) && slices.Contains(m.Lacks, name) {
			return fmt.Errorf("map %s is missing on %s, or has another layout: 'mapgossip status' there says what to do", name, api.Printable(m.Node))
		}
	}
	return nil
}

// sideWord describes what one member has of a key that differs.
func sideWord(e *node.Entry, now time.Time) string {
	if e == nil {
		return "nothing"
	}
	written := " (" + writtenWord(*e, now) + " on " + e.Node + ")"
	word := "deleted"
	if !e.Deleted {
		word = abridged(shownValue(*e))
	}
	switch {
	case e.Evicted:
		word += ", evicted from the kernel map"
	case e.Pending:
		word += ", not yet in the kernel map"
	}
	return word + written
}
