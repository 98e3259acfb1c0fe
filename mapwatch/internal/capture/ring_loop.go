//go:build linux

package capture

import (
	"bytes"
	"errors"
	"fmt"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/bpfmap"
)

const (
	// idleWait is the longest sleep of a reader that has just stopped polling.
	//
	// The reader polls while records arrive faster than Options.Poll, because each wake-up costs the writer an
	// interrupt. Afterwards the reader asks for wake-ups again. A stalled program may not have seen that
	// request, and may submit its record silently. So the reader keeps polling, with a backoff up to idleWait.
	idleWait = 100 * time.Millisecond

	// fencedWait is the longest sleep of an idle reader once the watermark has passed its request for wake-ups,
	// so that no record can arrive silently. Watch.Stale wakes the reader earlier if the last check for losses
	// is older than lossesWait.
	fencedWait = 10 * time.Second
	lossesWait = 1500 * time.Millisecond

	// lossInterval is how often a busy reader checks for misses and drops. Each fence checks, too.
	lossInterval = time.Second

	// fewChanges is the size of the largest batch that TakeAtOnce delivers. A larger batch may begin a burst,
	// so it is queued and the reader keeps reading.
	fewChanges = 8
)

// ringLoop reads the ring of one Watch. Its fields belong to the goroutine
// that runs run.
type ringLoop struct {
	watch  *Watch
	shapes []bpfmap.Shape
	ring   *ring
	poll   time.Duration
	batch  *batchBuilder

	watermark      int64 // watermark is the time before which all changes have been read.
	sentWatermark  int64 // sentWatermark is Batch.Upto of the last batch that was sent.
	fence          fence
	fenceBegan     int64     // fenceBegan is when the latest fence began.
	readSinceFence bool      // readSinceFence is set if records were read after the latest fence began.
	inFlight       *inFlight // inFlight is nil if fences must rely on grace periods alone.

	grace      *gracePeriods
	graceBegan int64 // graceBegan is when the latest grace period began, or 0 for the initial grace period.

	active int64 // active is when a record was last read.
	idle   bool  // idle is set while the programs are asked to wake the reader.
	idleAt int64 // idleAt is when idle last changed.

	misses  hookMisses // misses and dropped count the losses for which a rescan was already requested.
	dropped []uint64

	// The remaining fields matter only for a pinned capture.
	inherited int64  // inherited is the time up to which records are marked as Change.Inherited.
	gaps      []bool // gaps marks the slots whose inherited records may be followed by dropped records.
	newest    int64  // newest is the latest capture time of all records that were read.
	heldTo    uint64 // heldTo is the ring position up to which records were added to ring.hold.
	dropsEnd  uint64 // dropsEnd is where the ring ended at the latest drop, or 0 once the ledger has all drops.
}

func newRingLoop(w *Watch, shapes []bpfmap.Shape, grace *gracePeriods, options bpfmap.Options) *ringLoop {
	l := &ringLoop{
		watch:   w,
		shapes:  shapes,
		ring:    w.capture.ring,
		poll:    options.Poll,
		batch:   newBatchBuilder(shapes),
		grace:   grace,
		misses:  w.capture.firstMisses,
		dropped: make([]uint64, len(shapes)),
		gaps:    make([]bool, len(shapes)),
		idleAt:  w.now(),
		idle:    true, // The self-test leaves the programs with wake-ups enabled.
	}
	// If inFlight is unavailable, fences use grace periods, which are slower.
	var err error
	if l.inFlight, err = openInFlight(w.capture, w.plan.cache); err != nil && !errors.Is(err, bpfmap.ErrUnsupported) {
		w.reason.Text = fmt.Sprintf("the order of some changes is known late: %v", err)
	}
	return l
}

// run reads records and sends batches until the watch is closed.
func (l *ringLoop) run() {
	defer close(l.watch.ended)
	defer close(l.watch.batches)
	defer l.grace.close()
	defer l.closeInFlight()
	defer l.handOver()
	defer l.noteDrops()
	for {
		l.pollGracePeriod()
		l.startFence()
		l.pollWrites()
		if !l.drain() {
			return
		}
		l.advanceWatermark()
		l.checkReplaced()
		if l.watch.sinceLosses() >= lossInterval {
			l.checkLosses()
		}
		if !l.sendDue() {
			return
		}
		l.releaseSkipped()
		l.noteDrops()
		if !l.wait() {
			return
		}
	}
}

// drain reads the committed records that are already in the ring. Later records wait for the next call, so
// that continuous writes cannot keep drain running. It returns false if the watch is closing.
func (l *ringLoop) drain() bool {
	end := l.ring.end()
	record := l.ring.peek(end)
	if record == nil {
		l.setIdle(true)
		return !l.closing()
	}
	now := l.watch.now()
	if now-l.active < int64(l.poll) {
		l.setIdle(false)
	}
	l.active, l.readSinceFence = now, true
	l.batch.reserve(int(end - l.ring.at))
	for ; record != nil; record = l.ring.peek(end) {
		l.decode(record)
		l.ring.skip()
		if l.batch.full() {
			if !l.send() {
				return false
			}
			l.batch.reserve(int(end - l.ring.at))
		}
	}
	if l.ring.end() > l.ring.at { // The kernel does not wake a reader that has unread records.
		l.setIdle(false)
	}
	return !l.closing()
}

// wait blocks until there is a record, wake is called, or a short time has
// passed. Records that come one by one are read at once.
func (l *ringLoop) wait() bool {
	deadline := l.poll
	switch {
	case l.ring.hold != nil && l.ring.available() > 0: // Held records look unread to the kernel, so no wake-up will come.
	case l.idle && l.idleAt < l.watermark:
		deadline = max(l.poll, fencedWait)
	case l.idle:
		deadline = max(l.poll, min(time.Duration(l.watch.now()-l.idleAt), idleWait))
	}
	deadline = min(deadline, max(min(l.poll, idleWait), l.untilFence())) // A long Options.Poll must not delay a fence.
	if _, err := l.ring.wait(deadline); err != nil {
		return l.sleepAfterError()
	}
	return !l.closing()
}

// decode adds a record to the batch.
func (l *ringLoop) decode(sample []byte) {
	r, err := decodeRecord(sample)
	if err == nil && int(r.slot) == len(l.shapes) {
		return // Records of the self-test are not delivered.
	}
	if err != nil || !l.fits(r) {
		// A malformed record could stand for a change of any map, so all maps need a rescan.
		l.batch.addRescanAll()
		return
	}
	shape := l.shapes[r.slot]
	if r.kind == recordUpdated && shape.IsArray() && len(bytes.TrimLeft(r.value, "\x00")) == 0 {
		r.kind, r.value = recordDeleted, nil
	}
	if r.inherited = r.captured <= l.inherited; r.inherited && l.gaps[r.slot] && r.kind != recordDrained {
		return
	}
	l.newest = max(l.newest, r.captured)
	shape.Canonicalize(l.batch.add(r))
}

// fits reports whether the record belongs to a watched map.
func (l *ringLoop) fits(r record) bool {
	if int64(r.slot) >= int64(len(l.shapes)) {
		return false
	}
	shape := l.shapes[r.slot]
	return (r.kind == recordDrained || len(r.key) == shape.KeyBytes) &&
		(len(r.value) == 0 || len(r.value) == shape.ValueBytes)
}

// checkReplaced requests a rescan of maps that Replace has added.
func (l *ringLoop) checkReplaced() {
	for i := range l.watch.replaced {
		if l.watch.replaced[i].Swap(false) {
			l.batch.addRescan(i)
		}
	}
}

// checkLosses requests a rescan of each map that has lost records since the
// last call. The kernel does not say for which map it skipped a hook, so all
// maps of the hook's types are rescanned.
func (l *ringLoop) checkLosses() {
	l.watch.lossesAt.Store(l.watch.now())
	misses, err := l.watch.capture.readMisses(hooks())
	for i, shape := range l.shapes {
		if err != nil || misses.of(shape.Type, l.misses) > 0 {
			l.batch.addRescan(i)
		}
	}
	for hook := range l.misses {
		l.misses[hook] = max(l.misses[hook], misses[hook])
	}
	for slot := range l.dropped {
		counts, err := l.watch.capture.readCounts(uint32(slot))
		if err != nil || counts.Dropped > l.dropped[slot] {
			l.batch.addRescan(slot)
			l.dropsEnd = max(l.ring.end(), 1)
		}
		l.dropped[slot] = max(l.dropped[slot], counts.Dropped)
	}
	if ledger := l.watch.capture.ledger; ledger != nil {
		for hook, missed := range l.misses {
			ledger.set(ledgerMisses+hook, missed)
		}
	}
}

// noteDrops saves the drop counts in the ledger once all records from before the drops have left the ring.
// Saving earlier would hide from the next watch that those records may be outdated.
func (l *ringLoop) noteDrops() {
	if l.ring.hold == nil || l.dropsEnd == 0 || max(l.ring.released(), 1) < l.dropsEnd {
		return
	}
	l.dropsEnd = 0
	for slot, dropped := range l.dropped {
		l.watch.capture.ledger.set(ledgerDropped+slot, dropped)
	}
}

// sendDue sends what was read, or an empty batch that a Barrier call waits for.
func (l *ringLoop) sendDue() bool {
	barrier := l.watch.barrier.Load()
	due := barrier > l.sentWatermark && barrier <= l.watermark
	if l.batch.empty() && !due {
		return true
	}
	return l.send()
}

// send blocks while the queue is full. New records then wait in the ring.
func (l *ringLoop) send() bool {
	batch := l.take()
	if l.shortcut(batch) {
		l.sentWatermark = batch.Upto
		return true
	}
	select {
	case l.watch.batches <- batch:
		l.sentWatermark = batch.Upto
		return true
	case <-l.watch.quit:
		l.offer(batch)
		return false
	}
}

// shortcut offers a small batch to the callback of TakeAtOnce, and reports whether the callback accepted
// the batch.
func (l *ringLoop) shortcut(batch bpfmap.Batch) bool {
	take := l.watch.take.Load()
	few := l.idle && 0 < len(batch.Changes) && len(batch.Changes) <= fewChanges
	return take != nil && few && l.watch.unreleased.Load() == 1 && (*take)(batch)
}

func (l *ringLoop) setIdle(idle bool) {
	// While the reader polls, each write to a half-full ring raises an interrupt if the ring is
	// small (wakeBytes). The reader cannot free held records, so it declares itself idle to avoid
	// these interrupts; wait still polls.
	idle = idle || l.ring.at-l.ring.released() > l.ring.mask/4
	if l.idle == idle {
		return
	}
	l.idle, l.idleAt = idle, l.watch.now()
	// Setting the shared variable fails only if its size differs from the compiled programs.
	if err := l.watch.capture.setReaderIdle(idle); err != nil {
		l.batch.addRescanAll()
	}
}

// sleepAfterError keeps the loop polling slowly if epoll_wait fails, which should not happen while the ring
// is open. It returns false if the watch is closing.
func (l *ringLoop) sleepAfterError() bool {
	timer := time.NewTimer(idleWait)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-l.watch.quit:
		return false
	}
}

func (l *ringLoop) closing() bool {
	select {
	case <-l.watch.quit:
		return true
	default:
		return false
	}
}

// resume restores the progress of a pinned capture from the ledger; call it before run. If the previous
// watch did not finish, its rescans may be lost, so resume requests a rescan of every map.
func (l *ringLoop) resume(from inheritance) {
	ledger := l.watch.capture.ledger
	l.ring.startHold(from.handled)
	l.heldTo, l.inherited = l.ring.at, from.active
	for hook := range l.misses {
		l.misses[hook] = ledger.get(ledgerMisses + hook)
	}
	for slot := range l.dropped {
		l.dropped[slot] = ledger.get(ledgerDropped + slot)
		counts, err := l.watch.capture.readCounts(uint32(slot))
		l.gaps[slot] = err != nil || counts.Dropped > l.dropped[slot]
	}
	l.watch.lossesAt.Store(0) // The first iteration must check for losses.
	if !from.finished {
		l.batch.addRescanAll()
	}
}

// take returns the collected batch. With a pinned capture, the batch counts as
// unhandled from now on, even if it is never sent.
func (l *ringLoop) take() bpfmap.Batch {
	w := l.watch
	release := func() { w.unreleased.Add(-1) }
	if w.pins != nil && !l.batch.empty() {
		w.unhandled.Add(1)
		w.capture.ledger.noteActive(l.newest)
		hold := l.ring.hold
		span := hold.add(l.ring.at)
		l.heldTo = l.ring.at
		release = func() { hold.release(span); w.unreleased.Add(-1); w.released() }
	}
	w.unreleased.Add(1)
	batch := l.batch.take(l.watermark)
	batch.OnRelease(release)
	return batch
}

// releaseSkipped frees the ring space of records that were read but not delivered, such as those of the
// self-test. The batch must be empty.
func (l *ringLoop) releaseSkipped() {
	if hold := l.ring.hold; hold != nil && l.heldTo < l.ring.at {
		l.heldTo = l.ring.at
		hold.release(hold.add(l.ring.at))
	}
}

// handOver sends the last batch of a pinned capture, so that the watch can finish.
func (l *ringLoop) handOver() {
	if l.watch.pins == nil || l.batch.empty() {
		return
	}
	l.offer(l.take())
}

// offer sends the final batch without blocking, because the receiver may have stopped. If the queue is full,
// the batch is not delivered.
func (l *ringLoop) offer(batch bpfmap.Batch) {
	select {
	case l.watch.batches <- batch:
	default:
	}
}
