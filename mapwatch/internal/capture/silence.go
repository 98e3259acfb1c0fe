//go:build linux

package capture

import (
	"bytes"
	"errors"
	"fmt"
	"os"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/internal/bpf/bpfmap"
	"github.com/mapgossip/mapgossip/mapwatch/internal/sys"
)

// A silent hook is attached, but the kernel neither calls it nor counts a miss. Turning off the sysctl
// kernel.ftrace_enabled silences hooks on some kernels. The capture detects silence by making map calls that
// the hooks must count. Hooks run before such a call returns, so the test needs no timeout.

// errSilent returns the error for attached hooks that the kernel does not call, with the cause if it is
// known.
func errSilent() error {
	const ftraceEnabled = "/proc/sys/kernel/ftrace_enabled"
	const silent = "the kernel does not call the hooks that it attached, "
	if value, err := os.ReadFile(ftraceEnabled); err == nil && string(bytes.TrimSpace(value)) == "0" {
		return sys.Refusal{Cause: silent + "because the sysctl kernel.ftrace_enabled is 0", Remedy: "set it to 1, also in /etc/sysctl.d"}
	}
	return sys.Refusal{Cause: silent + "and nothing says why", Remedy: "look into the kernel's log"}
}

// probe is an empty private map on which the capture makes test calls to detect silent hooks.
type probe struct {
	m  *ebpf.Map
	id uint32
}

func newProbe(mapType string) (probe, error) {
	spec := selfTestMap(mapType)
	spec.Name, spec.MaxEntries = "mapgossip_probe", 1
	m, err := ebpf.NewMap(spec)
	if err != nil {
		return probe{}, fmt.Errorf("create a private map: %w", err)
	}
	id, err := mapID(m)
	if err != nil {
		return probe{}, errors.Join(err, m.Close())
	}
	return probe{m, id}, nil
}

// hooksFire reports whether the kernel calls the hooks of a map type. Pass the self-test's slot. After an
// error, the answer is unknown.
func (c *capture) hooksFire(mapType string, slot uint32) (_ bool, err error) {
	p, known := c.probes[mapType]
	if !known {
		if p, err = newProbe(mapType); err != nil {
			return false, err
		}
		c.probes[mapType] = p
	}
	if err := c.watch(p.id, slot); err != nil {
		return false, err
	}
	defer func() { err = errors.Join(err, c.unwatch(p.id)) }()

	if fired, err := c.probeOnce(mapType, p.m, slot); fired || err != nil {
		return fired, err
	}
	// The recursion guard may have skipped the program for the test call. A rising skip count also shows that
	// the kernel calls the hooks.
	before, err := c.readSkips()
	if err != nil {
		return false, err
	}
	if fired, err := c.probeOnce(mapType, p.m, slot); fired || err != nil {
		return fired, err
	}
	after, err := c.readSkips()
	return after > before, err
}

// probeOnce tries an update and a delete on m, and reports whether the hooks counted the calls. The calls
// fail on purpose, so they leave no record, except for an array with ModeFentry.
func (c *capture) probeOnce(mapType string, m *ebpf.Map, slot uint32) (bool, error) {
	before, err := c.readCounts(slot)
	if err != nil {
		return false, err
	}
	isArray := bpfmap.Shape{Type: mapType}.IsArray()
	calls := uint64(0)
	if c.mode == bpfmap.ModeFexit || isArray {
		_ = updateNothing(m)
		calls++
	}
	if !isArray { // Arrays have no delete hook.
		_ = deleteNothing(m)
		calls++
	}
	after, err := c.readCounts(slot)
	return after.calls()-before.calls() >= calls, err
}

// updateNothing and deleteNothing trigger the hooks without changing the map. Their key fails for every map
// type: it is absent from a hash map, beyond the end of an array, and too long a prefix for a trie.
func updateNothing(m *ebpf.Map) error {
	value := make([]byte, selfTestValueBytes*ebpf.MustPossibleCPU())
	return sys.Element(unix.BPF_MAP_UPDATE_ELEM, m.FD(), noKey(m), value, uint64(ebpf.UpdateExist))
}

func deleteNothing(m *ebpf.Map) error {
	return sys.Element(unix.BPF_MAP_DELETE_ELEM, m.FD(), noKey(m), nil, 0)
}

func noKey(m *ebpf.Map) []byte { return bytes.Repeat([]byte{0xff}, int(m.KeySize())) }

// calls returns the number of calls that the programs have seen.
func (s slotCounts) calls() uint64 { return s.Captured + s.Own + s.Failed + s.Dropped }

func mapID(m *ebpf.Map) (uint32, error) {
	info, err := m.Info()
	if err != nil {
		return 0, fmt.Errorf("read the private map's ID: %w", err)
	}
	id, ok := info.ID()
	if !ok {
		return 0, errors.New("the private map has no ID")
	}
	return uint32(id), nil
}

// findSilent refuses the map types whose hooks the kernel does not call. The hooks stay attached, so that
// Stale notices when they work again.
func (c *capture) findSilent(slot uint32) error {
	for _, mapType := range c.attached() {
		fired, err := c.hooksFire(mapType, slot)
		if err != nil {
			return fmt.Errorf("test whether the kernel calls the capture programs: %w: %w", err, bpfmap.ErrUnsupported)
		}
		if !fired {
			c.coverage.refuse(mapType, errSilent())
			c.silent = append(c.silent, mapType)
		}
	}
	return nil
}
