//go:build guest

package mapwatch

import (
	"fmt"
	"runtime"
	"sync"
	"testing"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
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
				if !captured(t, h, ModeFexit, mapType, opened) {
					return
				}
				w := startTestWatch(t, h, Options{Mode: ModeFexit, Queue: 1 << 12}, opened)
				if !catchers {
					w.withoutCatchers()
				}
				writeOnOneCPU(t, m, mapType, threads, writes)
				w.sync()
				counts := w.Counts(0)
				evicted := uint64(0)
				for _, c := range w.changes {
					if c.Kind == Evicted {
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

// withoutCatchers detaches the catchers.
func (w *testWatch) withoutCatchers() {
	w.t.Helper()
	c := w.Watch.(*hookWatch).capture
	for _, h := range hooks() {
		l := c.links[h.catcher(c.mode)]
		if l == nil {
			continue
		}
		if held, ok := l.(fileLink); ok { // closing a descriptor waits until it is detached
			var err error
			l, err = link.LoadPinnedLink(fmt.Sprintf("/proc/self/fd/%d", held.file.Fd()), nil)
			must(w.t, err)
			must(w.t, held.Close())
		}
		must(w.t, l.Close())
		delete(c.links, h.catcher(c.mode))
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

// TestCaughtCallHidesNoMiss: a caught call hides one miss until the kernel has counted it as skipped. So a proof during
// which a catcher ran must be repeated, or end with a rescan. The test plays the catcher, and steps a loop of its own.
func TestCaughtCallHidesNoMiss(t *testing.T) {
	h := openTestHost(t)
	_, opened := newTestMap(t, h, 4, 4, 4)
	w := startTestWatch(t, h, Options{Mode: ModeFexit}, opened).Watch.(*hookWatch)
	var caught hookMisses
	for catches := range missTries + 1 {
		l := newRingLoop(w, w.shapes, &gracePeriods{running: true}, Options{})
		l.closeInFlight()
		l.records = true
		l.startProof()
		turns := 0
		for ; !l.proof.over; turns++ {
			if turns < catches {
				caught[hooksOf(TypeHash)[0].number]++
				must(t, w.capture.collection.Variables[captureVarCaughtRuns].Set(caught))
			}
			l.proved(l.proof.began)
		}
		if rescan := !l.batch.empty(); turns != min(catches+1, missTries) || rescan != (catches == missTries) {
			t.Errorf("a catcher ran in %d turns: the proof ended after %d, rescan %v", catches, turns, rescan)
		}
	}
}
