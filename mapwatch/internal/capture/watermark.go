//go:build linux

package capture

import (
	"math"
	"time"
)

const (
	// After proofPause, the next proof can begin, so that one serves all Barrier
	// calls of that time.
	proofPause = 10 * time.Millisecond
	// After graceAfter, a proof waits for a grace period as well: some CPU writes
	// so much that no look finds it between two writes.
	graceAfter = 20 * time.Millisecond
)

// proof moves upto forward. It waits until all writes are over that began before
// it, by looking for them (inFlight) or for a grace period. Then the loop reads
// all records that are in the ring at that moment. After that, upto is the time
// at which the proof began.
type proof struct {
	began  int64  // 0: none in progress
	over   bool   // the writes are over
	end    uint64 // ring position up to which the loop must read, if over
	lookAt int64  // when to look for writes again

	caught hookMisses // what the catchers had counted before began
	tries  int
}

// lookForGracePeriod notes the end of the grace period in progress.
func (l *ringLoop) lookForGracePeriod() {
	select {
	case err := <-l.grace.over:
		l.grace.running = false
		switch {
		case l.graceBegan == 0:
			// It began when the hooks were attached, and took long. Until now,
			// writes could end that no hook saw.
			l.batch.addRescanAll()
		case err == nil && l.graceBegan >= l.proof.began:
			l.proved(l.graceBegan)
		}
		// An error is no problem: it worked before, and startProof tries again.
	default:
	}
}

// startProof starts a proof if a Barrier call waits for one, or if records came
// and the last proof is long ago. It starts a grace period if the proof needs one.
func (l *ringLoop) startProof() {
	if l.proof.began == 0 {
		if l.watch.now() < l.nextProof() {
			return
		}
		l.beginProof()
	}
	now := l.watch.now()
	if !l.proof.over && !l.grace.running && (l.inFlight == nil || now-l.proof.began >= int64(graceAfter)) {
		l.graceBegan = now
		l.grace.start(l.watch.wake)
	}
}

// beginProof begins a proof, or the next try of the one in progress.
func (l *ringLoop) beginProof() {
	caught, _ := l.watch.capture.readCaught() // lookForLosses gets the same error, and requests a rescan
	now := l.watch.now()
	l.proof = proof{began: now, lookAt: now, caught: caught, tries: l.proof.tries + 1}
	l.provedAt, l.records = now, false
	if l.inFlight != nil {
		l.inFlight.begin()
	}
}

// nextProof returns when the next proof is due.
func (l *ringLoop) nextProof() int64 {
	switch {
	case l.watch.barrier.Load() > l.upto:
		return l.provedAt + int64(proofPause)
	case l.records:
		return l.provedAt + int64(lossInterval)
	}
	return math.MaxInt64
}

// lookForWrites looks, if it is time to, whether the writes from before the proof
// are over.
func (l *ringLoop) lookForWrites() {
	if l.inFlight == nil || l.proof.began == 0 || l.proof.over || l.watch.now() < l.proof.lookAt {
		return
	}
	over, err := l.inFlight.over()
	switch {
	case err != nil:
		l.watch.host.warn("cannot look for writes in progress any more, so the order of some changes is known late", "error", err)
		l.closeInFlight()
	case over:
		l.proved(l.proof.began)
	default:
		// Look less and less often: a writer can stall for long.
		now := l.watch.now()
		l.proof.lookAt = now + min(max(int64(l.poll), (now-l.proof.began)/4), int64(idleWait))
	}
}

func (l *ringLoop) closeInFlight() {
	if l.inFlight != nil {
		l.inFlight.close()
		l.inFlight = nil
	}
}

// proved notes that all writes are over that began before some time.
//
// A later write can still be in progress. If a catcher has counted it and the kernel has not, it hides an earlier
// miss. So the count of misses is exact only if no catcher has run since the proof began.
func (l *ringLoop) proved(began int64) {
	if l.proof.began == 0 || l.proof.over {
		return
	}
	l.lookForLosses() // before upto passes them
	caught, _ := l.watch.capture.readCaught()
	if caught != l.proof.caught && l.proof.tries < missTries {
		l.beginProof()
		return
	}
	for i, shape := range l.shapes {
		if caught.of(shape.Type, l.proof.caught)+l.proof.caught.of(shape.Type, caught) > 0 { // a catch can be taken back
			l.batch.addRescan(i)
		}
	}
	l.proof.began, l.proof.over, l.proof.end = began, true, l.ring.end()
}

// advanceUpto ends the proof if the loop has read everything that it needs.
func (l *ringLoop) advanceUpto() {
	if l.proof.over && l.ring.at >= l.proof.end {
		l.upto = max(l.upto, l.proof.began)
		l.proof = proof{}
	}
}

// untilProof returns how long the proof can wait for the loop. The end of a grace
// period wakes it.
func (l *ringLoop) untilProof() time.Duration {
	at := int64(math.MaxInt64)
	switch {
	case l.proof.began == 0:
		at = l.nextProof()
	case l.proof.over:
		return 0 // a record before its end is not complete
	case l.inFlight != nil:
		at = l.proof.lookAt
	}
	return time.Duration(at - l.watch.now())
}
