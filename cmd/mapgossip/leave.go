package main

import (
	"context"
	"fmt"
	"time"

	"github.com/mapgossip/mapgossip/api"
)

// endPoll is how often leave asks whether the agent still runs.
const endPoll = 50 * time.Millisecond

func leaveCommand() command {
	return command{name: "leave", run: runLeave, flags: clientFlags}
}

// runLeave makes the agent leave the cluster in order, and end.
func runLeave(ctx context.Context, c *call) error {
	a, err := c.agent.Leave(ctx)
	if err == nil {
		awaitEnd(ctx, a.From)
	}
	return show(c, a, err, func(api.Leaving) {
		fmt.Fprintln(c.stdout, "the agent hands over what it knows, leaves the cluster and ends")
	})
}

// awaitEnd returns once the agent has stopped answering. The next agent can then have its ports and
// its state directory. An agent ends within stopLimit, so a later answer is that of a new agent.
func awaitEnd(ctx context.Context, at api.Endpoint) {
	ctx, cancel := context.WithTimeout(ctx, stopLimit)
	defer cancel()
	agent := api.Client{At: []api.Endpoint{at}}
	for {
		if _, err := agent.Config(ctx); err != nil {
			return
		}
		time.Sleep(endPoll)
	}
}
