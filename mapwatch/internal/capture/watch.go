//go:build linux

package capture

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch/bpfmap"
	"github.com/mapgossip/mapgossip/mapwatch/internal/sys"
)

// Watch is the Watch of ModeFexit and ModeFentry. One goroutine, ringLoop,
// reads the ring, fills Batches and looks for losses.
type Watch struct {
	capture *capture
	host    *Host
	now     func() int64
	reason  string // why the mode is not ModeFexit, or what it lacks
	batches chan bpfmap.Batch
	quit    chan struct{} // closed by Close
	ended   chan struct{} // closed when the reading goroutine has returned

	unreleased atomic.Int64                            // batches that were not released, also empty ones
	take       atomic.Pointer[func(bpfmap.Batch) bool] // see TakeAtOnce

	// For a watch with Options.Pins; see leave.
	pins      *pins        // nil without Options.Pins
	number    uint64       // of this watch in the ledger
	unhandled atomic.Int64 // batches that were not released, except empty ones
	left      atomic.Bool  // Close has returned the capture to the kernel
	held      uint64       // bytes that were read and were still in the ring then

	// barrier is the time of the last Barrier call.
	barrier atomic.Int64

	close    sync.Once
	closeErr error

	// lossesAt is when the reading goroutine last looked for losses.
	lossesAt atomic.Int64

	// replaced is set, by map, when Replace requests a rescan.
	replaced []atomic.Bool

	// mu guards the capture's counters against Close, and the fields below.
	mu     sync.Mutex
	closed bool
	counts []bpfmap.Counts // last reading, by map
	plan   *capturePlan    // with the shapes of the watched maps; nil for WatchRecords
	shapes []bpfmap.Shape
}

// startHookWatch owns c, grace and p from now on. c was made from plan. p is
// nil unless c is pinned there.
func startHookWatch(h *Host, c *capture, plan *capturePlan, grace *gracePeriods, p *pins, options bpfmap.Options) *Watch {
	shapes := slices.Clone(plan.watched())
	w := &Watch{
		capture: c,
		host:    h,
		now:     sys.BootTime,
		batches: make(chan bpfmap.Batch, options.Queue),
		quit:    make(chan struct{}),
		ended:   make(chan struct{}),
		pins:    p,
		counts:  make([]bpfmap.Counts, len(shapes)),
		plan:    plan,
		shapes:  shapes,

		replaced: make([]atomic.Bool, len(shapes)),
	}
	w.lossesAt.Store(w.now())
	loop := newRingLoop(w, slices.Clone(shapes), grace, options)
	if p != nil {
		var from inheritance
		w.number, from = c.ledger.begin()
		loop.resume(from)
	}
	go loop.run()
	return w
}

func (w *Watch) Batches() <-chan bpfmap.Batch { return w.batches }

// TakeAtOnce implements Shortcut.
func (w *Watch) TakeAtOnce(take func(bpfmap.Batch) bool) { w.take.Store(&take) }

// Mode implements Watch.
func (w *Watch) Mode() bpfmap.Mode {
	if len(w.capture.types) == 0 {
		return bpfmap.ModeScan
	}
	return w.capture.mode
}

// Reason implements Watch.
func (w *Watch) Reason() string {
	best := ""
	for i := range w.shapes {
		mode, reason := w.Capture(i)
		if mode != w.Mode() {
			continue
		}
		if reason == w.reason {
			return reason
		}
		if best == "" {
			best = reason
		}
	}
	return cmp.Or(best, w.reason)
}

// Capture implements Watch.
func (w *Watch) Capture(mapIndex int) (bpfmap.Mode, string) {
	if mapIndex < 0 || mapIndex >= len(w.replaced) {
		return w.Mode(), w.reason
	}
	w.mu.Lock()
	mapType := w.shapes[mapIndex].Type // never changes
	w.mu.Unlock()
	if err := w.capture.refused[mapType]; err != nil {
		return bpfmap.ModeScan, fmt.Sprintf("capture by %s of %s maps: %v", w.capture.mode, mapType, err)
	}
	return w.capture.mode, joinReasons(append([]string{w.reason}, w.capture.lacking[mapType]...)...)
}

// Replace implements Watch.
func (w *Watch) Replace(mapIndex int, shape bpfmap.Shape) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if err := CheckReplace(w.shapes, mapIndex, shape); err != nil {
		return err
	}
	if w.closed {
		return fmt.Errorf("watch map %s: %w: the watch was closed", shape.Target, bpfmap.ErrGone)
	}
	if w.plan == nil {
		return fmt.Errorf("watch map %s: its writer records changes of one kernel map only: %w", shape.Target, bpfmap.ErrUnsupported)
	}
	old := w.shapes[mapIndex]
	if w.capture.refused[shape.Type] == nil && old.ID != shape.ID {
		if err := w.capture.watch(shape.ID, uint32(mapIndex)); err != nil {
			return err
		}
		if err := w.capture.unwatch(old.ID); err != nil {
			return err
		}
	}
	before := w.plan.setName(sys.BootID())
	w.shapes[mapIndex], w.plan.shapes[mapIndex] = shape, shape
	w.replaced[mapIndex].Store(true)
	w.capture.ring.wake()
	if w.pins == nil {
		return nil
	}
	return w.pins.rename(before, w.plan.setName(sys.BootID()))
}

// Barrier implements Watch. The batch arrives when the writes in progress are over
// and Batches has room.
func (w *Watch) Barrier() {
	at := w.now()
	for {
		before := w.barrier.Load()
		if before >= at {
			break
		}
		if w.barrier.CompareAndSwap(before, at) {
			break
		}
	}
	w.wake()
}

// NameWriters implements Watch. A pinned capture keeps the setting until Close;
// if the process is killed, until the next watch starts.
func (w *Watch) NameWriters(on bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.closed {
		return
	}
	// The variable is memory that we share with the programs. Set fails only if
	// its size differs from what they were compiled with; records then name no
	// writer.
	_ = w.capture.setNameWriters(on)
}

func (w *Watch) sinceLosses() time.Duration {
	return time.Duration(w.now() - w.lossesAt.Load())
}

// wake makes the reading goroutine check barrier, quit and the grace period.
func (w *Watch) wake() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.closed {
		w.capture.ring.wake()
	}
}

// Counts implements Watch. After Close, and if a counter cannot be read, it
// returns the last reading.
func (w *Watch) Counts(mapIndex int) bpfmap.Counts {
	w.mu.Lock()
	defer w.mu.Unlock()
	if mapIndex < 0 || mapIndex >= len(w.counts) {
		return bpfmap.Counts{}
	}
	w.readCountsLocked(mapIndex)
	return w.counts[mapIndex]
}

func (w *Watch) readCountsLocked(mapIndex int) {
	if w.closed {
		return
	}
	counts := &w.counts[mapIndex]
	if sum, err := w.capture.readCounts(uint32(mapIndex)); err == nil {
		counts.Captured, counts.Own, counts.Failed, counts.Dropped = sum.Captured, sum.Own, sum.Failed, sum.Dropped
		counts.Caught = sum.Caught
	}
	mapType := w.shapes[mapIndex].Type
	if misses, err := w.capture.readMisses(hooksOf(mapType)); err == nil {
		counts.Missed = max(counts.Missed, misses.of(mapType, w.capture.firstMisses))
	}
}

// Close implements Watch. Records that are still in the ring are lost, unless
// the capture is pinned.
func (w *Watch) Close() error {
	w.close.Do(func() {
		close(w.quit)
		w.wake()
		<-w.ended
		w.mu.Lock()
		defer w.mu.Unlock()
		for i := range w.counts {
			w.readCountsLocked(i)
		}
		w.closed = true
		if w.pins == nil {
			w.closeErr = w.capture.Close()
		} else {
			w.closeErr = w.leave()
		}
	})
	return w.closeErr
}

// leave returns a pinned capture to the kernel, where it continues without us.
// No write counts as ours until the next watch. leave waits for an Apply in
// progress.
func (w *Watch) leave() error {
	w.host.Writer.remove(w.capture)
	ring := w.capture.ring
	ring.hold.close()
	w.held = ring.at - ring.released()
	// Without a reader, no record needs to wake it or to name its writer.
	err := errors.Join(w.capture.forgetOwnProcess(), w.capture.setReaderIdle(true), w.capture.setNameWriters(false), w.capture.Close())
	w.left.Store(true)
	w.finish()
	return errors.Join(err, w.pins.Close())
}

// released is called for each batch that its receiver has handled.
func (w *Watch) released() {
	w.unhandled.Add(-1)
	w.finish()
}

// finish tells the next watch that this one left nothing unhandled, once that
// is true.
func (w *Watch) finish() {
	if w.left.Load() && w.unhandled.Load() == 0 {
		w.capture.ledger.finish(w.number, w.held)
	}
}

// Stale implements Watch.
func (w *Watch) Stale() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.closed || w.plan == nil {
		return ""
	}
	// A timer of its own would wake up the host's CPUs once more.
	if w.sinceLosses() >= lossesWait {
		w.capture.ring.wake()
	}
	slot := uint32(len(w.shapes))
	for _, mapType := range w.capture.types {
		if heard, err := w.capture.hears(mapType, slot); !heard && err == nil {
			return fmt.Sprintf("capture by %s of %s maps: %v", w.capture.mode, mapType, errSilent())
		}
	}
	for _, mapType := range w.capture.silent {
		if heard, err := w.capture.hears(mapType, slot); heard && err == nil {
			return fmt.Sprintf("the kernel calls the hooks of %s maps again", mapType)
		}
	}
	return ""
}

// Abandon ends the watch as SIGKILL would: it only closes the descriptors. Tests of crash recovery call it.
func (w *Watch) Abandon() {
	w.close.Do(func() {
		close(w.quit)
		w.wake()
		<-w.ended
		w.mu.Lock()
		defer w.mu.Unlock()
		w.closed = true
		w.closeErr = w.capture.Close()
		if w.pins != nil {
			w.closeErr = errors.Join(w.closeErr, w.pins.Close())
		}
	})
}
