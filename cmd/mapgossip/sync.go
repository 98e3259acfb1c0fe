package main

import (
	"context"
	"fmt"

	"github.com/mapgossip/mapgossip/api"
)

func syncCommand() command {
	return command{name: "sync", run: runSync, flags: clientFlags}
}

// runSync makes the agent exchange with all members now.
func runSync(ctx context.Context, c *call) error {
	stop := progress(c.stderr, onTerminal(c.stderr), elapsed("exchanging with all members"))
	a, err := c.agent.Sync(ctx)
	stop()
	return show(c, a, err, func(a api.Synced) {
		if a.InSync {
			fmt.Fprintf(c.stdout, "%s: in sync\n", c.good("yes"))
		} else {
			fmt.Fprintf(c.stdout, "%s: not in sync after the exchange; 'mapgossip status' says why\n", c.bad("no"))
		}
	})
}
