package main

import (
	"context"
	"fmt"

	"github.com/mapgossip/mapgossip/api"
)

func mergeCommand() command {
	return command{name: "merge", run: runMerge, takes: []string{"HOST"}, flags: clientFlags}
}

// runMerge merges the agent's cluster with the cluster of HOST. The agent's answer does not say
// whether they were apart before, so the message must be true in both cases.
func runMerge(ctx context.Context, c *call) error {
	a, err := c.agent.Merge(ctx, c.flags.Arg(0))
	return show(c, a, err, func(api.Merged) {
		fmt.Fprintf(c.stdout, "this agent and %s are in the same cluster: 'mapgossip members' lists its members\n", c.flags.Arg(0))
	})
}
