package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/node"
)

// runDump prints the entries of a map.
func runDump(ctx context.Context, c *call) error {
	t := c.types(c.flags.Arg(0))
	if err := t.readFilter(ctx, c.flags.Args()[1:]); err != nil {
		return err
	}
	return dump(ctx, c, t, c.text("tombstones") == "true")
}

// dump prints entries as they arrive, in bounded memory.
func dump(ctx context.Context, c *call, of *types, tombstones bool) error {
	total, shows := int64(0), onTerminal(c.stderr) && !onTerminal(c.stdout) // rows on a terminal are progress enough
	if shows && !of.filters() {
		var err error
		if total, err = entriesOf(ctx, c.agent, of.mapName, tombstones); err != nil {
			return err
		}
	}
	var done atomic.Int64
	defer progress(c.stderr, shows, func(passed time.Duration) string {
		if of.filters() {
			return elapsed("searching " + of.mapName)(passed)
		}
		return share(done.Load(), total, "entries")
	})()
	out := bufio.NewWriterSize(c.stdout, outputBytes)
	t := columns{w: out, hold: columnsHeld}
	if c.format == "table" {
		_ = t.row(c.heading("KEY", "WRITTEN", "ON", "STATE", "VALUE")...) // cannot fail: the row is held
	}
	err := showRows(ctx, c, of, out, of.agent.Entries(ctx, of.mapName, tombstones), &done, func(e node.Entry, now time.Time) error {
		return t.row(shownKey(e), writtenWord(e, now), e.Node, hasWord(e, c.palette), abridged(cmp.Or(e.ValueAges, shownValue(e))))
	})
	if err != nil && done.Load() == 0 {
		return err // without the head of a table
	}
	return errors.Join(err, t.flush(), out.Flush()) // rows before a fault are shown
}

// entriesOf returns roughly how many lines a dump will have.
func entriesOf(ctx context.Context, agent api.Client, name string, tombstones bool) (int64, error) {
	m, err := agent.Map(ctx, name)
	if tombstones {
		return int64(m.Value.Entries + m.Value.Tombstones), err
	}
	return int64(m.Value.Entries), err
}
