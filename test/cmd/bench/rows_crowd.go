//go:build linux

package main

import (
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/mapgossip/mapgossip/node"
)

const (
	crowdSettle   = 15 * time.Second // until news of membership has passed
	crowdPatience = 2 * time.Minute
	crowdWatch    = 20 * time.Second
)

// crowdCost is what a number of agents with empty maps cost.
type crowdCost struct {
	start time.Duration // from their start at one moment until each says that all are in sync
	idle  float64       // of one agent after that, in percent of a core
}

// crowdRow measures clusters of real agents on this machine. Many processes evict each other from the
// caches, whether they are one cluster or not. So the yardstick for 60 members is four clusters of 15.
func crowdRow(*bench) ([]line, error) {
	var costs [4]crowdCost
	for i, c := range [...]struct{ clusters, members int }{{1, 2}, {1, 15}, {4, 15}, {1, 60}} {
		var err error
		if costs[i], err = crowd(c.clusters, c.members); err != nil {
			return nil, fmt.Errorf("%d times %d agents: %w", c.clusters, c.members, err)
		}
	}
	pair, some, apart, many := costs[0], costs[1], costs[2], costs[3]
	share := func(c crowdCost) string { return fmt.Sprintf("%.2f %% of a core", c.idle) }
	return []line{{
		what: "idle agent among 15", result: share(some), yardstick: "of 2: " + share(pair), ratio: ratio(some.idle, pair.idle),
		goal: "0.4 %", met: some.idle <= 0.4,
	}, {
		what: "idle agent among 60", result: share(many), yardstick: "in four clusters of 15: " + share(apart), ratio: ratio(many.idle, apart.idle),
		goal: "0.4 %, no more than among 15", met: many.idle <= min(0.4, apart.idle),
		why: "among 60, an agent also relays the summaries of all members",
	}, {
		what: "60 agents start at once", result: fmt.Sprintf("all in sync after %.1f s", many.start.Seconds()),
		yardstick: fmt.Sprintf("15 agents: %.1f s", some.start.Seconds()), ratio: ratio(many.start.Seconds(), some.start.Seconds()),
		goal: "20 s", met: many.start <= 20*time.Second,
	}}, nil
}

// crowd measures so many clusters of so many members each. Agent i is in cluster i%clusters.
func crowd(clusters, members int) (c crowdCost, err error) {
	agents := clusters * members
	all, maps := make([]*process, agents), make([]*kernelMap, agents)
	each := func(first int, do func(i int) error) error {
		errs := make([]error, agents)
		var group sync.WaitGroup
		for i := first; i < agents; i++ {
			group.Go(func() { errs[i] = do(i) })
		}
		group.Wait()
		return errors.Join(errs...)
	}
	defer func() {
		err = errors.Join(err, each(0, func(i int) error {
			all[i].kill() // they have nothing to hand over
			return maps[i].close()
		}))
	}()
	for i := range all {
		if maps[i], err = newKernelMap(batchEntries); err != nil {
			return c, err
		}
		if all[i], err = startProcess(); err != nil {
			return c, err
		}
	}
	addresses := make([]string, agents)
	start := func(i int) error {
		args := AgentArgs{Node: fmt.Sprintf("lb-%d", i), Target: maps[i].target(), Join: addresses[i%clusters], ScanInterval: usualScans, Exchanges: true}
		return all[i].call("Agent.Start", args, &addresses[i])
	}
	began := now()
	for seed := range clusters {
		if err := start(seed); err != nil {
			return c, err
		}
	}
	if err := each(clusters, start); err != nil {
		return c, err
	}
	if err := awaitCrowd(all, members); err != nil {
		return c, err
	}
	c.start = now() - began
	time.Sleep(crowdSettle)
	before, err := crowdCPU(all)
	if err != nil {
		return c, err
	}
	time.Sleep(crowdWatch)
	after, err := crowdCPU(all)
	c.idle = 100 * (after - before).Seconds() / crowdWatch.Seconds() / float64(agents)
	return c, err
}

// awaitCrowd returns when each agent, one after the other, says that so many members are in sync.
func awaitCrowd(all []*process, members int) error {
	for i, began := 0, now(); i < len(all); {
		var s node.Status
		switch err := all[i].call("Agent.Status", None{}, &s); {
		case err != nil:
			return err
		case s.InSync && len(s.Members) == members:
			i++
		case now()-began > crowdPatience:
			return fmt.Errorf("%s sees %d members after %v, and is not in sync", s.Node, len(s.Members), crowdPatience)
		default:
			i = 0
			time.Sleep(20 * pollTime)
		}
	}
	return nil
}

func crowdCPU(all []*process) (sum time.Duration, err error) {
	for _, p := range all {
		u, err := p.usage()
		if err != nil {
			return 0, err
		}
		sum += u.CPU
	}
	return sum, nil
}
