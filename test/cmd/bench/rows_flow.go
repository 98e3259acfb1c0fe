//go:build linux

package main

import (
	"errors"
	"fmt"
	"time"

	"github.com/mapgossip/mapgossip/node"
)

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
	// count has checked every byte of the reader's map. Check the writer's as
	// well:
	if n, err := f.source.count(b.entries, b.entries); err != nil || n != b.entries {
		return nil, errors.Join(err, fmt.Errorf("the writer's map has %d of %d entries", n, b.entries))
	}
	var s node.Status
	if err := f.writer.call("Agent.Status", None{}, &s); err != nil {
		return nil, err
	}
	dropped := s.Maps[0].Counters.Dropped
	var lines []line
	for _, l := range []struct {
		what         string
		agents, pipe passage
		goal         float64
	}{{"new", f.fresh, p.fresh, 0.35}, {"known", f.known, p.known, 0.4}} {
		share := l.pipe.took.Seconds() / l.agents.took.Seconds()
		lines = append(lines, line{
			what: "two agents, " + l.what + " keys", result: l.agents.figures(b.entries), yardstick: l.pipe.figures(b.entries), ratio: fmt.Sprintf("%.2f", share),
			goal: fmt.Sprintf("%.2f of the pipe, none lost", l.goal), met: share >= l.goal && dropped == 0,
			why: "the kernel's writes alone take the CPU time of the pipe, and the store about as much",
		}, line{
			what: "  CPU of both ends", result: each(l.agents.cpu(), b.entries) + " µs/entry",
			yardstick: each(l.pipe.cpu(), b.entries) + " µs/entry", ratio: ratio(float64(l.agents.cpu()), float64(l.pipe.cpu())),
		})
	}
	return lines, nil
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
