package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/sched/loop"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/internal/feature"
)

const (
	// After openWatch failed, the Node tries again this much later.
	watchAgain = 10 * time.Second
	// If the first Watch takes longer, New returns without it.
	firstWatchWait = 5 * time.Second
)

// capturer receives the records of what programs change in the kernel maps, and passes them to the maps. After
// New, only the event loop uses it.
type capturer struct {
	loop      *loop.Loop
	log       *slog.Logger
	clock     *clocks
	maps      *table
	kernel    mapwatch.Kernel
	mode      mapwatch.Mode // Config.Capture
	pins      string        // Config.CapturePins
	scanEvery time.Duration // Config.ScanInterval

	pinsOptional bool        // Config.CapturePinsOptional
	pinsUnusable atomic.Bool // pinsUnusable is set if the latest Watch does without the optional pins. Any goroutine may use it.

	take     func(writes int, batches ...mapwatch.Batch) // replicator.takeBatches
	release  func(b *binding, why error)                 // release closes a map that cannot be captured.
	reopened func(context.Context)                       // runs before the first record of another Watch

	watch       mapwatch.Watch        // nil: no kernel map is captured
	batches     <-chan mapwatch.Batch // of watch; nil once it is closed
	watched     []*binding            // the maps of watch, by mapwatch.Change.Map
	upto        int64                 // upto is the boot time before which every record was processed.
	translation []byte                // memory for the keys and values of one batch
	naming      bool                  // naming makes the Watch record which process made each change.
	replaying   bool                  // replaying means that a pinned capture has records from before this run. Only New sets it.

	outdated   bool   // watch does not capture the present kernel maps: open another one
	stale      string // why else another Watch takes the place of watch; see mapwatch.Watch.Stale
	rewatching bool   // another Watch is being opened
	err        error  // why there is no Watch
	rewatchAt  int64  // boot: after err, open another Watch then

	refused chan error // gets the first Watch's mapwatch.ErrPermission if firstWatch has returned without it
}

// Watermark returns the boot time before which every record was processed; 0: no batch has come yet.
func (cp *capturer) Watermark() int64 { return cp.upto }

// Reached reports whether no record from before some time (boot) is still to come.
func (cp *capturer) Reached(at int64) bool { return cp.watch == nil || cp.upto >= at }

// covers reports whether the records of b's present kernel map arrive.
func (cp *capturer) covers(b *binding) bool {
	return b.capture.index >= 0 && !cp.rewatching && cp.upto >= b.capture.validFrom
}

// Reopening reports whether another Watch is being opened. Every kernel map must stay open meanwhile.
func (cp *capturer) Reopening() bool { return cp.rewatching }

// attaching reports whether a Watch is being opened while there is none.
func (cp *capturer) attaching() bool { return cp.watch == nil && cp.rewatching }

// silent reports whether no record will come.
func (cp *capturer) silent() bool { return cp.watch == nil || cp.batches == nil && cp.pins == "" }

// fault returns why there is no Watch, or nil.
func (cp *capturer) fault() error { return cp.err }

// source returns the channel of batches. Only the goroutine of replicator.run may call it between iterations.
func (cp *capturer) source() <-chan mapwatch.Batch { return cp.batches }

// Backlog reports whether batches wait for the event loop.
func (cp *capturer) Backlog() bool { return len(cp.batches) > 0 }

// sourceClosed notes that the Node stops, or opens another Watch.
func (cp *capturer) sourceClosed() { cp.batches = nil }

// outdate asks for another Watch, because there are other kernel maps.
func (cp *capturer) outdate() { cp.outdated = true }

// renewIfDue begins to open another Watch if the present one no longer serves.
func (cp *capturer) renewIfDue(ctx context.Context) {
	if cp.outdated || cp.isStale() || cp.err != nil && cp.clock.now() >= cp.rewatchAt {
		cp.outdated = false
		cp.rewatch(ctx)
	}
}

// advance keeps the watermark, the time up to which all changes are processed, near the present. An idle host produces no
// records, so advance requests a batch, which may be empty, once the watermark is older than lag. It requests one at once if a
// map has just been bound, or if needed reports that a map needs a batch each second.
func (cp *capturer) advance(lag time.Duration, needed func(*feature.Map) bool) {
	if cp.clock.now()-cp.upto >= int64(lag) || slices.ContainsFunc(cp.maps.all, func(b *binding) bool { return (b.Kernel != nil && cp.upto < b.capture.validFrom) || needed(&b.Map) }) {
		cp.Barrier()
	}
	if !slices.ContainsFunc(cp.maps.all, func(b *binding) bool { return b.Kernel != nil }) {
		cp.upto = cp.clock.now()
	}
}

// describe returns how changes are captured on the whole, and why not in a better way.
func (cp *capturer) describe() (mapwatch.Mode, mapwatch.Reason) {
	switch {
	case cp.stale != "":
		return mapwatch.ModeScan, mapwatch.Reason{Text: cp.stale}
	case cp.watch != nil:
		return cp.watch.Mode(), cp.watch.Reason()
	case cp.err != nil:
		return "", mapwatch.Reason{Text: cp.err.Error()}
	}
	return "", mapwatch.Reason{}
}

// close ends the capture, after the event loop has ended. If drain is set and the capture is pinned, so that it outlives this
// Node, close processes the last records. Otherwise the next run would get the unreleased records again, and would have to scan.
func (cp *capturer) close(drain bool) error {
	if cp.watch == nil {
		return nil
	}
	err := cp.watch.Close()
	if drain && cp.pins != "" {
		for batch := range cp.watch.Batches() {
			cp.take(0, batch) // Write nothing to the kernel: the pinned capture would record that as a program's change.
		}
	}
	return err
}

// capture holds the state of the capture for one map.
type capture struct {
	index      int   // in capturer.watched, the first one; -1: the map is not captured
	validFrom  int64 // boot: earlier records are of another kernel map
	wasWatched bool  // this kernel map has had a Watch
	misses     misses
	retired    mapwatch.Counts // sum of all Watches that have ended
}

// openWatch starts to capture the kernel maps of these bindings. It returns nil if there
// are none. If optional pins cannot be used, the Watch does without them.
func (cp *capturer) openWatch(maps []*binding) (mapwatch.Watch, error) {
	if len(maps) == 0 {
		return nil, nil
	}
	var handles []mapwatch.Map
	for _, b := range maps {
		handles = append(handles, b.Kernel.Watched()...)
	}
	w, err := cp.kernel.Watch(handles, mapwatch.Options{Mode: cp.mode, Pins: cp.pins})
	pinErr := err
	doWithoutPins := pinErr != nil && cp.pinsOptional && cp.pins != ""
	if doWithoutPins {
		w, err = cp.kernel.Watch(handles, mapwatch.Options{Mode: cp.mode})
	}
	if err != nil {
		return nil, fmt.Errorf("capture map changes: %w", err)
	}
	cp.pinsUnusable.Store(doWithoutPins)
	if doWithoutPins && w.Mode() != mapwatch.ModeScan {
		cp.log.Warn("the hooks are not pinned, so a write while the agent is down gets the time of the restart", "error", pinErr)
	}
	return w, nil
}

// firstWatch starts capture. On an overloaded host the kernel can take minutes to attach the hooks. Then firstWatch returns
// before the Watch is open, and scans find the changes meanwhile, unless a pinned capture has old records that must be handled
// first (awaitReplay). A missing privilege then ends Run instead of New.
func (cp *capturer) firstWatch(replaying bool) error {
	cp.replaying = replaying
	maps := slices.Collect(cp.maps.withKernel())
	type result struct {
		watch mapwatch.Watch
		err   error
	}
	opened := make(chan result, 1)
	go func() {
		w, err := cp.openWatch(maps)
		opened <- result{w, err}
	}()
	timer := time.NewTimer(firstWatchWait)
	defer timer.Stop()
	select {
	case r := <-opened:
		if r.err == nil {
			cp.setWatch(r.watch, maps)
		}
		return r.err
	case <-timer.C:
	}
	if cp.replaying {
		cp.log.Warn("the kernel is slow to attach the capture: this member joins once it has read the records in --capture-pins")
	} else {
		cp.log.Warn("the kernel is slow to attach the capture: until it has, changes are found by scans", "scan_interval", scanOnlyInterval)
	}
	cp.rewatching, cp.refused = true, make(chan error, 1)
	for _, b := range maps {
		b.capture.index, b.Scans.Interval = -1, scanOnlyInterval
	}
	go func() { // not background work of the loop, so that Close does not wait for the kernel
		r := <-opened
		if errors.Is(r.err, mapwatch.ErrPermission) { // other faults can come from the load, and pass
			cp.refused <- r.err
			return
		}
		called := cp.loop.Call(context.Background(), func() { cp.finishRewatch(context.Background(), r.watch, maps, nil, r.err, r.err) })
		if called != nil && r.watch != nil {
			r.watch.Close()
		}
	}()
	return nil
}

// awaitReplay waits for the records that a pinned capture has from before this run. Until they are
// handled, a scan cannot tell whether a program or the earlier run wrote what it finds.
func (cp *capturer) awaitReplay(ctx context.Context) error {
	if !cp.replaying {
		return nil
	}
	return cp.loop.WaitUntil(ctx, func() bool {
		cp.Barrier()
		return !cp.rewatching && cp.Reached(cp.clock.openedAt)
	})
}

// setWatch makes w, which captures these maps, the Watch of the Node. w may be nil.
func (cp *capturer) setWatch(w mapwatch.Watch, maps []*binding) {
	cp.watch, cp.batches, cp.watched, cp.stale = w, nil, nil, ""
	for _, b := range cp.maps.all {
		b.capture.index = -1
	}
	if w == nil {
		return
	}
	cp.batches = w.Batches()
	if w, can := w.(mapwatch.Shortcut); can {
		w.TakeAtOnce(func(batch mapwatch.Batch) bool { return cp.loop.TryIterate(func() { cp.take(applyLimit, batch) }) })
	}
	if cp.naming { // a new Watch records no names
		w.NameWriters(true)
	}
	named := make(map[string][]string) // names of maps, by how they are captured
	for _, b := range maps {
		i := len(cp.watched)
		b.capture.index, b.capture.wasWatched = i, true
		for range b.Kernel.Watched() {
			cp.watched = append(cp.watched, b)
		}
		if b.capture.validFrom == ignoreAll {
			b.capture.validFrom = cp.clock.now()
		}
		mode, reason := w.Capture(i)
		b.State.NoValues, b.State.NoRecords = mode == mapwatch.ModeFentry, mode == mapwatch.ModeScan
		b.Scans.Interval = cp.scanInterval(mode)
		how := fmt.Sprint(mode, b.Scans.Interval, reason)
		named[how] = append(named[how], b.Name)
	}
	for _, b := range maps {
		mode, reason := w.Capture(b.capture.index)
		how := fmt.Sprint(mode, b.Scans.Interval, reason)
		if named[how][0] != b.Name {
			continue
		}
		log := cp.log.With("maps", strings.Join(named[how], ","), "scan_interval", b.Scans.Interval)
		if reason.Text != "" {
			log.Warn("capture by "+string(mode), "why", reason.Text)
		} else {
			log.Info("capture by " + string(mode))
		}
	}
}

// nameWriters says whether the Watch records the names of writers. If another Watch is being opened,
// setWatch passes that on.
func (cp *capturer) nameWriters(on bool) {
	if cp.naming = on; cp.watch != nil && !cp.rewatching {
		cp.watch.NameWriters(on)
	}
}

// scanInterval returns the time between two scans of a map that is captured in this mode.
func (cp *capturer) scanInterval(mode mapwatch.Mode) time.Duration {
	if mode == mapwatch.ModeScan {
		return cmp.Or(cp.scanEvery, scanOnlyInterval)
	}
	return cmp.Or(cp.scanEvery, DefaultScanInterval)
}

// ScansByDefault reports whether scans are the only capture of a map, and the operator has not set their interval.
func (cp *capturer) ScansByDefault(b *feature.Map) bool {
	return cp.scanEvery == 0 && b.Scans.Interval == scanOnlyInterval
}

// isStale reports whether another Watch must take the place of the present one, and logs
// why.
func (cp *capturer) isStale() bool {
	if cp.watch == nil {
		return false
	}
	if cp.stale = cp.watch.Stale(); cp.stale != "" {
		cp.log.Warn("restarting capture: until then, changes are found by scans", "why", cp.stale)
	}
	return cp.stale != ""
}

// rewatch replaces the Watch by one of all kernel maps. It does not block: finishRewatch
// gets the result. Until then, scans must find the changes. Only one rewatch may run at a
// time.
func (cp *capturer) rewatch(ctx context.Context) {
	cp.rewatching = true
	for b := range cp.maps.withKernel() {
		b.Scans.Interval, b.State.NoRecords = cp.scanInterval(mapwatch.ModeScan), false // The next Watch may have hooks.
	}
	old, maps := cp.watch, slices.Collect(cp.maps.withKernel())
	var before []*binding
	for _, b := range maps {
		if b.capture.wasWatched {
			before = append(before, b)
		}
	}
	cp.loop.Go(func() {
		if old != nil {
			if err := old.Close(); err != nil { // only one Watch at a time can use Options.Pins
				cp.log.Warn("close the earlier capture", "error", err)
			}
		}
		w, err := cp.openWatch(maps)
		lost := err
		if err != nil && 0 < len(before) && len(before) < len(maps) { // a map that is new may be the cause
			w, err = cp.openWatch(before)
		}
		if called := cp.loop.Call(context.Background(), func() { cp.finishRewatch(ctx, w, maps, before, lost, err) }); called != nil && w != nil {
			w.Close()
		}
	})
}

// finishRewatch takes the result of rewatch. Without errors, w captures all of maps. If
// lost is set, it captures before, the maps that had a Watch already. If err is set, there
// is no Watch.
func (cp *capturer) finishRewatch(ctx context.Context, w mapwatch.Watch, maps, before []*binding, lost, err error) {
	cp.rewatching = false
	now := cp.clock.now()
	if cp.batches != nil { // the last ones of the old Watch, which is closed
		for batch := range cp.batches {
			cp.take(applyLimit, batch)
			cp.loop.Step()
		}
		cp.batches = nil
	}
	for i, b := range cp.watched {
		b.capture.retired = addCounts(b.capture.retired, cp.watch.Counts(i))
	}
	if lost != nil {
		cp.log.Error("cannot capture all maps; trying again later", "error", lost)
	}
	if err != nil { // perhaps not because of a map, so keep them all
		cp.rewatchAt = now + int64(watchAgain)
		cp.err = err
		cp.setWatch(nil, nil)
		return
	}
	if lost != nil {
		for _, b := range maps {
			if !b.capture.wasWatched {
				cp.release(b, lost)
				b.retryAt = now + int64(time.Minute)
			}
		}
		maps = before
	}
	cp.err = nil
	cp.setWatch(w, maps)
	for _, b := range maps {
		b.scan.Lost = true // there was no capture in between
	}
	cp.reopened(ctx) // before the records of maps that have been replaced arrive
}

// Barrier asks the Watch for a batch that covers this moment. It does not block.
func (cp *capturer) Barrier() {
	if cp.watch != nil {
		cp.watch.Barrier()
	}
}

// recapture makes the Watch capture m in place of the kernel map of b. It returns false if that takes
// another Watch, as with several kernel maps.
func (cp *capturer) recapture(b *binding, m hostmap.Map) bool {
	if b.capture.index < 0 || b.capture.index+1 < len(cp.watched) && cp.watched[b.capture.index+1] == b {
		return false
	}
	to := m.Watched()
	return len(to) == 1 && cp.watch.Replace(b.capture.index, to[0]) == nil
}

// modeOf returns how the changes of a map are captured, and why not in a better way.
func (cp *capturer) modeOf(b *binding) (mapwatch.Mode, mapwatch.Reason) {
	switch {
	case cp.stale != "":
		return mapwatch.ModeScan, mapwatch.Reason{Text: cp.stale}
	case b.capture.index >= 0:
		return cp.watch.Capture(b.capture.index)
	case cp.err != nil:
		return "", mapwatch.Reason{Text: cp.err.Error()}
	}
	return "", mapwatch.Reason{}
}

// Mode is modeOf for features.
func (cp *capturer) Mode(m *feature.Map) mapwatch.Mode {
	mode, _ := cp.modeOf(cp.maps.bindingOf(m))
	return mode
}

// counts returns the sum of all Watches that a map has had.
func (cp *capturer) counts(b *binding) mapwatch.Counts {
	if b.capture.index < 0 {
		return b.capture.retired
	}
	sum := b.capture.retired
	for i := b.capture.index; i < len(cp.watched) && cp.watched[i] == b; i++ {
		sum = addCounts(sum, cp.watch.Counts(i))
	}
	return sum
}

func addCounts(a, b mapwatch.Counts) mapwatch.Counts {
	return mapwatch.Counts{Captured: a.Captured + b.Captured, Own: a.Own + b.Own, Failed: a.Failed + b.Failed,
		Dropped: a.Dropped + b.Dropped, Missed: a.Missed + b.Missed, Caught: a.Caught + b.Caught}
}

// queued appends the batches of records that wait for the event loop, until the result has about recordLimit changes. Only the
// goroutine of replicator.run may call it. That goroutine may already hold an earlier batch, which a caller on another goroutine
// would overtake.
func (cp *capturer) queued(batches ...mapwatch.Batch) []mapwatch.Batch {
	changes := 0
	for _, batch := range batches {
		changes += len(batch.Changes)
	}
	for left := len(cp.batches); left > 0 && changes < recordLimit; left-- {
		batch := <-cp.batches
		batches, changes = append(batches, batch), changes+len(batch.Changes)
	}
	return batches
}

// record passes one batch to the maps. first is when the first change of this iteration was made (boot).
func (cp *capturer) record(batch *mapwatch.Batch, first, now int64) {
	for some := range slices.Chunk(batch.Changes, engine.PrefetchKeys) {
		likeliest := cp.watched[some[0].Map] // With several maps, this is likely the one that changes most.
		likeliest.State.Prefetch(len(some), func(i int) []byte { return some[i].Key })
		for i := range some {
			cp.recordOne(&some[i], i == 0 || some[i-1].Map != some[i].Map, first, now)
		}
	}
	cp.upto = max(cp.upto, batch.Upto)
	for _, i := range batch.Rescan {
		cp.watched[i].scan.Lost, cp.watched[i].capture.misses.reported = true, true
	}
	for _, i := range batch.Drained {
		cp.watched[i].scan.Drained = true
		cp.watched[i].State.Drained(now)
	}
}

// recordOne passes one change to its map. The argument oldest says that the change is the first of a run of changes to that map.
func (cp *capturer) recordOne(c *mapwatch.Change, oldest bool, first, now int64) {
	b := cp.watched[c.Map]
	if cp.upto < b.capture.validFrom {
		return // The record may be of the kernel map that was replaced.
	}
	change := *c
	change.Map -= b.capture.index // A replicated map counts only its own kernel maps.
	hostmap.Sighted(b.Kernel, change.Map, c.Key, 1)
	if oldest && !c.Inherited {
		b.scan.NoteRecord(time.Duration(now-c.Captured), now)
	}
	if c.Kind == mapwatch.Deleted {
		for _, f := range b.Hooks.Deleting {
			f(&b.Map, c.Key, first, now)
		}
	}
	if slot, won := b.State.Record(&change, cp.clock.wall(c.Captured), now); won {
		for _, f := range b.Hooks.Won {
			f(&b.Map, slot, feature.Origin{Captured: c})
		}
	}
}

// translateBatch converts the records of maps with fields from this host's form, such as its own uptime, to the form that all
// hosts share. It removes the records of changes that are not replicated.
func (cp *capturer) translateBatch(batch *mapwatch.Batch) {
	if !slices.ContainsFunc(cp.watched, func(b *binding) bool { return b.TranslatesRecords() }) {
		return
	}
	memory, kept := cp.translation[:0], batch.Changes[:0]
	for i, c := range batch.Changes {
		stays := false
		if b := cp.watched[c.Map]; b.TranslatesRecords() {
			t := b.Translation()
			if stays = t == nil; !stays {
				t.Prefetch(i, len(batch.Changes), func(j int) []byte { return batch.Changes[j].Value })
				memory, stays = t.Change(&c, memory)
			}
		}
		if !stays {
			kept = append(kept, c)
		}
	}
	cp.translation, batch.Changes = memory, kept
}
