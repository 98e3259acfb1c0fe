//go:build linux

package main

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/node"
)

const (
	// rarely is an interval longer than a run.
	rarely = time.Hour
	// patience limits each wait for something that takes seconds on an idle
	// machine.
	patience = 10 * time.Minute
	pollTime = 10 * time.Millisecond
	// flowRounds is how often the bare pipe and the agents are measured in
	// turn.
	flowRounds = 3
)

// bench holds results that later rows use.
type bench struct {
	options
	pipe   *flow
	agents *flow
}

// flow is a pair of processes. All entries went from the first to the second.
type flow struct {
	pair
	source, target *kernelMap
	address        string // of the writing agent
	written        uint64
	dropped        uint64   // The writer's capture dropped so many changes of both passages.
	arrival        *arrival // in target; nil: none is watched
	fresh, known   passage  // of new keys, and of the same ones once more
}

// passage is what it took to send a change of each key from one map to the other.
type passage struct{ took, writerCPU, readerCPU time.Duration }

func (p passage) cpu() time.Duration { return p.writerCPU + p.readerCPU }

func (f *flow) close() error {
	if f == nil {
		return nil
	}
	return errors.Join(f.pair.close(), f.endCarrier(), f.source.close(), f.target.close())
}

func (b *bench) close() error { return errors.Join(b.pipe.close(), b.agents.close()) }

// newFlow starts the two processes and makes their maps.
func newFlow(entries uint64) (*flow, error) {
	p, err := startPair()
	if err != nil {
		return nil, err
	}
	f := &flow{pair: p}
	if f.source, err = newKernelMap(entries); err == nil {
		f.target, err = newKernelMap(entries)
	}
	if err != nil {
		return nil, errors.Join(err, f.close())
	}
	return f, nil
}

// write starts the writer and returns at once. began returns the time of the
// first write.
func (f *flow) write(method string, n, keys uint64) (began func() (time.Duration, error)) {
	var at time.Duration
	call := f.writer.client.Go(method, Writes{n, keys}, &at, nil)
	f.written += n
	return func() (time.Duration, error) {
		<-call.Done
		return at, call.Error
	}
}

// run sends a change of each key from one map to the other and measures that.
func (f *flow) run(method string, keys uint64) (p passage, err error) {
	first := f.written
	_, p.writerCPU, p.readerCPU, err = f.cost(func() error {
		began := f.write(method, keys, keys)
		end, err := f.target.awaitAll(first, keys, patience)
		start, writeErr := began()
		p.took = end - start
		return errors.Join(err, writeErr)
	})
	return p, err
}

// flows measures the yardstick and two agents in turn, flowRounds times,
// because machines are noisy. It returns the run with the median time of each,
// also to later rows.
func (b *bench) flows() (pipe, agents *flow, err error) {
	if b.agents != nil {
		return b.pipe, b.agents, nil
	}
	var pipes, pairs []*flow
	for range flowRounds {
		if pipe, err = b.barePipe(); err == nil {
			pipes = append(pipes, pipe)
			if agents, err = b.twoAgents(); err == nil {
				pairs = append(pairs, agents)
			}
		}
		if err != nil {
			break
		}
	}
	if err == nil {
		b.pipe, pipes = median(pipes)
		b.agents, pairs = median(pairs)
	}
	for _, f := range append(pipes, pairs...) {
		err = errors.Join(err, f.close())
	}
	return b.pipe, b.agents, err
}

// median returns the flow with the median time, and the others.
func median(flows []*flow) (*flow, []*flow) {
	slices.SortFunc(flows, func(a, b *flow) int { return cmp.Compare(a.fresh.took+a.known.took, b.fresh.took+b.known.took) })
	middle := len(flows) / 2
	return flows[middle], slices.Delete(slices.Clone(flows), middle, middle+1)
}

// cost returns the bytes on loopback and the CPU time of both processes during
// fn.
func (f *flow) cost(fn func() error) (bytes uint64, writer, reader time.Duration, err error) {
	bytes0, err := loopbackBytes()
	if err != nil {
		return 0, 0, 0, err
	}
	w0, r0, err := f.pair.cpu()
	if err != nil {
		return 0, 0, 0, err
	}
	if err := fn(); err != nil {
		return 0, 0, 0, err
	}
	w1, r1, err := f.pair.cpu()
	if err != nil {
		return 0, 0, 0, err
	}
	bytes1, err := loopbackBytes()
	return bytes1 - bytes0, w1 - w0, r1 - r0, err
}

// startPipe connects the two maps by the bare pipe.
func (f *flow) startPipe() error {
	var address string
	if err := f.reader.call("PipeReader.Start", f.target.id, &address); err != nil {
		return err
	}
	return f.writer.call("PipeWriter.Start", PipeWriterArgs{Target: f.source.target(), Address: address}, &None{})
}

// barePipe measures the yardstick.
func (b *bench) barePipe() (*flow, error) {
	f, err := newFlow(b.entries)
	if err != nil {
		return nil, err
	}
	err = f.startPipe()
	if err == nil {
		f.fresh, err = f.run("PipeWriter.Write", b.entries)
	}
	if err == nil {
		f.known, err = f.run("PipeWriter.Write", b.entries)
	}
	if err != nil {
		return nil, errors.Join(err, f.close())
	}
	return f, nil
}

// start starts an agent for each map, and waits until both are in sync.
func (f *flow) start(writer, reader AgentArgs) error {
	writer.Node, writer.Target = "writer", f.source.target()
	reader.Node, reader.Target = "reader", f.target.target()
	if err := f.writer.call("Agent.Start", writer, &f.address); err != nil {
		return err
	}
	reader.Join = f.address
	if err := f.reader.call("Agent.Start", reader, new(string)); err != nil {
		return err
	}
	return f.awaitSync()
}

// stopAgents makes both agents leave. Their processes stay.
func (f *flow) stopAgents() error {
	return errors.Join(f.writer.call("Agent.Stop", None{}, &None{}), f.reader.call("Agent.Stop", None{}, &None{}))
}

// twoAgents measures two agents. Afterwards both have the same entries.
func (b *bench) twoAgents() (*flow, error) {
	f, err := newFlow(b.entries)
	if err != nil {
		return nil, err
	}
	err = f.start(AgentArgs{Driven: true, ScanInterval: rarely}, AgentArgs{ScanInterval: rarely})
	if err == nil {
		f.fresh, err = f.run("Agent.Write", b.entries)
	}
	if err == nil {
		err = b.profiled(f, func() error {
			f.known, err = f.run("Agent.Write", b.entries)
			return err
		})
	}
	if err == nil {
		err = f.checkWriter(b.entries)
	}
	if err == nil {
		err = f.awaitIdle()
	}
	if err != nil {
		return nil, errors.Join(err, f.close())
	}
	return f, nil
}

// awaitIdle returns when both processes together take less than a twentieth of a core. After a burst,
// agents still write snapshots, which would slow the next measurement down.
func (f *flow) awaitIdle() error {
	const window = 250 * time.Millisecond
	_, err := await(func() (bool, error) {
		_, writer, reader, err := f.cost(func() error {
			time.Sleep(window)
			return nil
		})
		return writer+reader < window/20, err
	}, 0, patience)
	if err != nil {
		return fmt.Errorf("wait until the agents are idle: %w", err)
	}
	return nil
}

// checkWriter checks every byte of the writer's map after the second passage, as run does for the
// reader's map. It also notes how many changes the writer's capture has dropped.
func (f *flow) checkWriter(entries uint64) error {
	if n, err := f.source.count(entries, entries); err != nil || n != entries {
		return errors.Join(err, fmt.Errorf("the writer's map has %d of %d entries", n, entries))
	}
	var s node.Status
	if err := f.writer.call("Agent.Status", None{}, &s); err != nil {
		return err
	}
	f.dropped = s.Maps[0].Counters.Dropped
	return nil
}

// profiled runs fn and writes CPU profiles of both processes if the user asked
// for them.
func (b *bench) profiled(f *flow, fn func() error) error {
	if b.profiles == "" {
		return fn()
	}
	folder, err := filepath.Abs(b.profiles)
	if err != nil {
		return err
	}
	for p, name := range map[*process]string{f.writer: "writer.prof", f.reader: "reader.prof"} {
		if err := p.call("Process.StartProfile", filepath.Join(folder, name), &None{}); err != nil {
			return err
		}
	}
	err = fn()
	return errors.Join(err, f.writer.call("Process.StopProfile", None{}, &None{}), f.reader.call("Process.StopProfile", None{}, &None{}))
}

// awaitSync returns when both agents report that they are in sync.
func (f *flow) awaitSync() error {
	var status [2]node.Status
	for began := time.Now(); time.Since(began) < patience; time.Sleep(pollTime) {
		for i, p := range []*process{f.writer, f.reader} {
			status[i] = node.Status{}
			if err := p.call("Agent.Status", None{}, &status[i]); err != nil {
				return err
			}
		}
		if len(status[0].Members) == 2 && status[0].InSync && status[1].InSync {
			return nil
		}
	}
	return fmt.Errorf("the two agents are not in sync after %v: writer not ready: %q, reader not ready: %q", patience, status[0].NotReady, status[1].NotReady)
}
