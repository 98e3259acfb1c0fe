//go:build linux

package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"
)

// restartRow compares the peak memory of an agent that restores its state with that of the run
// which saved the state.
func restartRow(b *bench) (lines []line, err error) {
	for _, c := range []struct {
		what   string
		writes uint64
	}{
		{"restart, peak memory", 0},
		{"  journal has each key again", b.entries},
	} {
		before, after, err := restart(b.entries, c.writes)
		if err != nil {
			return lines, err
		}
		lines = append(lines, line{
			what: c.what, result: fmt.Sprintf("%s; %s CPU", size(uint64(after.peakBytes)), ms(after.cpu)),
			yardstick: "the run before: " + size(uint64(before.peakBytes)), ratio: ratio(float64(after.peakBytes), float64(before.peakBytes)),
			goal: "<= 1.1", met: 10*after.peakBytes <= 11*before.peakBytes,
		})
	}
	return lines, nil
}

// runCost is what one run of an agent took.
type runCost struct {
	peakBytes int64
	cpu       time.Duration
}

// restart runs an agent twice on one full map and one state directory. The first run ends with that
// many writes.
func restart(entries, writes uint64) (before, after runCost, err error) {
	m, err := newKernelMap(entries)
	if err != nil {
		return before, after, err
	}
	defer func() { err = errors.Join(err, m.close()) }()
	if err := m.fill(entries); err != nil {
		return before, after, err
	}
	folder, err := os.MkdirTemp("", "mapgossip-bench-")
	if err != nil {
		return before, after, err
	}
	defer os.RemoveAll(folder)
	args := AgentArgs{Node: "restarting", Target: m.target(), Driven: true, ScanInterval: usualScans, StateDir: folder}
	if before, err = runWithState(args, Writes{writes, entries}); err == nil {
		after, err = runWithState(args, Writes{0, entries})
	}
	return before, after, err
}

// runWithState runs an agent in a new process until it has scanned its map and saved a snapshot,
// and then makes the writes.
func runWithState(args AgentArgs, writes Writes) (cost runCost, err error) {
	p, err := startProcess()
	if err != nil {
		return cost, err
	}
	defer func() { err = errors.Join(err, p.close()) }()
	snapshots := filepath.Join(args.StateDir, "*.snapshot")
	old, err := filepath.Glob(snapshots)
	if err != nil {
		return cost, err
	}
	if err := p.call("Agent.Start", args, new(string)); err != nil {
		return cost, err
	}
	if _, err := await(func() (bool, error) {
		names, err := filepath.Glob(snapshots)
		return !slices.Equal(names, old), err
	}, pollTime, patience); err != nil {
		return cost, err
	}
	if err := errors.Join(p.call("Agent.Write", writes, new(time.Duration)), p.call("Agent.Stop", None{}, &None{})); err != nil {
		return cost, err
	}
	u, err := p.usage()
	cost.cpu = u.CPU
	err = errors.Join(err, p.call("Process.Peak", None{}, &cost.peakBytes))
	return cost, err
}
