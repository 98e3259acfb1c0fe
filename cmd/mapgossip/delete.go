package main

import (
	"context"
	"fmt"

	"github.com/mapgossip/mapgossip/internal/agent/config"
)

func deleteCommand() command {
	return command{name: "delete", run: runDelete, takes: []string{"NAME", "KEY"}, key: true, flags: writeFlags}
}

// runDelete deletes one key through the agent.
func runDelete(ctx context.Context, c *call) error {
	if c.flags.NArg() > len(c.command.takes) { // Joined as in get, the ports 22 and 23 would be the key 0x2223.
		return config.Usage(fmt.Errorf("unexpected argument %q: delete one key at a time or use 'load --delete', and quote a key that has blanks", c.flags.Arg(2)))
	}
	if err := c.awaitMap(ctx, c.flags.Arg(0)); err != nil {
		return err
	}
	t := c.types(c.flags.Arg(0))
	key, err := t.keyForAgent(ctx, c.flags.Arg(1), c.refuseOrWarn)
	if err != nil {
		return err
	}
	a, err := c.agent.Delete(c.writing(ctx), t.mapName, key)
	if err == nil {
		defer t.nameCover(ctx, c.flags.Arg(1), c.warn)
	}
	return showWrite(ctx, c, a, err)
}
