package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/node"
)

// runScan makes the agent compare the kernel map with its store now.
func runScan(ctx context.Context, c *call) error {
	stop := progress(c.stderr, onTerminal(c.stderr), elapsed("scanning "+c.flags.Arg(0)))
	a, err := c.agent.Scan(ctx, c.flags.Arg(0))
	stop()
	return show(c, a, err, func(report node.ScanReport) { writeScan(c.stdout, report, c.palette) })
}

func writeScan(w io.Writer, r node.ScanReport, p palette) {
	fmt.Fprintf(w, "%s: %s of the kernel map compared in %s: ", r.Map, api.Count(r.Elements, "element"), api.Rounded(api.Milliseconds(r.DurationMS)))
	if r.Differed == 0 {
		fmt.Fprintln(w, p.good("nothing differed"))
		return
	}
	fmt.Fprintf(w, "%s\n", p.doubt(api.Count(int(r.Differed), "key")+" differed"))
	fmt.Fprintf(w, "  %d were changes that no hook had reported: they spread\n", r.Stamped)
	fmt.Fprintf(w, "  %d were written into the kernel map\n", r.Written)
	if rest := int64(r.Differed) - int64(r.Stamped) - int64(r.Written); rest > 0 {
		fmt.Fprintf(w, "  %d: still pending, or changed again during the scan\n", rest)
	}
}

// runTakeover makes this host carry the traffic: what waited in the agent goes into the
// kernel maps.
func runTakeover(ctx context.Context, c *call) error { return setRole(ctx, c, node.RoleActive) }

// runStandby makes entries of other hosts wait in the agent.
func runStandby(ctx context.Context, c *call) error { return setRole(ctx, c, node.RoleStandby) }

// setRole gives the maps in the arguments, or all that can have one, a role. It fails if
// anything is left to do.
func setRole(ctx context.Context, c *call, role node.Role) error {
	a, err := c.agent.SetRole(ctx, role, c.flags.Args()...)
	if err := show(c, a, err, func(a api.Roles) {
		for _, r := range a.Maps {
			fmt.Fprintln(c.stdout, roleLine(r))
		}
		if len(a.Maps) == 0 {
			fmt.Fprintln(c.stdout, "no map is there yet; those that come will have this role")
		}
	}); err != nil {
		return err
	}
	var left []error
	for _, r := range a.Value.Maps {
		if r.Error != "" {
			left = append(left, fmt.Errorf("map %s: %s", r.Map, r.Error))
		}
	}
	return errors.Join(left...)
}

func roleLine(r node.RoleReport) string {
	if r.Role == node.RoleStandby {
		return r.Map + ": on standby"
	}
	return fmt.Sprintf("%s: active, %s written in %s", r.Map, api.Count(r.Written, "element"), api.Rounded(api.Milliseconds(r.DurationMS)))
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

// runLeave makes the agent leave the cluster in order, and end.
func runLeave(ctx context.Context, c *call) error {
	a, err := c.agent.Leave(ctx)
	return show(c, a, err, func(api.Leaving) {
		fmt.Fprintln(c.stdout, "the agent hands over what it knows, leaves the cluster and ends")
	})
}

// runRemove makes the cluster count members as ones that left. A name that fails does not stop the others.
func runRemove(ctx context.Context, c *call) error {
	if c.flags.NArg() == 0 {
		return usage(errors.New("remove takes one NODE or several; 'mapgossip remove --help' says which"))
	}
	var failures []error
	for _, name := range c.flags.Args() {
		a, err := c.agent.Remove(ctx, name)
		err = show(c, a, err, func(api.Removed) {
			fmt.Fprintf(c.stdout, "%s is removed: the cluster no longer expects it. If it comes back, it takes the cluster's state.\n", name)
		})
		if err != nil && !slices.ContainsFunc(failures, func(e error) bool { return e.Error() == err.Error() }) { // no agent: say it once
			failures = append(failures, err)
		}
	}
	return errors.Join(failures...)
}

// runMerge makes the agent's cluster and another one one cluster.
func runMerge(ctx context.Context, c *call) error {
	a, err := c.agent.Merge(ctx, c.flags.Arg(0))
	return show(c, a, err, func(api.Merged) {
		fmt.Fprintf(c.stdout, "this cluster and the one of %s are one now: 'mapgossip members' lists all\n", c.flags.Arg(0))
	})
}
