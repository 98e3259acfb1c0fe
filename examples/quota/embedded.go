package main

import (
	"context"
	"log/slog"

	"golang.org/x/sync/errgroup"

	"github.com/mapgossip/mapgossip"
)

// runEmbedded does the agent's work in this process, until ctx ends or an operator runs
// 'mapgossip leave'. It calls filled once, when the maps have the cluster's entries.
func runEmbedded(ctx context.Context, configFile string, filled func() error) error {
	config, err := mapgossip.LoadConfig(configFile)
	if err != nil {
		return err
	}
	config.Logger = slog.Default()
	node, err := mapgossip.New(config)
	if err != nil {
		return err
	}

	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error {
		// The mapgossip commands and the web page use this address, as they do with an agent.
		return mapgossip.Serve(ctx, node, mapgossip.DefaultHTTP)
	})
	group.Go(func() error {
		if node.WaitReady(ctx) != nil {
			return nil // The Node has stopped, and Serve returns the reason.
		}
		return filled()
	})
	return group.Wait()
}
