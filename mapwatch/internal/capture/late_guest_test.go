//go:build guest

package capture_test

import (
	"encoding/binary"
	"errors"
	"runtime"
	"slices"
	"sync"
	"testing"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/mapwatch"
)

// countUp writes 1, 2, 3 and so on to the key until stop is closed.
func countUp(t testing.TB, m *ebpf.Map, key []byte, stop <-chan struct{}) {
	t.Helper()
	for n := uint32(1); ; n++ {
		select {
		case <-stop:
			return
		default:
		}
		if err := m.Put(key, key32(n)); err != nil {
			t.Error(err)
			return
		}
	}
}

// lookupCount returns the last number of countUp, or 0.
func lookupCount(t testing.TB, m mapwatch.Map, key []byte) uint32 {
	t.Helper()
	value, err := m.Lookup(key)
	if errors.Is(err, mapwatch.ErrNotFound) {
		return 0
	}
	must(t, err)
	return binary.BigEndian.Uint32(value)
}

func attachDelay(t testing.TB, objects *writersObjects, program *ebpf.Program) {
	t.Helper()
	l, err := link.AttachTracing(link.TracingOptions{Program: program})
	must(t, err)
	t.Cleanup(func() { l.Close() })
}

// lastCounts returns the greatest value in Changes for each key.
func (w *testWatch) lastCounts() map[string]uint32 {
	last := make(map[string]uint32)
	for _, c := range w.changes {
		last[string(c.Key)] = max(last[string(c.Key)], binary.BigEndian.Uint32(c.Value))
	}
	return last
}

// TestUptoWaitsForLateHooks: each hook runs milliseconds after its write. When
// Upto passes the time of a lookup, the record of the value that it saw must
// still be there.
func TestUptoWaitsForLateHooks(t *testing.T) {
	const lateRounds = 100
	h := openTestHost(t)
	m, opened := newTestMap(t, h, 4, 4, 4)
	objects := newWriters(t)
	w := startTestWatch(t, h, mapwatch.Options{Mode: mapwatch.ModeFexit}, opened)
	attachDelay(t, objects, objects.DelayAfter) // the program that was attached last runs first
	must(t, objects.Delaying.Set(uint32(1)))

	key, stop := key32(1), make(chan struct{})
	var writer sync.WaitGroup
	writer.Go(func() { countUp(t, m, key, stop) })
	rounds, late := 0, 0
	for ; late < lateRounds && !t.Failed(); rounds++ {
		saw := lookupCount(t, opened, key)
		at := h.Now()
		w.sync()
		if got := w.lastCounts()[string(key)]; got < saw && len(w.rescan) == 0 {
			t.Errorf("round %d: the look-up saw %d, the last record is of %d", rounds, saw, got)
		}
		if slices.ContainsFunc(w.changes, func(c mapwatch.Change) bool {
			return c.Captured > at && binary.BigEndian.Uint32(c.Value) <= saw
		}) {
			late++
		}
		w.changes = w.changes[max(0, len(w.changes)-1):]
		w.rescan = nil
	}
	close(stop)
	writer.Wait()
	t.Logf("%d rounds, in %d the record came after the look-up", rounds, late)
}

// TestUptoWaitsForStarvedWriters does the same with writers that get little CPU
// time and can be preempted at any point.
func TestUptoWaitsForStarvedWriters(t *testing.T) {
	const rounds, writers = 100, 4
	// The kernel is to starve the writers. With fewer processors than threads, Go's scheduler would starve the
	// reader of the ring instead.
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(writers + 2*runtime.NumCPU()))
	h := openTestHost(t)
	m, opened := newTestMap(t, h, 4, 4, writers)
	w := startTestWatch(t, h, mapwatch.Options{Mode: mapwatch.ModeFexit}, opened)
	stop := make(chan struct{})
	var group sync.WaitGroup
	for n := range uint32(writers) {
		group.Go(func() {
			runtime.LockOSThread() // never unlocked, so that the thread ends with its priority
			if err := unix.Setpriority(unix.PRIO_PROCESS, unix.Gettid(), 19); err != nil {
				t.Error(err)
			}
			countUp(t, m, key32(n), stop)
		})
	}
	for range runtime.NumCPU() {
		group.Go(func() {
			runtime.LockOSThread()
			for {
				select {
				case <-stop:
					return
				default: //lint:ignore SA5004 it keeps a CPU busy
				}
			}
		})
	}
	scan := func() map[string]uint32 {
		counts := make(map[string]uint32)
		for n := range uint32(writers) {
			counts[string(key32(n))] = lookupCount(t, opened, key32(n))
		}
		return counts
	}
	// What an agent would know: from records, and from a scan where the watch requests one. A starved writer
	// can stay at a value whose record was missed for many rounds.
	known := make(map[string]uint32)
	learn := func(counts map[string]uint32) {
		for key, count := range counts {
			known[key] = max(known[key], count)
		}
	}
	lost := 0
	for round := range rounds {
		saw := scan()
		w.sync()
		learn(w.lastCounts())
		if len(w.rescan) > 0 {
			learn(scan())
			lost++
		}
		for key, want := range saw {
			if known[key] < want {
				t.Errorf("round %d: the look-up of %x saw %d, records and scans only %d", round, key, want, known[key])
			}
		}
		w.changes, w.rescan = nil, nil
	}
	close(stop)
	group.Wait()
	t.Logf("%d rounds, %d with a rescan, counts %+v", rounds, lost, w.Counts(0))
}

// TestUptoWaitsForAnnouncedWrites: with fentry the record comes before the
// write. When Upto is after the record, the write is complete.
func TestUptoWaitsForAnnouncedWrites(t *testing.T) {
	const earlyRounds = 50
	h := openTestHost(t)
	m, opened := newTestMap(t, h, 4, 4, 4)
	objects := newWriters(t)
	attachDelay(t, objects, objects.DelayBefore)
	w := startTestWatch(t, h, mapwatch.Options{Mode: mapwatch.ModeFentry}, opened)
	must(t, objects.Delaying.Set(uint32(1)))

	key, stop := key32(1), make(chan struct{})
	var writer sync.WaitGroup
	writer.Go(func() { countUp(t, m, key, stop) })
	early := 0
	for early < earlyRounds && !t.Failed() {
		w.next()
		if int(lookupCount(t, opened, key)) < len(w.changes) {
			early++ // the last announced write is not complete
		}
		w.sync()
		done := 0
		for _, c := range w.changes {
			if c.Captured < w.upto {
				done++
			}
		}
		if got := lookupCount(t, opened, key); int(got) < done {
			t.Errorf("%d writes were announced before Upto, the look-up saw %d", done, got)
		}
	}
	close(stop)
	writer.Wait()
}
