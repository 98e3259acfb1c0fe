package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
)

const (
	// After openWatch failed, the Node tries again this much later.
	watchAgain = 10 * time.Second
	// If the first Watch takes longer, New returns without it.
	firstWatchWait = 5 * time.Second
)

// capture is about the capture of one binding.
type capture struct {
	index        int             // in observer.watched, the first one; -1: the map is not captured
	validFrom    int64           // boot: earlier records are of another kernel map
	replaced     bool            // another kernel map took the target of this one, which is ignored unless the target leads back to it
	wasWatched   bool            // this kernel map has had a Watch
	retired      mapwatch.Counts // sum of all Watches that have ended
	scanInterval time.Duration
}

// openWatch starts to capture the kernel maps of these bindings. It returns nil if there
// are none.
func (n *observer) openWatch(maps []*binding) (mapwatch.Watch, error) {
	if len(maps) == 0 {
		return nil, nil
	}
	var handles []mapwatch.Map
	for _, b := range maps {
		handles = append(handles, b.kernel.watched()...)
	}
	w, err := n.kernel.Watch(handles, mapwatch.Options{Mode: n.config.Capture, Pins: n.config.CapturePins})
	if err != nil {
		return nil, fmt.Errorf("capture map changes: %w", err)
	}
	return w, nil
}

// firstWatch starts capture. On an overloaded host the kernel can take minutes to attach
// the hooks. Then firstWatch returns earlier, and scans find changes until the Watch is
// open; but see awaitReplay.
func (n *owner) firstWatch() error {
	maps := slices.Collect(n.withKernel())
	type result struct {
		watch mapwatch.Watch
		err   error
	}
	opened := make(chan result, 1)
	go func() {
		w, err := n.openWatch(maps)
		opened <- result{w, err}
	}()
	timer := time.NewTimer(firstWatchWait)
	defer timer.Stop()
	select {
	case r := <-opened:
		if r.err == nil {
			n.setWatch(r.watch, maps)
		}
		return r.err
	case <-timer.C:
	}
	if n.replaying {
		n.log.Warn("the kernel is slow to attach the capture: this member joins once it has read the records in --capture-pins")
	} else {
		n.log.Warn("the kernel is slow to attach the capture: until it has, changes are found by scans", "scan_interval", scanOnlyInterval)
	}
	n.rewatching = true
	for _, b := range maps {
		b.index, b.scanInterval = -1, scanOnlyInterval
	}
	go func() { // not background work of the loop, so that Close does not wait for the kernel
		r := <-opened
		called := n.call(context.Background(), func() { n.finishRewatch(context.Background(), r.watch, maps, nil, r.err, r.err) })
		if called != nil && r.watch != nil {
			r.watch.Close()
		}
	}()
	return nil
}

// awaitReplay waits for the records that a pinned capture has from before this run. Until they are
// handled, a scan cannot tell whether a program or the earlier run wrote what it finds.
func (n *observer) awaitReplay(ctx context.Context) error {
	if !n.replaying {
		return nil
	}
	return n.waitUntil(ctx, func() bool {
		n.barrier()
		return !n.rewatching && (n.watch == nil || n.upto >= n.openedAt)
	})
}

// withKernel returns the bindings that have a kernel map.
func (n *inventory) withKernel() iter.Seq[*binding] {
	return func(yield func(*binding) bool) {
		for _, b := range n.maps {
			if b.kernel != nil && !yield(b) {
				return
			}
		}
	}
}

// setWatch makes w, which captures these maps, the Watch of the Node. w may be nil.
func (n *owner) setWatch(w mapwatch.Watch, maps []*binding) {
	n.watch, n.batches, n.watched, n.stale = w, nil, nil, ""
	for _, b := range n.maps {
		b.index = -1
	}
	if w == nil {
		return
	}
	n.batches = w.Batches()
	if w, can := w.(mapwatch.Shortcut); can {
		w.TakeAtOnce(func(batch mapwatch.Batch) bool { return n.loop.TryIterate(func() { n.takeBatches(applyLimit, batch) }) })
	}
	if n.naming { // a new Watch records no names
		w.NameWriters(true)
	}
	named := make(map[string][]string) // names of maps, by how they are captured
	for _, b := range maps {
		i := len(n.watched)
		b.index, b.wasWatched = i, true
		for range b.kernel.watched() {
			n.watched = append(n.watched, b)
		}
		if b.validFrom == ignoreAll {
			b.validFrom = n.kernel.Now()
		}
		mode, reason := w.Capture(i)
		b.NoValues = mode == mapwatch.ModeFentry
		b.scanInterval = n.scanInterval(mode)
		how := fmt.Sprint(mode, b.scanInterval, reason)
		named[how] = append(named[how], b.Name)
	}
	for _, b := range maps {
		mode, reason := w.Capture(b.index)
		how := fmt.Sprint(mode, b.scanInterval, reason)
		if named[how][0] != b.Name {
			continue
		}
		log := n.log.With("maps", strings.Join(named[how], ","), "scan_interval", b.scanInterval)
		if reason != "" {
			log.Warn("capture by "+string(mode), "why", reason)
		} else {
			log.Info("capture by " + string(mode))
		}
	}
}

// nameWriters says whether the Watch records the names of writers. If another Watch is being opened,
// setWatch passes that on.
func (n *observer) nameWriters(on bool) {
	if n.naming = on; n.watch != nil && !n.rewatching {
		n.watch.NameWriters(on)
	}
}

// scanInterval returns the time between two scans of a map that is captured in this mode.
func (n *observer) scanInterval(mode mapwatch.Mode) time.Duration {
	if mode == mapwatch.ModeScan {
		return cmp.Or(n.config.ScanInterval, scanOnlyInterval)
	}
	return cmp.Or(n.config.ScanInterval, DefaultScanInterval)
}

// isStale reports whether another Watch must take the place of the present one, and logs
// why.
func (n *observer) isStale() bool {
	if n.watch == nil {
		return false
	}
	if n.stale = n.watch.Stale(); n.stale != "" {
		n.log.Warn("capture begins anew: until then, changes are found by scans", "why", n.stale)
	}
	return n.stale != ""
}

// rewatch replaces the Watch by one of all kernel maps. It does not block: finishRewatch
// gets the result. Until then, scans must find the changes. Only one rewatch may run at a
// time.
func (n *owner) rewatch(ctx context.Context) {
	n.rewatching = true
	for b := range n.withKernel() {
		b.scanInterval = n.scanInterval(mapwatch.ModeScan)
	}
	old, maps := n.watch, slices.Collect(n.withKernel())
	var before []*binding
	for _, b := range maps {
		if b.wasWatched {
			before = append(before, b)
		}
	}
	n.loop.Go(func() {
		if old != nil {
			if err := old.Close(); err != nil { // only one Watch at a time can use Options.Pins
				n.log.Warn("end the capture of before", "error", err)
			}
		}
		w, err := n.openWatch(maps)
		lost := err
		if err != nil && 0 < len(before) && len(before) < len(maps) { // a map that is new may be the cause
			w, err = n.openWatch(before)
		}
		if called := n.call(context.Background(), func() { n.finishRewatch(ctx, w, maps, before, lost, err) }); called != nil && w != nil {
			w.Close()
		}
	})
}

// finishRewatch takes the result of rewatch. Without errors, w captures all of maps. If
// lost is set, it captures before, the maps that had a Watch already. If err is set, there
// is no Watch.
func (n *owner) finishRewatch(ctx context.Context, w mapwatch.Watch, maps, before []*binding, lost, err error) {
	n.rewatching = false
	now := n.kernel.Now()
	if n.batches != nil { // the last ones of the old Watch, which is closed
		for batch := range n.batches {
			n.takeBatches(applyLimit, batch)
			n.loop.Step()
		}
		n.batches = nil
	}
	for i, b := range n.watched {
		b.retired = addCounts(b.retired, n.watch.Counts(i))
	}
	if lost != nil {
		n.log.Error("capture is in trouble", "error", lost)
	}
	if err != nil { // perhaps not because of a map, so keep them all
		n.rewatchAt = now + int64(watchAgain)
		n.captureError = err
		n.setWatch(nil, nil)
		return
	}
	if lost != nil {
		for _, b := range maps {
			if !b.wasWatched {
				b.release(lost, now+int64(time.Minute))
			}
		}
		maps = before
	}
	n.captureError = nil
	n.setWatch(w, maps)
	for _, b := range maps {
		b.lost = true // there was no capture in between
	}
	n.bindDue(ctx) // before the records of maps that have been replaced arrive
}

// release closes a kernel map that cannot be captured. The owner opens the target again at
// until (boot) or later.
func (b *binding) release(why error, until int64) {
	b.gone = errors.Join(why, b.kernel.Close())
	b.kernel, b.stage, b.retryAt = nil, waiting, until
	b.Unbind()
	b.requested.end(b.gone)
	b.requested = nil
}

// barrier asks the Watch for a batch that covers this moment. It does not block.
func (n *observer) barrier() {
	if n.watch != nil {
		n.watch.Barrier()
	}
}

// recapture makes the Watch capture m in place of the kernel map of b. It returns false if that takes
// another Watch, as with several kernel maps.
func (n *observer) recapture(b *binding, m hostMap) bool {
	if b.index < 0 || b.index+1 < len(n.watched) && n.watched[b.index+1] == b {
		return false
	}
	to := m.watched()
	return len(to) == 1 && n.watch.Replace(b.index, to[0]) == nil
}

// captureOf returns how the changes of a map are captured, and why not in a better way.
func (n *observer) captureOf(b *binding) (mapwatch.Mode, string) {
	switch {
	case n.stale != "":
		return mapwatch.ModeScan, n.stale
	case b.index >= 0:
		return n.watch.Capture(b.index)
	case n.captureError != nil:
		return "", n.captureError.Error()
	}
	return "", ""
}

// counts returns the sum of all Watches that a map has had.
func (n *observer) counts(b *binding) mapwatch.Counts {
	if b.index < 0 {
		return b.retired
	}
	sum := b.retired
	for i := b.index; i < len(n.watched) && n.watched[i] == b; i++ {
		sum = addCounts(sum, n.watch.Counts(i))
	}
	return sum
}

func addCounts(a, b mapwatch.Counts) mapwatch.Counts {
	return mapwatch.Counts{Captured: a.Captured + b.Captured, Own: a.Own + b.Own, Failed: a.Failed + b.Failed,
		Dropped: a.Dropped + b.Dropped, Missed: a.Missed + b.Missed, Caught: a.Caught + b.Caught}
}
