package main

import (
	"context"
	"fmt"

	"github.com/mapgossip/mapgossip/api"
)

func leaveCommand() command {
	return command{name: "leave", run: runLeave, flags: clientFlags}
}

// runLeave makes the agent leave the cluster in order, and end.
func runLeave(ctx context.Context, c *call) error {
	a, err := c.agent.Leave(ctx)
	return show(c, a, err, func(api.Leaving) {
		fmt.Fprintln(c.stdout, "the agent hands over what it knows, leaves the cluster and ends")
	})
}
