//go:build linux

package main

import (
	"errors"
	"fmt"
	"slices"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/node"
)

// A filler makes an agent write all entries to its kernel map, and returns how long that took.
// address is that of a member that has the entries.
type filler func(j *joiner, address string, entries uint64) (time.Duration, error)

func takeoverRow(b *bench) ([]line, error) {
	return b.fills("takeover by a member on standby", "", 0.6, bareFill, takeOver)
}

func firstFillRow(b *bench) ([]line, error) {
	return b.fills("the map of a member that joins",
		"the member also merges each entry into fresh memory", 0.4, bareFill, fillByJoin)
}

func refillRow(b *bench) ([]line, error) {
	return b.fills("a full map has room again",
		"the kernel has no batch that only inserts, so the agent and the yardstick look each key up first", 0.6, bareRefill, refill)
}

// fills measures the yardstick and a new agent in turn, flowRounds times, and compares their median times.
func (b *bench) fills(what, why string, goal float64, yardstick func(*kernelMap, uint64) (time.Duration, error), fill filler) (_ []line, err error) {
	first, err := newJoiner(b.entries)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, first.close()) }()
	if err := first.target.fill(b.entries); err != nil {
		return nil, err
	}
	var address string
	if err := first.call("Agent.Start", AgentArgs{Node: "first", Target: first.target.target(), ScanInterval: rarely}, &address); err != nil {
		return nil, err
	}
	if _, _, err := awaitEntries(first.process, b.entries); err != nil {
		return nil, err
	}
	var bare, agent [flowRounds]time.Duration
	for i := range flowRounds {
		if bare[i], err = withMap(yardstick, b.entries); err != nil {
			return nil, err
		}
		if agent[i], err = agentFill(fill, address, b.entries); err != nil {
			return nil, err
		}
	}
	slices.Sort(bare[:])
	slices.Sort(agent[:])
	least, took := bare[flowRounds/2], agent[flowRounds/2]
	return []line{{
		what:      what,
		result:    fmt.Sprintf("%s, %.2f s until the kernel map is full", rate(b.entries, took), took.Seconds()),
		yardstick: fmt.Sprintf("bare system calls: %.2f s", least.Seconds()),
		ratio:     ratio(least.Seconds(), took.Seconds()),
		goal:      fmt.Sprint(goal, " of their rate"),
		met:       least.Seconds() >= goal*took.Seconds(),
		why:       why,
	}}, nil
}

// withMap runs a yardstick with a new map.
func withMap(yardstick func(*kernelMap, uint64) (time.Duration, error), entries uint64) (time.Duration, error) {
	m, err := newKernelMap(entries)
	if err != nil {
		return 0, err
	}
	took, err := yardstick(m, entries)
	return took, errors.Join(err, m.close())
}

// bareFill returns how long batch updates take to fill a map.
func bareFill(m *kernelMap, entries uint64) (time.Duration, error) {
	began := now()
	err := m.fill(entries)
	return now() - began, err
}

// bareRefill is bareFill for a map that had been full of other elements. It looks each key up first: a program
// may have inserted it since.
func bareRefill(m *kernelMap, entries uint64) (time.Duration, error) {
	if err := errors.Join(m.update(entries, 2*entries), m.delete(entries, 2*entries)); err != nil {
		return 0, err
	}
	began := now()
	var k key
	var v value
	attr := struct {
		fd         uint64
		key, value unsafe.Pointer
	}{uint64(m.m.FD()), unsafe.Pointer(&k), unsafe.Pointer(&v)}
	for first := uint64(0); first < entries; first += batchEntries {
		end := min(first+batchEntries, entries)
		for n := first; n < end; n++ {
			k, _ = driven(n, entries)
			// The library would take as long again to make an error.
			if _, _, err := unix.RawSyscall(unix.SYS_BPF, unix.BPF_MAP_LOOKUP_ELEM, uintptr(unsafe.Pointer(&attr)), unsafe.Sizeof(attr)); err != unix.ENOENT {
				return 0, fmt.Errorf("look up a key that is not there: %w", err)
			}
		}
		if err := m.update(first, end); err != nil {
			return 0, err
		}
	}
	return now() - began, nil
}

// agentFill runs fill with a new process and a new map, and checks each element.
func agentFill(fill filler, address string, entries uint64) (took time.Duration, err error) {
	j, err := newJoiner(entries)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, j.close()) }()
	if took, err = fill(j, address, entries); err != nil {
		return 0, err
	}
	if n, err := j.target.count(0, entries); err != nil || n != entries {
		return 0, errors.Join(err, fmt.Errorf("the map has %d of %d elements", n, entries))
	}
	return took, nil
}

// takeOver lets a member on standby learn all entries, and measures its takeover. The member has hooks,
// as far as it knows: without them, it would scan the map before it answers.
func takeOver(j *joiner, address string, entries uint64) (time.Duration, error) {
	standby := AgentArgs{Node: "standby", Target: j.target.target(), Join: address, ScanInterval: rarely, Apply: node.ApplyTakeover, Driven: true}
	if err := j.call("Agent.Start", standby, new(string)); err != nil {
		return 0, err
	}
	if _, _, err := awaitEntries(j.process, entries); err != nil {
		return 0, err
	}
	if n, err := j.target.elements(); err != nil || n != 0 {
		return 0, errors.Join(err, fmt.Errorf("the map on standby has %d elements", n))
	}
	began := now()
	err := j.call("Agent.TakeOver", None{}, &None{})
	return now() - began, err
}

// fillByJoin measures from the first write of a member that joins to its last one. Row join has the time
// with its start. The member that sends the entries runs on the same cores.
func fillByJoin(j *joiner, address string, entries uint64) (time.Duration, error) {
	if err := j.join(address); err != nil {
		return 0, err
	}
	return awaitWrites(j.process, entries)
}

// refill lets a member learn all entries while its map is full of other elements. Then it deletes these,
// and measures from the member's first write to its last one. The member has hooks, as far as it knows,
// but they do not report the other elements.
func refill(j *joiner, address string, entries uint64) (time.Duration, error) {
	if err := j.call("Agent.Start", AgentArgs{Node: "full", Target: j.target.target(), ScanInterval: rarely, Driven: true}, new(string)); err != nil {
		return 0, err
	}
	if err := j.call("Agent.Scan", None{}, new(node.ScanReport)); err != nil { // a later scan would find the other elements
		return 0, err
	}
	if err := j.target.update(entries, 2*entries); err != nil {
		return 0, err
	}
	if err := j.call("Agent.Merge", address, &None{}); err != nil {
		return 0, err
	}
	if _, err := await(func() (bool, error) {
		var s node.Status
		err := j.call("Agent.Status", None{}, &s)
		return err == nil && uint64(s.Maps[0].PendingApply) == entries, err
	}, pollTime, patience); err != nil {
		return 0, fmt.Errorf("wait until the full map has refused all entries: %w", err)
	}
	// The member stands still, so that it does not begin before all the room is there.
	if err := errors.Join(j.command.Process.Signal(unix.SIGSTOP), j.target.delete(entries, 2*entries), j.command.Process.Signal(unix.SIGCONT)); err != nil {
		return 0, err
	}
	return awaitWrites(j.process, entries)
}

// awaitWrites returns how long an agent takes for so many writes to its kernel map. It begins to measure
// when it has seen the first ones, and counts these at the rate of the others.
func awaitWrites(p *process, writes uint64) (time.Duration, error) {
	var early uint64
	var began time.Duration
	end, err := await(func() (bool, error) {
		var applied uint64
		if err := p.call("Agent.Applied", None{}, &applied); err != nil {
			return false, err
		}
		if early == 0 && applied < writes {
			early, began = applied, now()
		}
		return applied >= writes, nil
	}, pollTime, patience)
	if err != nil {
		return 0, fmt.Errorf("wait for %d writes: %w", writes, err)
	}
	return time.Duration(float64(end-began) * float64(writes) / float64(writes-early)), nil
}
