package main

import (
	"context"
	"strings"
)

func deleteCommand() command {
	return command{name: "delete", run: runDelete, takes: []string{"NAME", "KEY"}, key: true, flags: clientFlags}
}

// runDelete deletes one key through the agent.
func runDelete(ctx context.Context, c *call) error {
	t := c.types(c.flags.Arg(0))
	key, err := t.keyForAgent(ctx, strings.Join(c.flags.Args()[1:], " "))
	if err != nil {
		return err
	}
	a, err := c.agent.Delete(ctx, t.mapName, key)
	return showWrite(c, a, err)
}
