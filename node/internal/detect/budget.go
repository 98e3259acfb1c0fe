package detect

import (
	"sync"
	"time"
)

// These are shares of one core. Each is for all maps together.
const (
	// readShare is the budget of all readers in the background.
	readShare = 0.25
	// quickShare is the part of readShare that quick scans may use. They stay within it by spacing
	// themselves out (pace.go), and so never wait for another reader.
	quickShare = 0.15
	// reservedShare is the rest of readShare. Each map gets an equal part of it, however much the
	// others read.
	reservedShare = readShare - quickShare
	// exchangeShare is the part of readShare that other hosts' counts may use as they arrive.
	exchangeShare = 0.10
)

// Counts arrive in bursts, so they may be ahead of the budget by exchangeBurst.
const exchangeBurst = time.Second

// Rests of less than leastRest are added up and taken later. So a small map is read without a
// pause, which would cost another wake-up.
const leastRest = 10 * time.Millisecond

// At most maxReaders readers work at a time, not counting quick scans. The scans of all maps begin at
// the same beat, and would otherwise keep the event loop waiting for a CPU. With two, one long read
// does not hold up the others.
const maxReaders = 2

// budget schedules the background reads of all maps. A reader reports each piece of its work, and
// learns how long to rest.
//
// Each millisecond of work books 1/readShare milliseconds on a shared timeline, and the reader rests
// until the end of its booking. But a map that keeps within its part of reservedShare rests only for
// its own work, so a large map cannot hold up a small one. A budget is safe for concurrent use.
type budget struct {
	turns chan struct{} // A reader keeps a token in turns during each piece of work.

	mu   sync.Mutex
	maps int   // This many maps have an account.
	paid int64 // The latest booking ends at this boot time.
	// exchanged is the boot time up to which the exchanges outside scans have used exchangeShare.
	exchanged int64
}

// account is a map's part of a budget, whose lock guards it.
type account struct {
	paid int64 // The map's readers rest until this boot time.
}

// addMaps changes the number of maps that divide reservedShare. n may be negative.
func (b *budget) addMaps(n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.maps += n
}

// spend notes work that has ended now, and returns how long the reader must rest. The account is
// nil for a reader that never rests.
func (b *budget) spend(a *account, work time.Duration, now int64) time.Duration {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.paid = book(b.paid, work, readShare, now)
	if a == nil {
		return 0
	}
	a.paid = min(b.paid, book(a.paid, work, reservedShare/float64(max(b.maps, 1)), now))
	if rest := time.Duration(a.paid - now); rest >= leastRest {
		return rest
	}
	return 0
}

// spendOnExchanges notes the work of exchanges outside a scan, and reports whether further ones must
// wait. Work that is done all the same cannot wait, as it belongs to a write or a reset. That work
// is not booked, so a flood of writes leaves no debt behind.
func (b *budget) spendOnExchanges(work time.Duration, now int64) (usedUp bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	isUsedUp := func() bool { return time.Duration(max(b.paid, b.exchanged)-now) > exchangeBurst }
	if work > 0 && !isUsedUp() {
		b.paid = book(b.paid, work, readShare, now)
		b.exchanged = book(b.exchanged, work, exchangeShare, now)
	}
	return isUsedUp()
}

// book returns the new end of a timeline after work that has ended now, and that may use the given
// share of the time.
func book(end int64, work time.Duration, share float64, now int64) int64 {
	return max(end, now-int64(work)) + int64(float64(work)/share)
}

// plausibleWork limits what one piece of work counts for, in a map with the given capacity. A piece
// that takes longer has not computed all the time: a virtual machine has stalled, and a long rest
// would add to the stall. The limit grows with the capacity, because the kernel reads all buckets of
// an empty map in one piece.
func plausibleWork(maxEntries int) time.Duration {
	const perEntry = 20 * time.Nanosecond
	return time.Second/3 + time.Duration(maxEntries)*perEntry
}
