//go:build linux

package mapwatch_test

import (
	"bytes"
	"fmt"
	"log/slog"
	"path/filepath"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/need"
)

const listEntries = 1000

// lists is an LRU map with a list for each CPU.
type lists struct {
	mapwatch.Map
	raw  *ebpf.Map
	host *mapwatch.Host
	cpus int // reachable ones
}

func newLists(t *testing.T, mapType ebpf.MapType) lists {
	t.Helper()
	host, err := mapwatch.OpenHost()
	if err != nil {
		t.Fatal(err)
	}
	var log bytes.Buffer
	host.Log = slog.New(slog.NewTextHandler(&log, nil))
	raw, err := ebpf.NewMap(&ebpf.MapSpec{Type: mapType, KeySize: 4, ValueSize: 8, Flags: unix.BPF_F_NO_COMMON_LRU,
		MaxEntries: uint32(listEntries * ebpf.MustPossibleCPU())})
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(need.BPFFS(t), "lists")
	if err := raw.Pin(path); err != nil {
		t.Fatal(err)
	}
	m, err := host.Open(path)
	if err != nil || log.Len() > 0 || m.Shape().ListEntries != listEntries {
		t.Fatalf("%v; log: %s", err, &log)
	}
	t.Cleanup(func() { m.Close(); raw.Close(); host.Close() })
	return lists{m, raw, host, host.CPUs().Reachable}
}

// apply writes the keys from..to-1 as the agent does, so many in each call.
func (l lists) apply(t *testing.T, from, to, atOnce int, keep bool) {
	t.Helper()
	var ops []mapwatch.Op
	for key := from; key < to; key++ {
		op := mapwatch.Op{Key: lruKey(uint32(key)), Value: make([]byte, l.Shape().ElementBytes())}
		if keep {
			op.Keep = op.Value
		}
		ops = append(ops, op)
	}
	for some := range slices.Chunk(ops, atOnce) {
		l.Apply(some)
	}
	for _, op := range ops {
		if op.Err != nil {
			t.Error(op.Err)
		}
	}
}

// wantAll fails unless the map has the keys from..to-1.
func (l lists) wantAll(t *testing.T, from, to int) {
	t.Helper()
	missing := 0
	for key := from; key < to; key++ {
		if !has(t, l, lruKey(uint32(key))) {
			missing++
		}
	}
	if missing > 0 {
		t.Errorf("%d of %d elements were evicted", missing, to-from)
	}
}

// TestApplyFillsAllLists: Apply evicts nothing while a list has free elements, also if programs
// have filled the list of the CPU that Apply begins on. The thread gets its affinity back.
func TestApplyFillsAllLists(t *testing.T) {
	need.Root(t)
	for _, mapType := range []ebpf.MapType{ebpf.LRUHash, ebpf.LRUCPUHash} {
		for _, atOnce := range []int{1, 1 << 20} {
			for _, how := range []string{"whole", "merged", "in place"} {
				t.Run(fmt.Sprintf("%v/%d at once/%s", mapType, atOnce, how), func(t *testing.T) {
					l := newLists(t, mapType)
					if how == "in place" && l.InPlace(valueLayout(l)) != nil {
						t.Log("this kernel cannot write this type in place")
					}
					const live = listEntries * 9 / 10
					onOneCPU(t, func() { l.apply(t, 0, live, live, false) }) // Apply stays within the thread's affinity
					runtime.LockOSThread()
					defer runtime.UnlockOSThread()
					var before, after unix.CPUSet
					_ = unix.SchedGetaffinity(0, &before)
					all := l.cpus * (listEntries - 4) // a list with fewer free elements counts as full
					l.apply(t, live, all, atOnce, how != "whole")
					l.wantAll(t, 0, all)
					if err := unix.SchedGetaffinity(0, &after); err != nil || after != before {
						t.Errorf("the thread may use %d CPUs, before it %d: %v", after.Count(), before.Count(), err)
					}
				})
			}
		}
	}
}

// TestFullListsKeepTheLatest: a map with full lists keeps the latest elements, as one with a common
// list does.
func TestFullListsKeepTheLatest(t *testing.T) {
	need.Root(t)
	for _, counted := range []bool{true, false} {
		for _, atOnce := range []int{1, 1 << 20} {
			l := newLists(t, ebpf.LRUHash)
			if !counted {
				mapwatch.WithoutListCounts(l.host)
			}
			size := l.cpus * listEntries
			l.apply(t, 0, 3*size, atOnce, false)
			l.wantAll(t, 3*size-size*9/10, 3*size)
		}
	}
}

// TestApplyKeepsToTheAffinity: an operator's CPUAffinity= keeps the agent off the other CPUs.
func TestApplyKeepsToTheAffinity(t *testing.T) {
	need.Root(t)
	l := newLists(t, ebpf.LRUHash)
	onOneCPU(t, func() {
		l.apply(t, 0, 2*listEntries, 100, false)
		if got := l.host.CPUs(); got.Reachable != 1 || got.Online < l.cpus || got.Err != nil {
			t.Errorf("%+v", got)
		}
	})
	if got := elements(t, l); got != listEntries {
		t.Errorf("%d elements, want the %d of one list", got, listEntries)
	}
}

// TestArmed: Armed lists the elements whose timers run, and those that have no timer.
func TestArmed(t *testing.T) {
	if !need.HaveTimers(t) {
		return
	}
	for _, mapType := range []ebpf.MapType{ebpf.LRUHash, ebpf.Hash} {
		t.Run(mapType.String(), func(t *testing.T) { testArmed(t, mapType) })
	}
}

func testArmed(t *testing.T, mapType ebpf.MapType) {
	m, _ := newTimerMap(t, mapType)
	timers, err := m.Timers(time.Hour, valueLayout(m))
	if err != nil {
		t.Fatal(err)
	}
	defer timers.Close()
	used, stopped, plain := lruKey(0), lruKey(1), lruKey(2)
	for _, key := range [][]byte{used, stopped, plain} {
		insertTimed(t, m, key)
	}
	if err := timers.Stop([][]byte{used, stopped}); err != nil {
		t.Fatal(err)
	}
	armed := func(key []byte) bool {
		is, err := timers.Armed()
		if err != nil || is == nil {
			t.Fatalf("cannot read timers: %v", err)
		}
		return is(key)
	}
	if armed(used) || !armed(plain) {
		t.Errorf("before a packet: %t, without a timer: %t", armed(used), armed(plain))
	}
	packets(t, m, "restarts")()
	for deadline := time.Now().Add(time.Minute); !armed(used); { // a timer is not queued while its callback runs
		if time.Now().After(deadline) {
			t.Fatal("a timer that runs is not listed")
		}
	}
	if armed(stopped) {
		t.Error("a stopped timer is listed")
	}
}
