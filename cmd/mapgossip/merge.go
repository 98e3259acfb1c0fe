package main

import (
	"context"
	"fmt"

	"github.com/mapgossip/mapgossip/api"
)

func mergeCommand() command {
	return command{name: "merge", run: runMerge, takes: []string{"HOST"}, flags: clientFlags}
}

// runMerge makes the agent's cluster and another one one cluster.
func runMerge(ctx context.Context, c *call) error {
	a, err := c.agent.Merge(ctx, c.flags.Arg(0))
	return show(c, a, err, func(api.Merged) {
		fmt.Fprintf(c.stdout, "this cluster and the one of %s are one now: 'mapgossip members' lists all\n", c.flags.Arg(0))
	})
}
