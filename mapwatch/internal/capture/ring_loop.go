//go:build linux

package capture

import (
	"bytes"
	"errors"
	"fmt"
	"runtime"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch/bpfmap"
)

const (
	// While records come faster than Options.Poll, the reader polls: each wake-up would
	// cost the writer an interrupt. Otherwise it asks to be woken.
	//
	// A program that saw the reader poll wakes no one. It may stop before it
	// submits its record. So after polling, the reader looks less and less often,
	// and at least each idleWait.
	idleWait = 100 * time.Millisecond

	// Once a proof covers the time at which the reader asked to be woken, every
	// program does wake it. Each wait then blocks for at most provenWait. Stale
	// wakes it earlier, when lossesWait has passed since it looked for losses.
	provenWait = 10 * time.Second
	lossesWait = 1500 * time.Millisecond

	// Every lossInterval, the reader looks for missed and dropped records, if
	// no proof ended in that time.
	lossInterval = time.Second

	// Above fewChanges, a batch may be the start of a burst. It goes to the queue,
	// so that the reader can go on reading.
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

	upto     int64 // all changes before this time were read
	sentUpto int64 // Upto of the last batch that was sent
	proof    proof
	provedAt int64     // when the last proof began
	records  bool      // records were read after that
	inFlight *inFlight // nil: only grace periods prove anything

	grace      *gracePeriods
	graceBegan int64 // when the last grace period began; 0: before the loop

	active int64 // when a record was last read
	idle   bool  // the programs were asked to wake the reader
	idleAt int64 // since when

	misses  hookMisses // that a rescan has answered; dropped likewise
	dropped []uint64

	// For a pinned capture.
	inherited int64  // records up to this time are Change.Inherited
	gaps      []bool // by map: the ring has dropped records that may follow inherited ones
	newest    int64  // when the newest record that was read was captured
	heldTo    uint64 // ring position up to which ring.hold has spans
	dropsEnd  uint64 // ring position before which records may precede drops that the ledger lacks; 0: it has all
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
		idle:    true, // as the self-test left it
	}
	// Without it, grace periods do the same, but slower.
	var err error
	if l.inFlight, err = openInFlight(w.capture, w.plan.cache); err != nil && !errors.Is(err, bpfmap.ErrUnsupported) {
		w.reason = fmt.Sprintf("the order of some changes is known late: %v", err)
	}
	return l
}

// run returns after quit was closed and the ring's reader was woken.
func (l *ringLoop) run() {
	defer close(l.watch.ended)
	defer close(l.watch.batches)
	defer l.grace.close()
	defer l.closeInFlight()
	defer l.handOver()
	defer l.noteDrops()
	for {
		l.lookForGracePeriod()
		l.startProof()
		l.lookForWrites()
		if !l.drain() {
			return
		}
		l.advanceUpto()
		l.lookForReplaced()
		if l.watch.sinceLosses() >= lossInterval {
			l.lookForLosses()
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

// drain reads all committed records that are in the ring at the start of the
// call. It leaves later ones to the next call, so it always ends. Like all
// steps, it returns false if the watch is closing.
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
	l.active, l.records = now, true
	l.batch.expect(int(end - l.ring.at))
	for ; record != nil; record = l.ring.peek(end) {
		l.decode(record)
		l.ring.skip()
		if l.batch.full() {
			if !l.send() {
				return false
			}
			l.batch.expect(int(end - l.ring.at))
		}
	}
	if l.ring.end() > l.ring.at { // the kernel wakes no reader that has unread records
		l.setIdle(false)
	}
	return !l.closing()
}

// wait blocks until there is a record, wake is called, or a short time has
// passed. Records that come one by one are read at once.
func (l *ringLoop) wait() bool {
	deadline := l.poll
	switch {
	case l.ring.hold != nil && l.ring.available() > 0: // the kernel takes held records for unread, and wakes no one
	case l.idle && l.idleAt < l.upto:
		deadline = max(l.poll, provenWait)
	case l.idle:
		deadline = max(l.poll, min(time.Duration(l.watch.now()-l.idleAt), idleWait))
	}
	deadline = min(deadline, max(min(l.poll, idleWait), l.untilProof())) // however long records wait for company
	if _, err := l.ring.wait(deadline); err != nil {
		return l.broken()
	}
	return !l.closing()
}

// decode adds a record to the batch.
func (l *ringLoop) decode(sample []byte) {
	r, err := decodeRecord(sample)
	if err == nil && int(r.slot) == len(l.shapes) {
		return // a record of the self-test
	}
	if err != nil || !l.fits(r) {
		// Our programs did not write this record, so it is unknown what was
		// lost.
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
		(r.kind != recordUpdated || len(r.value) == shape.ValueBytes)
}

// lookForReplaced requests a rescan of maps that Replace has added.
func (l *ringLoop) lookForReplaced() {
	for i := range l.watch.replaced {
		if l.watch.replaced[i].Swap(false) {
			l.batch.addRescan(i)
		}
	}
}

// lookForLosses requests a rescan of each map that has lost records since the
// last call. The kernel does not say for which map it skipped a hook, so all
// maps of the hook's types are rescanned.
func (l *ringLoop) lookForLosses() {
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

// noteDrops writes the dropped records to the ledger once the records before them
// have left the ring. Until then, the next watch must know of the gap.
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
	due := barrier > l.sentUpto && barrier <= l.upto
	if l.batch.empty() && !due {
		return true
	}
	return l.send()
}

// send blocks while the queue is full. New records then wait in the ring.
func (l *ringLoop) send() bool {
	batch := l.take()
	if l.shortcut(batch) {
		l.sentUpto = batch.Upto
		return true
	}
	select {
	case l.watch.batches <- batch:
		l.sentUpto = batch.Upto
		// Let the receiver run at once. While this goroutine blocks in a system call, it keeps its
		// processor, and the receiver would wait until the runtime notices: 0.1 ms, at times 5.
		runtime.Gosched()
		return true
	case <-l.watch.quit:
		l.offer(batch)
		return false
	}
}

// shortcut offers a batch to the function of TakeAtOnce, and reports whether that took it.
func (l *ringLoop) shortcut(batch bpfmap.Batch) bool {
	take := l.watch.take.Load()
	few := l.idle && 0 < len(batch.Changes) && len(batch.Changes) <= fewChanges
	return take != nil && few && l.watch.unreleased.Load() == 1 && (*take)(batch)
}

func (l *ringLoop) setIdle(idle bool) {
	// For a reader that polls, each write to a ring that is half full makes an interrupt. That is of no
	// use if the ring is full of held records, and wait polls in any case.
	idle = idle || l.ring.at-l.ring.released() > l.ring.mask/4
	if l.idle == idle {
		return
	}
	l.idle, l.idleAt = idle, l.watch.now()
	// The variable is memory that we share with the programs. Set fails only if
	// its size differs from what they were compiled with.
	if err := l.watch.capture.setReaderIdle(idle); err != nil {
		l.batch.addRescanAll()
	}
}

// broken handles errors of epoll_wait, which should not occur while the ring is
// open. The loop continues by polling slowly.
func (l *ringLoop) broken() bool {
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

// resume prepares the loop of a pinned capture, before run. It reads from the
// ledger which losses were answered. Unless the last watch finished, requested
// rescans may be lost, so it requests a rescan of every map.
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
	l.watch.lossesAt.Store(0) // look at once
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
	batch := l.batch.take(l.upto)
	batch.OnRelease(release)
	return batch
}

// releaseSkipped releases the records that became part of no batch. The batch must
// be empty.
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

// offer sends a last batch if the queue has room. The receiver may have
// stopped.
func (l *ringLoop) offer(batch bpfmap.Batch) {
	select {
	case l.watch.batches <- batch:
	default:
	}
}
