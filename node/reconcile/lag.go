package reconcile

import (
	"math"
	"math/bits"
	"time"
)

// The lag of another member's entry is the time from its stamp to the moment when this
// host's kernel map has it: how long a program here waits for a write made there. Two clocks
// measure it. If this host's clock is ahead, the difference counts as lag; if it is behind,
// the lag is 0.
//
// Entries stamped before the map was first filled do not count: this member gets them late
// because it was not there. Entries that arrive late because this member was cut off do
// count. Each entry counts once, even if it is written again.

const (
	lagFirst   = 500 * time.Microsecond // upper bound of the first bucket; each next bound is twice as high
	lagBuckets = 18                     // the last bound is 65.536 s
	lagOff     = math.MaxInt64          // as Lags.from: measure no lag
)

// Lags is a histogram of lags.
type Lags struct {
	from    int64                  // wall: entries stamped earlier do not count
	counts  [lagBuckets + 1]uint64 // by bucket; the last one has the lags above all bounds
	Seconds float64                // sum of all lags
}

// observe counts a lag. A negative lag counts as 0.
func (h *Lags) observe(lag time.Duration) {
	lag = max(lag, 0)
	h.counts[min(bits.Len64(uint64(max(lag-1, 0)/lagFirst)), lagBuckets)]++
	h.Seconds += lag.Seconds()
}

// arrived counts the lag of an entry that was stamped at one time (wall) and is in the kernel map since
// another.
func (h *Lags) arrived(stamped, wall int64) {
	if stamped > h.from {
		h.observe(time.Duration(wall - stamped))
	}
}

// Total returns the number of lags, and for each bound in seconds the number of lags up to
// it.
func (h *Lags) Total() (count uint64, upTo map[float64]uint64) {
	upTo = make(map[float64]uint64, lagBuckets)
	for i := range lagBuckets {
		count += h.counts[i]
		upTo[(lagFirst << i).Seconds()] = count
	}
	return count + h.counts[lagBuckets], upTo
}

// Begin starts to measure, for entries stamped after wall (the present). The owner calls it
// once the map has been read and filled. Later calls do nothing.
func (h *Lags) Begin(wall int64) {
	if h.from == lagOff {
		h.from = wall
	}
}

// restart leaves out entries stamped before wall, if it measures at all.
func (h *Lags) restart(wall int64) {
	if h.from != lagOff {
		h.from = wall
	}
}
