//go:build linux

package main

import (
	"encoding/binary"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/cilium/ebpf/asm"
)

const (
	// The values of the busy map begin with a state, the time of the last packet, and a counter.
	busyStateAt, busyTimeAt, busyCounterAt = 0, 8, 16

	busyTick = 10 * time.Millisecond
	// busyStride is a prime that spreads successive packets over the map's memory.
	busyStride = 7919
	// busyProbes further elements get no packets, and change once each to measure the delay.
	busyProbes = 60
	// busyProbed is what a probe leaves of the 1 that fillBusy has written.
	busyProbed    = 2
	busyDelayGoal = 2 * time.Second
)

// busyKind is one way in which every packet changes its element.
type busyKind struct {
	name      string
	options   AgentArgs
	change    asm.Instructions
	probe     asm.Instructions // probe changes the replicated number at probeAt.
	probeAt   int32
	readsGoal float64 // The sender may take the CPU time of so many bare reads a second; 0 is no goal.
}

// busyMapRow measures two agents with the default scans, while a program on the first host
// changes a tenth of the elements in place each second, all in turn. The changed field is
// `local`, `count up` or `time`.
//
// After one pass over the elements, the row measures each agent's CPU time for two passes, and divides
// it by that of one bare batch read of the same map each second. Meanwhile the program changes further
// elements once each, and the row polls the other kernel map for them. The packets continue until the
// last of these probes has arrived.
func busyMapRow(b *bench) (lines []line, err error) {
	// An agent holds a map back if a program adds to an undeclared field, so the state is stored.
	setState := asm.Instructions{asm.Mov.Imm(asm.R1, busyProbed), asm.StoreMem(asm.R7, busyStateAt, asm.R1, asm.DWord)}
	for _, kind := range []busyKind{
		{name: "local", options: AgentArgs{Fields: "value[16:24]: local"}, change: addOne(busyCounterAt), probe: setState, probeAt: busyStateAt, readsGoal: 0.9},
		{name: "count up", options: AgentArgs{Fields: "value[16:24]: count up"}, change: addOne(busyCounterAt), probe: addOne(busyCounterAt), probeAt: busyCounterAt},
		{name: "time", options: AgentArgs{Fields: "value[8:16]: time", IdleTimeout: 2 * time.Hour}, change: storeTime(busyTimeAt), probe: setState, probeAt: busyStateAt},
	} {
		cost, err := b.busyMap(kind)
		if err != nil {
			return lines, fmt.Errorf("%s: %w", kind.name, err)
		}
		lines = append(lines, cost.lines(kind)...)
	}
	return lines, nil
}

// busyCost is what one kind of change costs.
type busyCost struct {
	sender, receiver, read float64         // These are shares of a core; read is that of one bare read a second.
	delays                 []time.Duration // delays are sorted.
}

func (c busyCost) lines(kind busyKind) []line {
	cpu := func(what string, cores float64) line {
		return line{what: what, result: fmt.Sprintf("%.1f %% of a core", 100*cores),
			yardstick: fmt.Sprintf("a bare read each second: %.1f %%", 100*c.read), ratio: ratio(cores, c.read)}
	}
	sender := cpu("busy map, "+kind.name+", sender", c.sender)
	if kind.readsGoal > 0 {
		sender.goal = fmt.Sprintf("<= %.1f", kind.readsGoal)
		sender.met = c.sender <= kind.readsGoal*c.read
	}
	p50 := percentile(c.delays, 50)
	return []line{sender, cpu("  receiver", c.receiver), {
		what: "  delay", result: fmt.Sprintf("p50 %s, longest %s", ms(p50), ms(slices.Max(c.delays))),
		yardstick: "the second between two bare reads", ratio: ratio(p50.Seconds(), 1),
		goal: "p50 " + busyDelayGoal.String(), met: p50 <= busyDelayGoal,
	}}
}

// busyMap measures one kind of change with new maps and agents.
func (b *bench) busyMap(kind busyKind) (c busyCost, err error) {
	elements := b.entries / 10
	pass := countingPass
	if b.entries < fullEntries { // A small run only shows that the row works, and need not touch all elements.
		pass = time.Second
	}
	f, err := newFlow((elements + busyProbes) * 5 / 4)
	if err != nil {
		return c, err
	}
	defer func() { err = errors.Join(err, f.close()) }()
	bpffs := filepath.Join(f.writer.command.Dir, "bpf")
	unmount, err := mountBPFFS(bpffs)
	if err != nil {
		return c, err
	}
	defer func() { err = errors.Join(err, unmount()) }()
	if err := errors.Join(f.source.pin(bpffs), f.target.pin(bpffs), f.source.fillBusy(elements+busyProbes)); err != nil {
		return c, err
	}
	load := busyLoad{flow: f, elements: elements, probeAt: kind.probeAt}
	if load.traffic, err = newPacketProgram(f.source.m, kind.change); err != nil {
		return c, err
	}
	defer load.traffic.Close()
	if load.probe, err = newPacketProgram(f.source.m, kind.probe); err != nil {
		return c, err
	}
	defer load.probe.Close()
	kind.options.Exchanges = true
	if err := f.start(kind.options, kind.options); err != nil {
		return c, err
	}
	defer func() { err = errors.Join(err, f.stopAgents()) }() // The agents need the pins until they stop.
	read, err := f.readCPU()
	if err != nil {
		return c, err
	}

	load.began = now()
	if err := load.runFor(pass); err != nil {
		return c, err
	}
	began := now()
	_, sender, receiver, err := f.cost(func() error { return load.runProbes(2 * pass) })
	if err != nil {
		return c, err
	}
	seconds := (now() - began).Seconds()
	if err := load.awaitProbes(); err != nil {
		return c, err
	}
	slices.Sort(load.delays)
	return busyCost{sender: sender.Seconds() / seconds, receiver: receiver.Seconds() / seconds, read: read.Seconds(), delays: load.delays}, nil
}

// fillBusy inserts elements that have just had their first packet.
func (k *kernelMap) fillBusy(elements uint64) error {
	keys, values := make([]key, elements), make([]value, elements)
	for i := range elements {
		keys[i], _ = driven(i, elements)
		binary.NativeEndian.PutUint64(values[i][busyStateAt:], 1)
		binary.NativeEndian.PutUint64(values[i][busyTimeAt:], uint64(now()))
		binary.NativeEndian.PutUint64(values[i][busyCounterAt:], 1)
	}
	if _, err := k.m.BatchUpdate(keys, values, nil); err != nil {
		return fmt.Errorf("fill a map: %w", err)
	}
	return nil
}

// busyLoad sends the packets of a busy map, and measures the delay of the probes.
type busyLoad struct {
	flow           *flow
	traffic, probe packetProgram
	elements       uint64
	probeAt        int32

	began   time.Duration
	packets uint64
	pending []busyProbe
	delays  []time.Duration
}

// busyProbe is a change that the other kernel map does not have yet.
type busyProbe struct {
	key    key
	sentAt time.Duration
}

// runFor sends packets and polls for the pending probes.
func (l *busyLoad) runFor(d time.Duration) error {
	for end := now() + d; now() < end; time.Sleep(busyTick) {
		due := uint64(float64(l.elements) * float64(now()-l.began) / float64(countingPass))
		for ; l.packets < due; l.packets++ {
			if err := l.traffic.packet(uint32(l.packets * busyStride % l.elements)); err != nil {
				return fmt.Errorf("send a packet: %w", err)
			}
		}
		if err := l.pollProbes(); err != nil {
			return err
		}
	}
	return nil
}

// runProbes is runFor, and sends all probes at even intervals.
func (l *busyLoad) runProbes(d time.Duration) error {
	for client := l.elements; client < l.elements+busyProbes; client++ {
		k, _ := driven(client, l.elements+busyProbes)
		l.pending = append(l.pending, busyProbe{k, now()})
		if err := l.probe.packet(uint32(client)); err != nil {
			return fmt.Errorf("send a probe: %w", err)
		}
		if err := l.runFor(d / busyProbes); err != nil {
			return err
		}
	}
	return nil
}

// awaitProbes is runFor until all probes have arrived.
func (l *busyLoad) awaitProbes() error {
	for len(l.pending) > 0 {
		if now()-l.pending[0].sentAt > patience {
			return fmt.Errorf("wait for a change in place: %w in %v", errLate, patience)
		}
		if err := l.runFor(busyTick); err != nil {
			return err
		}
	}
	return nil
}

// pollProbes records the delay of each probe that has arrived.
func (l *busyLoad) pollProbes() error {
	var pending []busyProbe
	for _, p := range l.pending {
		var got value
		if err := l.flow.target.m.Lookup(&p.key, &got); err != nil {
			return fmt.Errorf("look up a probe: %w", err)
		}
		if binary.NativeEndian.Uint64(got[l.probeAt:]) == busyProbed {
			l.delays = append(l.delays, now()-p.sentAt)
		} else {
			pending = append(pending, p)
		}
	}
	l.pending = pending
	return nil
}
