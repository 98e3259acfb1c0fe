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

	"github.com/mapgossip/mapgossip/internal/bpf/bpfmap"
	"github.com/mapgossip/mapgossip/mapwatch/internal/sys"
)

// Watch delivers the changes that hooks capture; mapwatch.Watch has the full contract of its methods. One
// goroutine, the ringLoop, reads the ring, sends batches and checks for losses. Watch is safe for
// concurrent use.
type Watch struct {
	capture *capture
	host    *Host
	now     func() int64
	reason  bpfmap.Reason // reason says why the mode is not ModeFexit, or which limits the watch has.
	batches chan bpfmap.Batch
	quit    chan struct{} // quit is closed to stop the reading goroutine.
	ended   chan struct{} // ended is closed when the reading goroutine has returned.

	unreleased atomic.Int64                            // unreleased counts the batches that await Release, including empty batches.
	take       atomic.Pointer[func(bpfmap.Batch) bool] // take is the callback that TakeAtOnce has registered.

	// These fields let a watch pass its pinned capture on to the next watch.
	pins      *pins        // pins is nil without Options.Pins.
	number    uint64       // number is this watch's sequence number in the ledger.
	unhandled atomic.Int64 // unhandled counts the non-empty batches that await Release.
	left      atomic.Bool  // left is set once Close has let go of the pinned capture.
	held      uint64       // held counts the ring bytes that were read but not released at Close.

	// barrier is the time of the last Barrier call.
	barrier atomic.Int64

	close    sync.Once
	closeErr error

	// lossesAt is when the reading goroutine last looked for losses.
	lossesAt atomic.Int64

	// replaced marks the slots for which Replace has requested a rescan.
	replaced []atomic.Bool

	// mu guards the capture's counters against Close, and the fields below.
	mu     sync.Mutex
	closed bool
	counts []bpfmap.Counts // counts caches the latest counters of each slot.
	plan   *capturePlan    // plan is what the capture was loaded from. It is nil for WatchRecords.
	shapes []bpfmap.Shape
}

// startWatch starts the goroutine that reads the ring of c. The Watch takes ownership of c, grace and p; p
// is nil unless c is pinned.
func startWatch(h *Host, c *capture, plan *capturePlan, grace *gracePeriods, p *pins, options bpfmap.Options) *Watch {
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
	// All programs are loaded. The plan only names the pins from here on, and must not keep megabytes of types alive.
	plan.spec, plan.cache, plan.kernel = nil, nil, nil
	if p != nil {
		var from inheritance
		w.number, from = c.ledger.begin()
		loop.resume(from)
	}
	go loop.run()
	return w
}

// Batches returns the channel that delivers the changes. Close closes the channel.
func (w *Watch) Batches() <-chan bpfmap.Batch { return w.batches }

// TakeAtOnce registers a callback to which the reading goroutine offers small batches before it queues
// them. See mapwatch.Shortcut.
func (w *Watch) TakeAtOnce(take func(bpfmap.Batch) bool) { w.take.Store(&take) }

// Mode returns the mode of the hooks, or ModeScan if no map type has working hooks.
func (w *Watch) Mode() bpfmap.Mode {
	if len(w.capture.types) == 0 {
		return bpfmap.ModeScan
	}
	return w.capture.mode
}

// Reason explains the limits of the capture, such as a missing hook. If the maps have
// different limits, it describes the map with the best coverage.
func (w *Watch) Reason() bpfmap.Reason {
	var best bpfmap.Reason
	for i := range w.shapes {
		mode, reason := w.Capture(i)
		if mode != w.Mode() {
			continue
		}
		if reason == w.reason {
			return reason
		}
		best = cmp.Or(best, reason)
	}
	return cmp.Or(best, w.reason)
}

// Capture returns the mode of one map, and the reason for any limits of its capture.
func (w *Watch) Capture(mapIndex int) (bpfmap.Mode, bpfmap.Reason) {
	if mapIndex < 0 || mapIndex >= len(w.replaced) {
		return w.Mode(), w.reason
	}
	w.mu.Lock()
	mapType := w.shapes[mapIndex].Type // Replace never changes the type of a slot.
	w.mu.Unlock()
	if err := w.capture.refused[mapType]; err != nil {
		return bpfmap.ModeScan, reasonOf(fmt.Sprintf("%s of %s maps", w.capture.mode, mapType), err)
	}
	return w.capture.mode, withLimits(w.reason, w.capture.unseen[mapType]...)
}

// Replace watches another map in the slot mapIndex, and requests a rescan of that map. It returns
// ErrUnsupported if the type, key size or value size differs.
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

// Barrier requests a Batch whose Upto is not before this call, and does not block. The batch arrives when
// the writes in progress have finished and the queue has capacity.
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

// NameWriters switches Change.Source and Change.Comm on or off. A pinned capture keeps the setting until
// Close or, if the process is killed, until the next watch starts.
func (w *Watch) NameWriters(on bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.closed {
		return
	}
	// Setting the shared variable fails only if its size differs from the compiled programs. Records then name
	// no writer.
	_ = w.capture.setNameWriters(on)
}

func (w *Watch) sinceLosses() time.Duration {
	return time.Duration(w.now() - w.lossesAt.Load())
}

// wake interrupts the reading goroutine's sleep, so that it notices a Barrier, a Close or the end of a
// grace period.
func (w *Watch) wake() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.closed {
		w.capture.ring.wake()
	}
}

// Counts returns the counters of one map. After Close, or if a counter cannot be read, it returns the
// previous values.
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

// Close stops the reading goroutine and closes Batches. Records that are still in the ring are lost, unless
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

// leave closes the descriptors of a pinned capture, which keeps recording in the kernel. Until the next
// watch, the agent's own writes are recorded, too. leave waits for an Apply in progress.
func (w *Watch) leave() error {
	w.host.Writer.remove(w.capture)
	ring := w.capture.ring
	ring.hold.close()
	w.held = ring.at - ring.released()
	// While nobody reads the ring, wake-ups and process names would only slow writers down.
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

// finish records a clean shutdown in the ledger, if the watch is closed and all its batches are released.
func (w *Watch) finish() {
	if w.left.Load() && w.unhandled.Load() == 0 {
		w.capture.ledger.finish(w.number, w.held)
	}
}

// Stale probes the hooks, and says why the caller should start a new watch: the kernel has stopped or
// resumed calling them. It returns "" if nothing has changed.
func (w *Watch) Stale() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.closed || w.plan == nil {
		return ""
	}
	// The periodic call of Stale also triggers the check for losses, which saves an idle host a second timer.
	if w.sinceLosses() >= lossesWait {
		w.capture.ring.wake()
	}
	slot := uint32(len(w.shapes))
	for _, mapType := range w.capture.types {
		if fired, err := w.capture.hooksFire(mapType, slot); !fired && err == nil {
			return fmt.Sprintf("capture by %s of %s maps: %v", w.capture.mode, mapType, errSilent())
		}
	}
	for _, mapType := range w.capture.silent {
		if fired, err := w.capture.hooksFire(mapType, slot); fired && err == nil {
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
