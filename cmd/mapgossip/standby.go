package main

import (
	"context"

	"github.com/mapgossip/mapgossip/node"
)

func standbyCommand() command {
	return command{name: "standby", run: runStandby, more: true, flags: clientFlags}
}

// runStandby makes entries of other hosts wait in the agent.
func runStandby(ctx context.Context, c *call) error { return setRole(ctx, c, node.RoleStandby) }
