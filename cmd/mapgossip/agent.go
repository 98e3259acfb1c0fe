package main

import (
	"context"

	"github.com/mapgossip/mapgossip/internal/agent"
	"github.com/mapgossip/mapgossip/internal/agent/config"
)

func agentCommand() command {
	return command{name: "agent", run: runAgent, flags: config.AgentFlags}
}

func runAgent(ctx context.Context, c *call) error {
	o, err := c.options()
	if err != nil {
		return c.WithWarnings(err)
	}
	return agent.Run(ctx, o, c.Source, c.stdout, c.stderr)
}

// options returns the agent's options, with the version of this program.
func (c *call) options() (config.Options, error) {
	o, err := c.Options()
	o.Config.Version = readBuild().short()
	return o, err
}
