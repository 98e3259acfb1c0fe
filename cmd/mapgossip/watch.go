package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"reflect"
	"strings"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
)

// runWatch prints changes as they happen. With the name of a map it asks an agent; with a
// target it watches this host's kernel itself.
func runWatch(ctx context.Context, c *call) error {
	print := newChangePrinter(c.stdout, c.stderr, c.format, c.palette)
	if !isTarget(c.flags.Arg(0)) {
		t := c.types(c.flags.Arg(0))
		if err := t.read(ctx, c.flags.Args()[1:]); err != nil {
			return err
		}
		return watchAgent(ctx, t, print)
	}
	kernel, err := mapwatch.OpenHost()
	if err != nil {
		return err
	}
	defer kernel.Close()
	return watchHost(ctx, kernel, c.flags.Arg(0), print, c.flags.Args()[1:]...)
}

// isTarget reports whether text is a target, not the name of a map in the cluster.
func isTarget(text string) bool {
	return strings.HasPrefix(text, "/") || strings.HasPrefix(text, "id:") || strings.HasPrefix(text, "name:")
}

// watchAgent prints the changes of a map that the agent reports until ctx ends, which is no
// failure.
func watchAgent(ctx context.Context, t *types, print *changePrinter) error {
	for a, err := range t.agent.Watch(ctx, t.mapName) {
		if ctx.Err() != nil {
			return nil
		}
		if err == nil && !t.wants(&a.Value) {
			continue
		}
		if err == nil {
			err = describe(ctx, t, &a)
		}
		if err != nil {
			return err
		}
		printable(reflect.ValueOf(&a.Value).Elem())
		if err := print.change(a.Value, a.JSON); err != nil {
			return err
		}
	}
	return nil
}

// changePrinter prints changes, one a line. Only one goroutine may use it.
type changePrinter struct {
	stdout, stderr io.Writer
	json           bool
	table          columns
	palette
}

func newChangePrinter(stdout, stderr io.Writer, format string, p palette) *changePrinter {
	return &changePrinter{stdout, stderr, format == "json", columns{w: stdout, flowing: true}, p}
}

// talk prints to stderr what is not a change.
func (c *changePrinter) talk(format string, args ...any) {
	fmt.Fprintf(c.stderr, "mapgossip: "+format+"\n", args...)
}

// change prints a change. data is its JSON.
func (c *changePrinter) change(change node.Change, data []byte) error {
	if change.Lost > 0 {
		c.talk("%s skipped here: they came too fast to print", wereChanges(change.Lost))
	}
	if c.json {
		_, err := c.stdout.Write(append(data, '\n'))
		return err
	}
	if c.table.widths == nil { // usual widths, so that the columns are aligned from the first row on
		c.table.widths = []int{len(rowTime), len("local"), len("update"), len("interrupt"), 15, 7, len("CPU"), 0, 0}
		if err := c.table.row(c.heading("TIME", "FROM", "WHAT", "SOURCE", "PROCESS", "PID", "CPU", "KEY", "VALUE")...); err != nil {
			return err
		}
	}
	from := "local"
	source, process, pid, cpu := writerWords(change.Writer)
	if change.Origin == node.OriginRemote {
		from, source = change.Node, api.Rounded(api.Milliseconds(max(0, change.LagMS)))+" ago"
		if change.Found {
			source = "found"
		}
		if change.From != change.Node {
			process = "by way of " + change.From
		}
	}
	return c.table.row(change.Time.UTC().Format(rowTime), from, c.whatWord(change.Entry), source, process, pid, cpu,
		shownKey(change.Entry), abridged(shownValue(change.Entry)))
}

func (c *changePrinter) whatWord(e node.Entry) string {
	switch {
	case e.Evicted && e.Deleted:
		return c.doubt("evict")
	case e.Deleted:
		return c.bad("delete")
	}
	return c.good("update")
}

// writerWords returns the cells that say who made a change.
func writerWords(w *node.Writer) (source, process, pid, cpu string) {
	if w == nil {
		return "-", "-", "-", "-"
	}
	source, process, pid, cpu = cmp.Or(w.Source, "-"), cmp.Or(w.Process, "-"), "-", fmt.Sprint(w.CPU)
	if w.PID != 0 {
		pid = fmt.Sprint(w.PID)
	}
	if w.Source == mapwatch.SourceInterrupt.String() { // the interrupted process did not make the change
		process = "(" + process + ")"
	}
	return source, process, pid, cpu
}

func wereChanges(n uint64) string {
	if n == 1 {
		return "1 change was"
	}
	return fmt.Sprintf("%d changes were", n)
}
