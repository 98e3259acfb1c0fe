//go:build linux

package capture

import (
	"math"
	"time"
)

const (
	// fencePause is the minimum interval between fences, so that one fence serves many Barrier calls.
	fencePause = 10 * time.Millisecond
	// graceAfter is how long a fence polls before it also starts a grace period. Polling alone may
	// never find a busy CPU between two writes.
	graceAfter = 20 * time.Millisecond
)

// fence is one attempt to advance the watermark. It first waits until all writes that began before
// it have finished, by polling (inFlight) or by an RCU grace period. The loop then reads all
// records that are in the ring, and sets the watermark to the time at which the fence began.
type fence struct {
	began  int64  // began is when the fence began, or 0 if no fence is in progress.
	done   bool   // done is set once all earlier writes have finished.
	end    uint64 // end is the ring position that the loop must reach after the writes have finished.
	pollAt int64  // pollAt is when to poll for writes in progress again.

	caught hookMisses // caught holds the catchers' counts at the start of the fence.
	tries  int
}

// pollGracePeriod advances the fence if its grace period has ended. It does not block.
func (l *ringLoop) pollGracePeriod() {
	select {
	case err := <-l.grace.done:
		l.grace.running = false
		switch {
		case l.graceBegan == 0:
			// The initial grace period outlasted the start of the watch. Writes that began before
			// the hooks were attached may have finished unseen since then.
			l.batch.addRescanAll()
		case err == nil && l.graceBegan >= l.fence.began:
			l.writesFinished(l.graceBegan)
		}
		// A failed grace period needs no handling, because startFence starts another.
	default:
	}
}

// startFence begins a fence if one is due, and starts a grace period if polling is unavailable or
// takes too long.
func (l *ringLoop) startFence() {
	if l.fence.began == 0 {
		if l.watch.now() < l.nextFence() {
			return
		}
		l.beginFence()
	}
	now := l.watch.now()
	if !l.fence.done && !l.grace.running && (l.inFlight == nil || now-l.fence.began >= int64(graceAfter)) {
		l.graceBegan = now
		l.grace.start(l.watch.wake)
	}
}

// beginFence begins a new fence, or restarts the fence in progress.
func (l *ringLoop) beginFence() {
	caught, _ := l.watch.capture.readCaught() // checkLosses gets the same error, and requests a rescan.
	now := l.watch.now()
	l.fence = fence{began: now, pollAt: now, caught: caught, tries: l.fence.tries + 1}
	l.fenceBegan = now
	l.readSinceFence = false
	if l.inFlight != nil {
		l.inFlight.begin()
	}
}

// nextFence returns when to start the next attempt to advance the watermark. A Barrier call makes the
// attempt due soon, and new records make it due after a longer delay. Otherwise no attempt is due.
func (l *ringLoop) nextFence() int64 {
	switch {
	case l.watch.barrier.Load() > l.watermark:
		return l.fenceBegan + int64(fencePause)
	case l.readSinceFence:
		return l.fenceBegan + int64(lossInterval)
	}
	return math.MaxInt64
}

// pollWrites checks whether the writes that began before the fence have finished, if a poll is due.
func (l *ringLoop) pollWrites() {
	if l.inFlight == nil || l.fence.began == 0 || l.fence.done || l.watch.now() < l.fence.pollAt {
		return
	}
	done, err := l.inFlight.done()
	switch {
	case err != nil:
		l.watch.host.warn("cannot look for writes in progress any more, so the order of some changes is known late", "error", err)
		l.closeInFlight()
	case done:
		l.writesFinished(l.fence.began)
	default:
		// Polling backs off, because a writer can stall for a long time.
		now := l.watch.now()
		l.fence.pollAt = now + min(max(int64(l.poll), (now-l.fence.began)/4), int64(idleWait))
	}
}

func (l *ringLoop) closeInFlight() {
	if l.inFlight != nil {
		l.inFlight.close()
		l.inFlight = nil
	}
}

// writesFinished advances the fence once all writes that started before began have finished.
//
// A later write can still be in progress. If a catcher has counted that write and the kernel has
// not yet counted the skip, the write hides an earlier miss. So the fence restarts if a catcher ran
// meanwhile, and requests a rescan after missTries attempts.
func (l *ringLoop) writesFinished(began int64) {
	if l.fence.began == 0 || l.fence.done {
		return
	}
	l.checkLosses() // Losses must be reported before the watermark passes them.
	caught, _ := l.watch.capture.readCaught()
	if caught != l.fence.caught && l.fence.tries < missTries {
		l.beginFence()
		return
	}
	for i, shape := range l.shapes {
		if caught.of(shape.Type, l.fence.caught)+l.fence.caught.of(shape.Type, caught) > 0 { // A catcher's count can also decrease.
			l.batch.addRescan(i)
		}
	}
	l.fence.began, l.fence.done, l.fence.end = began, true, l.ring.end()
}

// advanceWatermark completes the fence once the loop has read the records of all earlier writes.
func (l *ringLoop) advanceWatermark() {
	if l.fence.done && l.ring.at >= l.fence.end {
		l.watermark = max(l.watermark, l.fence.began)
		l.fence = fence{}
	}
}

// untilFence returns how long the loop may sleep before a fence needs attention. The end of a grace
// period wakes the loop by itself.
func (l *ringLoop) untilFence() time.Duration {
	at := int64(math.MaxInt64)
	switch {
	case l.fence.began == 0:
		at = l.nextFence()
	case l.fence.done:
		return 0 // The fence only waits for a record that is not committed yet.
	case l.inFlight != nil:
		at = l.fence.pollAt
	}
	return time.Duration(at - l.watch.now())
}
