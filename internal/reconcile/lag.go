package reconcile

import (
	"math"
	"math/bits"
	"time"
)

// The lag of another member's entry is the time from its stamp until this host's kernel map has it: how long a program here
// waits for a write that was made there. Two clocks measure it. If this host's clock is ahead, the difference counts as lag. If
// it is behind, the lag is 0.
//
// Entries that were stamped before this member's initial sync do not count: they arrive late because the member was not there.
// Entries that arrive late because of a partition do count. Each entry counts once, even if it is written again.

const (
	lagFirst   = 500 * time.Microsecond // upper bound of the first bucket; each next bound is twice as high
	lagBuckets = 18                     // the last bound is 65.536 s
	lagOff     = math.MaxInt64          // the value of Lags.from while no lag is measured
)

// Lags is a histogram of lags.
type Lags struct {
	from    int64                  // wall time: entries stamped earlier do not count
	counts  [lagBuckets + 1]uint64 // by bucket; the last one has the lags above all bounds
	Seconds float64                // sum of all lags
}

// observe counts a lag. A negative lag counts as 0.
func (h *Lags) observe(lag time.Duration) {
	lag = max(lag, 0)
	h.counts[min(bits.Len64(uint64(max(lag-1, 0)/lagFirst)), lagBuckets)]++
	h.Seconds += lag.Seconds()
}

// arrived counts the lag of one entry. Its arguments are the wall times at which the entry was stamped, and at which it reached
// the kernel map.
func (h *Lags) arrived(stamped, wall int64) {
	if stamped > h.from {
		h.observe(time.Duration(wall - stamped))
	}
}

// Total returns the number of lags, and the cumulative buckets: for each upper bound in seconds, the number of lags up to that
// bound.
func (h *Lags) Total() (count uint64, upTo map[float64]uint64) {
	upTo = make(map[float64]uint64, lagBuckets)
	for i := range lagBuckets {
		count += h.counts[i]
		upTo[(lagFirst << i).Seconds()] = count
	}
	return count + h.counts[lagBuckets], upTo
}

// Begin starts to measure lags, for entries that are stamped from now on. wall is the present wall time. Call Begin once the
// kernel map has been read and has had its initial sync. Later calls do nothing.
func (h *Lags) Begin(wall int64) {
	if h.from == lagOff {
		h.from = wall
	}
}

// restart stops counting entries that were stamped before wall. It does nothing before Begin.
func (h *Lags) restart(wall int64) {
	if h.from != lagOff {
		h.from = wall
	}
}
