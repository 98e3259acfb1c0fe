package main

import (
	"cmp"
	"context"
	"fmt"

	"github.com/mapgossip/mapgossip/internal/config"
	"github.com/mapgossip/mapgossip/mapwatch/layout"
)

func deleteCommand() command {
	return command{name: "delete", run: runDelete, takes: []string{"NAME", "KEY"}, key: true, flags: writeFlags}
}

// runDelete deletes one key through the agent.
func runDelete(ctx context.Context, c *call) error {
	if c.flags.NArg() > len(c.command.takes) { // Joined as in get, the ports 22 and 23 would be the key 0x2223.
		return config.Usage(fmt.Errorf("unexpected argument %q: delete one key at a time, and quote a key that has blanks", c.flags.Arg(2)))
	}
	if err := c.awaitMap(ctx, c.flags.Arg(0)); err != nil {
		return err
	}
	t := c.types(c.flags.Arg(0))
	key, err := t.keyForAgent(ctx, c.flags.Arg(1), c.warnOrRefuse)
	if err == nil && c.Text("strict") == "true" {
		err = t.checkStrictKey(key)
	}
	if err != nil {
		return err
	}
	a, err := c.agent.Delete(ctx, t.mapName, key)
	if err == nil {
		defer t.nameCover(ctx, c.flags.Arg(1), c.warn)
	}
	return showWrite(ctx, c, a, err)
}

// checkStrictKey returns an error if --strict refuses the delete of a key. The agent gives the other
// warnings, and reports a key that it cannot read. Call known first.
func (t *types) checkStrictKey(text string) error {
	if t.failed != nil {
		return t.failed
	}
	declared := t.declared()
	shape := t.shape()
	by := cmp.Or(t.about.KeyLayout, &layout.Layout{})
	if prefix, _ := declared.ReadPrefix(text, &shape); prefix != prefix.Masked() {
		return strictRefusal(fmt.Sprintf("key %q: the prefix has host bits", text))
	}
	_, d, _ := declared.Append(nil, text, &shape, by)
	if d.RefusedByStrict() {
		return strictRefusal(fmt.Sprintf("key %q: %s", text, d))
	}
	return nil
}
