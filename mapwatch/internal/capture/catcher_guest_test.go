//go:build guest

package capture_test

import (
	"fmt"
	"runtime"
	"sync"
	"testing"

	"github.com/cilium/ebpf"

	"github.com/mapgossip/mapgossip/mapwatch"
)

// TestCatcherAccounting: several threads write one map on one CPU. They preempt
// each other in the middle of the hook if the kernel allows that
// (preempt=full), and a timer interrupts them. Each write must be counted, with
// catchers and without.
func TestCatcherAccounting(t *testing.T) {
	const threads, writes = 2, 20_000
	for _, mapType := range typesTested {
		lost := make(map[bool]uint64)
		for _, catchers := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s/catchers=%v", mapType, catchers), func(t *testing.T) {
				h := openTestHost(t)
				// Leave room: a full trie of an older kernel refuses
				// overwrites.
				m, opened := newTypedMap(t, h, mapType, threads*1000+100)
				if !captured(t, h, mapwatch.ModeFexit, mapType, opened) {
					return
				}
				w := startTestWatch(t, h, mapwatch.Options{Mode: mapwatch.ModeFexit, Queue: 1 << 12}, opened)
				if !catchers {
					internals(w.Watch).DetachCatchers(t)
				}
				writeOnOneCPU(t, m, mapType, threads, writes)
				w.sync()
				counts := w.Counts(0)
				evicted := uint64(0)
				for _, c := range w.changes {
					if c.Kind == mapwatch.Evicted {
						evicted++
					}
				}
				t.Logf("%d writes: %+v, %d evicted, %.2f %% missed", threads*writes, counts, evicted, 100*float64(counts.Missed)/(threads*writes))
				if got := counts.Captured - evicted + counts.Own + counts.Missed + counts.Dropped + counts.Failed; got != threads*writes {
					t.Errorf("counts %+v add up to %d, want %d", counts, got, threads*writes)
				}
				if uint64(len(w.changes)) != counts.Captured || counts.Caught > counts.Captured || !catchers && counts.Caught > 0 {
					t.Errorf("%d changes, counts %+v", len(w.changes), counts)
				}
				lost[catchers] = counts.Missed
			})
		}
		t.Logf("%s: %d of %d missed without catchers, %d with", mapType, lost[false], threads*writes, lost[true])
	}
}

// writeOnOneCPU writes as fast as the system call allows, from several threads.
func writeOnOneCPU(t testing.TB, m *ebpf.Map, mapType string, threads, writes int) {
	t.Helper()
	var group sync.WaitGroup
	for thread := range threads {
		group.Go(func() {
			runtime.LockOSThread() // never unlocked, so that the pinned thread ends with the goroutine
			pinThread(t, 1)
			for n := range writes {
				key := typedKey(mapType, uint32(thread*1000+n%1000))
				if err := m.Put(key, key32(uint32(n+1))); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	group.Wait()
}

// TestCaughtCallHidesNoMiss: a caught call hides one miss until the kernel has counted it as skipped. So a fence during
// which a catcher ran must be repeated, or end with a rescan. The test plays the catcher, and steps a loop of its own.
func TestCaughtCallHidesNoMiss(t *testing.T) {
	h := openTestHost(t)
	_, opened := newTestMap(t, h, 4, 4, 4)
	w := startTestWatch(t, h, mapwatch.Options{Mode: mapwatch.ModeFexit}, opened)
	internals(w.Watch).CheckCaughtCalls(t)
}
