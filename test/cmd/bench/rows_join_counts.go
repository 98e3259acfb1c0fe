//go:build linux

package main

import (
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/cilium/ebpf"

	"github.com/mapgossip/mapgossip/internal/agent/sizing"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
)

const (
	// A client is a key of 4 bytes whose value is one counter.
	clientKeyBytes, clientValueBytes = 4, 8

	// These are the goals for a join with ten times as many counters, and for one with fullEntries.
	joinCountsTimes = 12
	joinCountsBytes = 300e6

	// sumsPollTime is long, because each poll reads a whole map.
	sumsPollTime = 500 * time.Millisecond
)

// countsJoin is what an agent has used to join a member that has counters.
type countsJoin struct {
	cpu time.Duration
	// peakBytes is the most resident memory while one host has counted in each element, and while two have.
	peakBytes [2]int64
}

// joinCountsRow lets an empty member join one with counters, in two sizes. It also checks the
// estimate of the memory that counters take.
func joinCountsRow(b *bench) ([]line, error) {
	small, err := b.joinCounts(uint32(b.entries / 10))
	if err != nil {
		return nil, err
	}
	large, err := b.joinCounts(uint32(b.entries))
	if err != nil {
		return nil, err
	}
	lines := []line{{
		what:      fmt.Sprintf("a join with %d counters", b.entries),
		result:    fmt.Sprintf("CPU of the joiner %.2f s, %s µs/counter", large.cpu.Seconds(), each(large.cpu, b.entries)),
		yardstick: fmt.Sprintf("with a tenth: %.2f s", small.cpu.Seconds()),
		ratio:     ratio(large.cpu.Seconds(), small.cpu.Seconds()),
		goal:      fmt.Sprint("<= ", joinCountsTimes),
		met:       large.cpu <= joinCountsTimes*small.cpu,
	}, {
		what:      "  memory of the joiner",
		result:    fmt.Sprintf("%.0f MB resident at most", float64(large.peakBytes[0])/1e6),
		yardstick: fmt.Sprintf("with a tenth: %.0f MB", float64(small.peakBytes[0])/1e6),
		goal:      fmt.Sprintf("<= %.0f MB", joinCountsBytes/1e6),
		met:       large.peakBytes[0] <= joinCountsBytes,
	}}
	shape := mapwatch.Shape{Type: mapwatch.TypeHash, KeyBytes: clientKeyBytes, ValueBytes: clientValueBytes, MaxEntries: int(b.entries)}
	for i, what := range []string{"  one host counts", "  two hosts count"} {
		peak := float64(large.peakBytes[i])
		estimate := float64(sizing.PeakBytes([]sizing.Map{{Shape: shape, Counters: 1}}, i+1))
		lines = append(lines, line{
			what:      what,
			result:    fmt.Sprintf("%.0f MB resident at most", peak/1e6),
			yardstick: fmt.Sprintf("the agent's estimate: %.0f MB", estimate/1e6),
			ratio:     ratio(peak, estimate),
			goal:      "0.75 to 1",
			met:       0.75*estimate <= peak && peak <= estimate,
		})
	}
	return lines, nil
}

// joinCounts measures a join with that many clients. Afterwards the joiner's host counts in each
// element, too. It fails unless all sums end exact.
func (b *bench) joinCounts(clients uint32) (cost countsJoin, err error) {
	f, err := newFlow(1)
	if err != nil {
		return cost, err
	}
	defer func() { err = errors.Join(err, f.close()) }()
	pins := filepath.Join(f.writer.command.Dir, "bpf")
	unmount, err := mountBPFFS(pins)
	if err != nil {
		return cost, err
	}
	defer func() { err = errors.Join(err, f.stopAgents(), unmount()) }()
	var maps [2]clientMap
	for i := range maps {
		if maps[i], err = newClientMap(filepath.Join(pins, fmt.Sprint(i)), clients); err != nil {
			return cost, err
		}
		defer maps[i].Close()
	}
	first, joiner := maps[0], maps[1]
	args := func(name string, m clientMap) AgentArgs {
		return AgentArgs{Node: name, Target: m.pin, Join: f.address, Fields: "value[0:8]: count",
			ScanInterval: node.DefaultConfig().ScanInterval, Exchanges: true}
	}

	if err := first.fill(); err != nil {
		return cost, err
	}
	if err := f.writer.call("Agent.Start", args("first", first), &f.address); err != nil {
		return cost, err
	}
	// The first scan finds the elements, and a requested scan publishes all their counts.
	if _, _, err := awaitScans(f.writer, 1); err != nil {
		return cost, err
	}
	if err := f.writer.call("Agent.Scan", None{}, new(node.ScanReport)); err != nil {
		return cost, err
	}
	err = b.profiled(f, func() error {
		if err := f.reader.call("Agent.Start", args("joiner", joiner), new(string)); err != nil {
			return err
		}
		return joiner.awaitSums(0)
	})
	if err != nil {
		return cost, err
	}
	used, err := f.reader.usage()
	if err != nil {
		return cost, err
	}
	cost.cpu = used.CPU
	if err := f.reader.call("Process.Peak", None{}, &cost.peakBytes[0]); err != nil {
		return cost, err
	}

	if err := joiner.countEach(); err != nil {
		return cost, err
	}
	if err := errors.Join(first.awaitSums(1), joiner.awaitSums(1)); err != nil {
		return cost, err
	}
	return cost, f.reader.call("Process.Peak", None{}, &cost.peakBytes[1])
}

// clientMap is a pinned hash map with a counter for each client.
type clientMap struct {
	*ebpf.Map
	pin string
}

func newClientMap(pin string, clients uint32) (clientMap, error) {
	m, err := ebpf.NewMap(&ebpf.MapSpec{Type: ebpf.Hash, KeySize: clientKeyBytes, ValueSize: clientValueBytes, MaxEntries: clients})
	if err != nil {
		return clientMap{}, fmt.Errorf("create a map of %d counters: %w", clients, err)
	}
	if err := m.Pin(pin); err != nil {
		return clientMap{}, errors.Join(err, m.Close())
	}
	return clientMap{m, pin}, nil
}

// firstCount returns what the first host has counted for a client. It differs from client to client,
// so that a sum in the wrong element shows.
func firstCount(client uint32) uint64 { return 1 + uint64(client) }

// fill gives each client its firstCount.
func (m clientMap) fill() error {
	clients := make([]uint32, m.MaxEntries())
	counts := make([]uint64, m.MaxEntries())
	for client := range m.MaxEntries() {
		clients[client] = client
		counts[client] = firstCount(client)
	}
	if _, err := m.BatchUpdate(clients, counts, nil); err != nil {
		return fmt.Errorf("fill a map: %w", err)
	}
	return nil
}

// countEach lets a program count one packet of each client.
func (m clientMap) countEach() error {
	program, err := newPacketProgram(m.Map, addOne(0))
	if err != nil {
		return err
	}
	defer program.Close()
	for client := range m.MaxEntries() {
		if err := program.packet(client); err != nil {
			return err
		}
	}
	return nil
}

// awaitSums waits until the counter of each client is its firstCount plus added.
func (m clientMap) awaitSums(added uint64) error {
	clients := make([]uint32, batchEntries)
	sums := make([]uint64, batchEntries)
	areExact := func() (bool, error) {
		var cursor ebpf.MapBatchCursor
		for found := 0; ; {
			n, err := m.BatchLookup(&cursor, clients, sums, nil)
			for i, client := range clients[:n] {
				if sums[i] != firstCount(client)+added {
					return false, nil
				}
			}
			found += n
			if errors.Is(err, ebpf.ErrKeyNotExist) {
				return found == int(m.MaxEntries()), nil
			}
			if err != nil {
				return false, err
			}
		}
	}
	if _, err := await(areExact, sumsPollTime, patience); err != nil {
		return fmt.Errorf("wait for the exact sums: %w", err)
	}
	return nil
}
