package fake

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
)

type watch struct {
	k       *Kernel
	capture *capture
	number  uint64  // number of this watch among those of capture
	best    limit   // the best of each
	silent  bool    // scans, because the hooks were silent when it began
	each    []limit // by map
	poll    time.Duration
	batches chan mapwatch.Batch
	kick    chan struct{} // the ring has records, or a map needs a rescan
	barrier chan struct{} // the next batch must not wait for more records
	quit    chan struct{}
	ended   chan struct{}
	once    sync.Once

	take       atomic.Pointer[func(mapwatch.Batch) bool] // see TakeAtOnce
	unreleased atomic.Int64                              // batches, also empty ones

	// Guarded by k.mu.
	left      bool // Close has returned
	unhandled int  // batches of a pinned capture that were not released
}

// Watch implements mapwatch.Kernel. Options.Pins can be any text.
func (k *Kernel) Watch(maps []mapwatch.Map, options mapwatch.Options) (mapwatch.Watch, error) {
	ring := cmp.Or(options.RingBytes, 8<<20)
	switch {
	case ring < 4096 || ring&(ring-1) != 0:
		return nil, fmt.Errorf("watch: RingBytes is %d, want a power of two of at least 4096", ring)
	case options.Poll < 0 || options.Queue < 0:
		return nil, fmt.Errorf("watch: Poll is %v and Queue is %d, want neither below zero", options.Poll, options.Queue)
	}
	w := &watch{
		k:       k,
		poll:    cmp.Or(options.Poll, time.Millisecond),
		batches: make(chan mapwatch.Batch, cmp.Or(options.Queue, 256)),
		kick:    make(chan struct{}, 1),
		barrier: make(chan struct{}, 1),
		quit:    make(chan struct{}),
		ended:   make(chan struct{}),
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.isClosed {
		return nil, errors.New("watch: the kernel is closed")
	}
	watched, err := k.watchedLocked(maps)
	if err != nil {
		return nil, err
	}
	if w.best, w.each, err = k.chooseLimitsLocked(options.Mode, watched); err != nil {
		return nil, err
	}
	if old := k.pinnedLocked(options.Pins); old != nil && old.watch != nil {
		return nil, fmt.Errorf("watch: pin captures in %s: %w", options.Pins, mapwatch.ErrInUse)
	}
	if options.Pins != "" && w.best.mode == mapwatch.ModeScan {
		w.best.reason += "; a scan has nothing to pin"
	}
	w.silent = k.silent != "" && options.Mode != mapwatch.ModeScan
	w.capture = k.captureForLocked(w, watched, ring, options.Pins)
	w.number = w.capture.number
	go w.run()
	return w, nil
}

// watchedLocked checks the maps of a watch that already has others.
func (k *Kernel) watchedLocked(maps []mapwatch.Map, others ...*Map) ([]*Map, error) {
	watched := make([]*Map, 0, len(maps))
	for _, m := range maps {
		h, ok := m.(*handle)
		if !ok || h.k != k {
			return nil, fmt.Errorf("watch map %s: it was not opened by this kernel", m.Shape().Target)
		}
		if err := h.goneLocked(); err != nil {
			return nil, fmt.Errorf("watch: %w", err)
		}
		if slices.Contains(watched, h.m) || slices.Contains(others, h.m) {
			return nil, fmt.Errorf("watch map %s: it is in the list twice", h.shape.Target)
		}
		watched = append(watched, h.m)
	}
	return watched, nil
}

func (w *watch) run() {
	defer close(w.ended)
	defer close(w.batches)
	for {
		select {
		case <-w.kick:
			company := time.NewTimer(w.poll)
			select {
			case <-company.C:
			case <-w.barrier:
			case <-w.quit:
			}
			company.Stop()
		case <-w.barrier:
		case <-w.quit:
			return
		}
		select {
		case <-w.quit: // records stay in the ring
			return
		default:
		}
		batch := w.drain()
		if take := w.take.Load(); take != nil && len(batch.Changes) == 1 && w.unreleased.Load() == 1 && (*take)(batch) {
			continue
		}
		select {
		case w.batches <- batch:
		case <-w.quit:
			select {
			case w.batches <- batch:
			default:
			}
			return
		}
	}
}

func (w *watch) drain() mapwatch.Batch {
	w.k.mu.Lock()
	defer w.k.mu.Unlock()
	if w.capture.watch != w { // killed
		return mapwatch.Batch{Upto: w.k.nowLocked()}
	}
	// This batch answers all requests until now.
	for _, asked := range []chan struct{}{w.kick, w.barrier} {
		select {
		case <-asked:
		default:
		}
	}
	batch, held := w.capture.takeLocked()
	release := func() { w.unreleased.Add(-1) }
	switch {
	case held == nil:
	case len(batch.Changes)+len(batch.Rescan) > 0:
		w.unhandled++
		release = func() { w.unreleased.Add(-1); w.released(held) }
	default:
		held.released = true
		w.capture.freeReleasedLocked()
	}
	w.unreleased.Add(1)
	batch.OnRelease(release)
	return batch
}

// released is called for each batch that its receiver has handled.
func (w *watch) released(held *span) {
	w.k.mu.Lock()
	defer w.k.mu.Unlock()
	if held.released = true; w.capture.watch == w {
		w.capture.freeReleasedLocked()
	}
	w.unhandled--
	w.finishLocked()
}

// finishLocked tells the next watch that this one left nothing unhandled, once
// that is true.
func (w *watch) finishLocked() {
	if w.left && w.unhandled == 0 && w.capture.number == w.number {
		w.capture.finished = w.number
	}
}

func wake(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

func (w *watch) Batches() <-chan mapwatch.Batch { return w.batches }
func (w *watch) Barrier()                       { wake(w.barrier) }
func (w *watch) Mode() mapwatch.Mode            { return w.best.mode }
func (w *watch) Reason() mapwatch.Reason        { return mapwatch.Reason{Text: w.best.reason} }

// TakeAtOnce implements mapwatch.Shortcut.
func (w *watch) TakeAtOnce(take func(mapwatch.Batch) bool) { w.take.Store(&take) }

// Capture implements mapwatch.Watch.
func (w *watch) Capture(mapIndex int) (mapwatch.Mode, mapwatch.Reason) {
	l := w.each[mapIndex]
	return l.mode, mapwatch.Reason{Text: l.reason}
}

// Stale implements mapwatch.Watch.
func (w *watch) Stale() string {
	w.k.mu.Lock()
	defer w.k.mu.Unlock()
	switch {
	case w.silent && w.k.silent == "":
		return "the kernel calls the hooks again"
	case w.best.mode != mapwatch.ModeScan:
		return w.k.silent
	}
	return ""
}

// NameWriters implements mapwatch.Watch.
func (w *watch) NameWriters(on bool) {
	w.k.mu.Lock()
	defer w.k.mu.Unlock()
	if w.capture.watch == w {
		w.capture.named = on
	}
}

// Replace implements mapwatch.Watch.
func (w *watch) Replace(mapIndex int, m mapwatch.Map) error {
	w.k.mu.Lock()
	defer w.k.mu.Unlock()
	c := w.capture
	if c.watch != w {
		return fmt.Errorf("watch map %s: the watch was closed", m.Shape().Target)
	}
	others := slices.Delete(slices.Clone(c.maps), mapIndex, mapIndex+1)
	watched, err := w.k.watchedLocked([]mapwatch.Map{m}, others...)
	if err != nil {
		return err
	}
	was, is := c.maps[mapIndex].shape, watched[0].shape
	if was.Type != is.Type || was.KeyBytes != is.KeyBytes || was.ValueBytes != is.ValueBytes {
		return fmt.Errorf("watch map %s: %w: it is of type %s with keys of %d and values of %d bytes, the one in whose place it comes is of type %s with %d and %d; start a new Watch",
			m.Shape().Target, mapwatch.ErrUnsupported, is.Type, is.KeyBytes, is.ValueBytes, was.Type, was.KeyBytes, was.ValueBytes)
	}
	c.replaceLocked(mapIndex, watched[0])
	return nil
}

func (w *watch) Counts(mapIndex int) mapwatch.Counts {
	w.k.mu.Lock()
	defer w.k.mu.Unlock()
	return w.capture.counts[mapIndex]
}

func (w *watch) Close() error {
	w.once.Do(func() {
		close(w.quit)
		<-w.ended
		w.k.mu.Lock()
		defer w.k.mu.Unlock()
		w.capture.leaveLocked()
		w.left = true
		w.finishLocked()
	})
	<-w.ended
	return nil
}

// kill ends the watch as kill -9 does. Unhandled batches stay unhandled, and
// only a pinned ring still has their records.
func (w *watch) kill() {
	w.once.Do(func() {
		w.k.mu.Lock()
		w.capture.leaveLocked()
		w.k.mu.Unlock()
		close(w.quit)
		<-w.ended
		for range w.batches {
		}
	})
	<-w.ended
}
