//go:build linux

package main

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/node"
)

const freshGoal, knownGoal = 0.35, 0.4 // Two agents should reach these shares of the pipe's rate.

func (p passage) figures(entries uint64) string {
	return fmt.Sprintf("%s, CPU %s + %s µs/entry", rate(entries, p.took), each(p.writerCPU, entries), each(p.readerCPU, entries))
}

func pipeRow(b *bench) ([]line, error) {
	f, _, err := b.flows()
	if err != nil {
		return nil, err
	}
	return []line{
		{what: "bare pipe, new keys", result: f.fresh.figures(b.entries)},
		{what: "bare pipe, known keys", result: f.known.figures(b.entries)},
	}, nil
}

func agentsRow(b *bench) ([]line, error) {
	p, f, err := b.flows()
	if err != nil {
		return nil, err
	}
	return slices.Concat(
		b.rateLines("two agents, new keys", f.fresh, p.fresh, freshGoal, f.dropped),
		b.rateLines("two agents, known keys", f.known, p.known, knownGoal, f.dropped),
	), nil
}

// rateLines compares the rate and the CPU time of two agents with those of the pipe.
func (b *bench) rateLines(what string, agents, pipe passage, goal float64, dropped uint64) []line {
	share := pipe.took.Seconds() / agents.took.Seconds()
	return []line{{
		what: what, result: agents.figures(b.entries), yardstick: pipe.figures(b.entries), ratio: fmt.Sprintf("%.2f", share),
		goal: fmt.Sprintf("%.2f of the pipe, none lost", goal), met: share >= goal && dropped == 0,
		why: "the kernel's writes alone take the CPU time of the pipe, and the store about as much",
	}, {
		what: "  CPU of both ends", result: each(agents.cpu(), b.entries) + " µs/entry",
		yardstick: each(pipe.cpu(), b.entries) + " µs/entry", ratio: ratio(float64(agents.cpu()), float64(pipe.cpu())),
	}}
}

// hotRow writes one key all the time. The time limits how many writes the
// reader gets.
func hotRow(b *bench) ([]line, error) {
	_, f, err := b.flows()
	if err != nil {
		return nil, err
	}
	var before, after node.Status
	if err := f.reader.call("Agent.Status", None{}, &before); err != nil {
		return nil, err
	}
	var took time.Duration
	bytes, writer, reader, err := f.cost(func() error {
		began := f.write("Agent.Write", b.entries, 1)
		k, v := driven(f.written-1, 1)
		end, err := f.target.awaitValue(k, v, pollTime/10, patience)
		start, writeErr := began()
		took = end - start
		return errors.Join(err, writeErr)
	})
	if err != nil {
		return nil, err
	}
	if err := f.reader.call("Agent.Status", None{}, &after); err != nil {
		return nil, err
	}
	sent := after.Maps[0].Counters.Remote - before.Maps[0].Counters.Remote
	limit := uint64(took/time.Millisecond) + 100
	return []line{{
		what:      fmt.Sprintf("one key written %d times", b.entries),
		result:    fmt.Sprintf("%s, CPU %s + %s µs; %d entries, %s", rate(b.entries, took), each(writer, b.entries), each(reader, b.entries), sent, size(bytes)),
		yardstick: fmt.Sprintf("the writes: %d, %s", b.entries, size(b.entries*entryBytes)),
		ratio:     fmt.Sprintf("%.4f", float64(bytes)/float64(b.entries*entryBytes)),
		goal:      fmt.Sprintf("newest value; <= 1 entry/ms: %d", limit),
		met:       sent <= limit,
	}}, nil
}
