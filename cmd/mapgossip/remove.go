package main

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/internal/agent/config"
)

func removeCommand() command {
	return command{name: "remove", run: runRemove, more: true, flags: clientFlags}
}

// runRemove makes the cluster count members as ones that left. A name that fails does not stop the
// others.
func runRemove(ctx context.Context, c *call) error {
	if c.flags.NArg() == 0 {
		return config.Usage(errors.New("remove takes one NODE or several; 'mapgossip remove --help' says which"))
	}
	var failures []error
	for _, name := range c.flags.Args() {
		asking, stop := c.memberProgress(ctx, "notifying the members")
		a, err := c.agent.Remove(asking, name)
		stop()
		err = show(c, a, err, func(api.Removed) {
			fmt.Fprintf(c.stdout, "%s is removed: the cluster no longer expects it. If it comes back, it takes the cluster's state.\n", name)
		})
		if err != nil && !slices.ContainsFunc(failures, func(e error) bool { return e.Error() == err.Error() }) { // no agent: say it once
			failures = append(failures, err)
		}
	}
	return errors.Join(failures...)
}
