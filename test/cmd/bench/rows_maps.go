//go:build linux

package main

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/internal/advisor"
	"github.com/mapgossip/mapgossip/node"
)

const (
	mapsElements = 500                    // Each map of row maps has this many elements.
	mapsAudit    = 100 * time.Millisecond // The audit that follows the first scans takes less than this for each map.
	mapsWatch    = 10 * time.Second
)

// scansCost is what the scans of many maps cost an agent.
type scansCost struct {
	cpu   time.Duration // cpu is for one map and one second.
	delay float64       // The slowest map takes this many seconds to notice a change of a value.
}

// mapsRow measures an agent that scans many maps each second, while a program changes one value of
// each map as often.
func mapsRow(*bench) ([]line, error) {
	few, err := scanMaps(20)
	if err != nil {
		return nil, err
	}
	many, err := scanMaps(200)
	if err != nil {
		return nil, err
	}
	figures := func(c scansCost) string {
		return fmt.Sprintf("%s µs a map and second, noticed after %.2f s", each(c.cpu, 1), c.delay)
	}
	return []line{{
		what: "scans of 200 maps", result: figures(many), yardstick: "20 maps: " + figures(few), ratio: ratio(many.cpu.Seconds(), few.cpu.Seconds()),
		goal: "<= 1.5; linear is 1, and the square 10", met: many.cpu <= few.cpu*3/2,
	}}, nil
}

// scanMaps measures one agent with the given number of maps.
func scanMaps(count int) (cost scansCost, err error) {
	var maps []*kernelMap
	defer func() {
		for _, m := range maps {
			err = errors.Join(err, m.close())
		}
	}()
	var targets []string
	for range count {
		m, err := newKernelMap(2 * mapsElements)
		if err != nil {
			return cost, err
		}
		maps, targets = append(maps, m), append(targets, m.target())
		if err := m.update(0, mapsElements); err != nil {
			return cost, err
		}
	}
	agent, err := startProcess()
	if err != nil {
		return cost, err
	}
	defer func() { err = errors.Join(err, agent.close()) }()
	if err := agent.call("Agent.Start", AgentArgs{Node: "many", Target: targets[0], Further: targets[1:], ScanInterval: time.Second}, new(string)); err != nil {
		return cost, err
	}
	var s node.Status
	writes := uint64(0)
	// write changes a value of each map, and waits a second.
	write := func() error {
		writes++
		k, v := driven(writes, 1)
		for _, m := range maps {
			if err := m.m.Put(&k, &v); err != nil {
				return err
			}
		}
		time.Sleep(time.Second)
		return nil
	}
	// The advisor samples the first scans of each map, and then audits all maps once. That work
	// ends, so it is not measured.
	sampled := func(m node.MapStatus) bool { return m.Counters.Scans <= advisor.SampledScans+2 }
	for len(s.Maps) == 0 || slices.ContainsFunc(s.Maps, sampled) {
		if err := errors.Join(write(), agent.call("Agent.Status", None{}, &s)); err != nil {
			return cost, err
		}
	}
	writeFor := func(length time.Duration) (err error) {
		for began := now(); err == nil && now()-began < length; {
			err = write()
		}
		return err
	}
	if err := writeFor(time.Duration(count) * mapsAudit); err != nil {
		return cost, err
	}
	before, err := agent.usage()
	began := now()
	err = errors.Join(err, writeFor(mapsWatch))
	after, other := agent.usage()
	cost.cpu = time.Duration(float64(after.CPU-before.CPU) / (now() - began).Seconds() / float64(count))
	err = errors.Join(err, other, agent.call("Agent.Status", None{}, &s))
	for _, m := range s.Maps {
		cost.delay = max(cost.delay, m.PointerDelay)
	}
	return cost, err
}
