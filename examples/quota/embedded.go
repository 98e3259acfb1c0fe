package main

import (
	"context"
	"errors"
	"log/slog"

	"golang.org/x/sync/errgroup"

	"github.com/mapgossip/mapgossip"
)

// runEmbedded does the agent's work in this process, until ctx ends or an operator runs
// 'mapgossip leave'. It calls start once, with the function that waits until the maps are filled.
func runEmbedded(ctx context.Context, configFile string, start func(context.Context, waitFunc) error) error {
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
		err := start(ctx, node.WaitReady)
		if ctx.Err() != nil || errors.Is(err, mapgossip.ErrStopped) {
			return nil // The Node stops, and Serve returns the reason.
		}
		return err
	})
	return group.Wait()
}
