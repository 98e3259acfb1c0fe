//go:build linux

package main

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/cilium/ebpf"
)

const (
	katranShare = 25 // A million entries stand for 40,000 connections.
	katranBatch = 1024
	// katranMaps is the number of cores for which the goal holds.
	katranMaps = 64
)

type (
	katranKey   [40]byte
	katranValue struct{ Server, Time uint64 }
)

// katranRow measures new connections of a load balancer that has a map and a fallback map for each
// core.
func katranRow(b *bench) (lines []line, err error) {
	connections, rounds := b.entries/katranShare, flowRounds
	if b.entries < fullEntries {
		rounds = 1
	}
	for _, cores := range []int{2, katranMaps} {
		var used [2][]time.Duration
		for range rounds {
			for i, carry := range []katranCarrier{bareKatran, b.katranAgents} {
				cpu, err := carryKatran(cores, int(connections), carry)
				if err != nil {
					return lines, err
				}
				used[i] = append(used[i], cpu)
				slices.Sort(used[i])
			}
		}
		bare, agents := used[0][rounds/2], used[1][rounds/2]
		l := line{what: fmt.Sprintf("Katran, %d maps", cores), result: "CPU " + each(agents, connections) + " µs/connection",
			yardstick: "bare batch calls: " + each(bare, connections) + " µs", ratio: ratio(agents.Seconds(), bare.Seconds())}
		if cores == katranMaps {
			l.goal, l.met = "<= 2", agents <= 2*bare
		}
		lines = append(lines, l)
	}
	return lines, nil
}

// katranCarrier opens connections on the first host, and returns the CPU that it takes to bring
// them into all fallback maps.
type katranCarrier func(hosts *[2]katranHost, connections int) (time.Duration, error)

// carryKatran runs a carrier between two new hosts, and checks its result.
func carryKatran(cores, connections int, carry katranCarrier) (cpu time.Duration, err error) {
	var hosts [2]katranHost
	for i := range hosts {
		defer hosts[i].close()
		if err := hosts[i].load(cores, connections); err != nil {
			return 0, err
		}
	}
	if cpu, err = carry(&hosts, connections); err != nil {
		return 0, err
	}
	keys, servers := make([]katranKey, 2*connections), make([]uint32, 2*connections)
	for _, m := range slices.Concat(hosts[0].fallback, hosts[1].fallback) {
		if n, err := m.BatchLookup(new(ebpf.MapBatchCursor), keys, servers, nil); n != connections {
			return 0, fmt.Errorf("a fallback map has %d of %d connections: %w", n, connections, err)
		}
	}
	return cpu, nil
}

// bareKatran reads the cores' maps of the first host once, and writes all fallback maps in batches.
// It looks no key up.
func bareKatran(hosts *[2]katranHost, connections int) (time.Duration, error) {
	if err := hosts[0].connect(connections); err != nil {
		return 0, err
	}
	keys, values := make([]katranKey, connections+1), make([]katranValue, connections+1)
	servers := make([]uint32, katranBatch)
	began, read := processCPU(), 0
	for _, m := range hosts[0].own {
		n, err := m.BatchLookup(new(ebpf.MapBatchCursor), keys[read:], values[read:], nil)
		if read += n; err != nil && !errors.Is(err, ebpf.ErrKeyNotExist) {
			return 0, fmt.Errorf("read a core's map: %w", err)
		}
	}
	for batch := range slices.Chunk(keys[:read], katranBatch) {
		for _, m := range slices.Concat(hosts[0].fallback, hosts[1].fallback) {
			if _, err := m.BatchUpdate(batch, servers[:len(batch)], nil); err != nil {
				return 0, fmt.Errorf("write a fallback map: %w", err)
			}
		}
	}
	return processCPU() - began, nil
}

// katranAgents is the katranCarrier of two agents with the fields and options of the profile katran-v2.
func (b *bench) katranAgents(hosts *[2]katranHost, connections int) (_ time.Duration, err error) {
	f := new(flow)
	if f.pair, err = startPair(); err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, f.close()) }()
	agents := []*process{f.writer, f.reader}
	for i, p := range agents {
		args := hosts[i].args
		args.Node, args.Join = fmt.Sprint("host", i), f.address
		if err := p.call("Agent.Start", args, &f.address); err != nil {
			return 0, err
		}
	}
	if err := f.awaitSync(); err != nil {
		return 0, err
	}
	_, writer, reader, err := f.cost(func() error {
		return b.profiled(f, func() error {
			if err := hosts[0].connect(connections); err != nil {
				return err
			}
			var applied [2]uint64
			_, err := await(func() (bool, error) {
				err := errors.Join(f.writer.call("Agent.Applied", None{}, &applied[0]), f.reader.call("Agent.Applied", None{}, &applied[1]))
				return min(applied[0], applied[1]) >= uint64(connections), err
			}, 5*pollTime, patience)
			if err != nil {
				return fmt.Errorf("the agents have written %d of %d connections: %w", applied, connections, err)
			}
			return nil
		})
	})
	return writer + reader, err
}

// katranHost has the maps of one load balancer.
type katranHost struct {
	own, fallback []*ebpf.Map
	all           []*ebpf.Map
	args          AgentArgs
}

// load creates Katran's maps, large enough to hold all connections without an eviction.
func (h *katranHost) load(cores, connections int) (err error) {
	spare := 256 * ebpf.MustPossibleCPU() // Each CPU reserves free elements.
	if h.own, h.args.Target, err = h.addForCores(cores, binary.Size(katranValue{}), 2*connections/cores+spare); err != nil {
		return err
	}
	if h.fallback, h.args.Into, err = h.addForCores(cores, 4, connections+spare); err != nil {
		return err
	}
	_, servers, err := h.add(&ebpf.MapSpec{Type: ebpf.Array, KeySize: 4, ValueSize: 20, MaxEntries: 4096,
		Contents: []ebpf.MapKV{{Key: uint32(1), Value: [20]byte{10, 0, 0, 1}}}})
	h.args.Fields = "value[0:4]: number in " + servers + " by value[0:17]\nvalue[8:16]: time"
	h.args.Refresh, h.args.ScanInterval, h.args.Exchanges = 7*time.Second, time.Second, true
	return err
}

// addForCores creates an outer map with an LRU map for each core.
func (h *katranHost) addForCores(cores, valueBytes, entries int) (inner []*ebpf.Map, target string, err error) {
	outer := &ebpf.MapSpec{Type: ebpf.ArrayOfMaps, KeySize: 4, ValueSize: 4, MaxEntries: uint32(cores),
		InnerMap: &ebpf.MapSpec{Type: ebpf.LRUHash, KeySize: uint32(len(katranKey{})), ValueSize: uint32(valueBytes), MaxEntries: uint32(entries)}}
	var indexes, descriptors []uint32
	for core := range uint32(cores) {
		m, _, err := h.add(outer.InnerMap)
		if err != nil {
			return nil, "", err
		}
		inner, indexes, descriptors = append(inner, m), append(indexes, core), append(descriptors, uint32(m.FD()))
	}
	m, target, err := h.add(outer)
	if err == nil { // Each call waits for a grace period, so one batch is much faster than single updates.
		_, err = m.BatchUpdate(indexes, descriptors, nil)
	}
	return inner, target + "/*", err
}

func (h *katranHost) add(spec *ebpf.MapSpec) (m *ebpf.Map, target string, err error) {
	if m, err = ebpf.NewMap(spec); err != nil {
		return nil, "", fmt.Errorf("create a map: %w", err)
	}
	h.all = append(h.all, m)
	info, err := m.Info()
	if err != nil {
		return nil, "", fmt.Errorf("read the ID of a map: %w", err)
	}
	id, _ := info.ID() // The agent refuses the ID 0.
	return m, fmt.Sprintf("id:%d", id), nil
}

// connect inserts TCP connections into the cores' maps in turn. Katran gives them no time.
func (h *katranHost) connect(connections int) error {
	for n := range connections {
		var k katranKey
		binary.BigEndian.PutUint32(k[:], uint32(n))
		if err := h.own[n%len(h.own)].Put(&k, &katranValue{Server: 1}); err != nil {
			return fmt.Errorf("insert a connection: %w", err)
		}
	}
	return nil
}

func (h *katranHost) close() {
	for _, m := range h.all {
		m.Close()
	}
}
