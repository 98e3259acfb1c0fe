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
)

// Rests of less than leastRest are added up and taken later. So a small map is read without a
// pause, which would cost another wake-up.
const leastRest = 10 * time.Millisecond

// At most maxReaders readers work at a time, not counting quick scans. Work is measured as elapsed
// time, so readers that all began at once would count their waits for a CPU as work. With two, one
// long read does not hold up the others.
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
	from := now - int64(work)
	b.paid = max(b.paid, from) + int64(float64(work)/readShare)
	if a == nil {
		return 0
	}
	a.paid = min(b.paid, max(a.paid, from)+int64(float64(work)/reservedShare)*int64(b.maps))
	if rest := time.Duration(a.paid - now); rest >= leastRest {
		return rest
	}
	return 0
}

// plausibleWork limits what one piece of work counts for, in a map with the given capacity. A piece
// that takes longer has not used the CPU all the time: the host has stalled, and a long rest would
// add to the stall. The limit grows with the capacity, because the kernel reads all buckets of an
// empty map in one piece.
func plausibleWork(maxEntries int) time.Duration {
	const perEntry = 20 * time.Nanosecond
	return time.Second/3 + time.Duration(maxEntries)*perEntry
}
