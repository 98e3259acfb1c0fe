package rumor

import (
	"math"
	"time"
)

const (
	// resendAfter is the least time before an unacknowledged packet is resent by TCP.
	resendAfter = 300 * time.Millisecond
	// maxResendAfter leaves time for the resent entries to be acknowledged before the member counts
	// as stalled.
	maxResendAfter = ackTimeout / 3
	// peakHalfLife is how fast a Sender forgets a late acknowledgement.
	peakHalfLife = 5 * time.Second
	// maxFlushDelay caps the pause between two flushes to an overloaded member.
	maxFlushDelay = 500 * time.Millisecond
	// Each successor on the ring except the nearest has the pace shortcut. It gets shortcutBurst
	// flushes without delay, and then one flush per shortcutInterval.
	shortcutBurst    = 32
	shortcutInterval = 100 * time.Millisecond
)

// pace says how much latency a receiver's queue may trade for fewer frames.
type pace uint32

const (
	// prompt sends with the least delay, because a crash loses queued changes. It suits a few
	// receivers, as in a failover pair.
	prompt pace = iota
	// adaptive slows down while the receiver acknowledges late.
	adaptive
	// shortcut is like adaptive, and also limits the frame rate, because under steady writes
	// headers and acknowledgements would outweigh the entries. It applies to all successors on the
	// ring except the nearest, which suffices to reach every member.
	shortcut
)

// flushBudget is a token bucket that limits the flushes to a successor on the ring other than the
// nearest (see shortcut). The zero value is full.
type flushBudget struct{ refilled time.Time }

// spend records a flush, and returns the pause that must follow.
func (b *flushBudget) spend(now time.Time) time.Duration {
	debt := max(b.refilled.Sub(now), 0) + shortcutInterval
	b.refilled = now.Add(debt)
	return max(debt-shortcutBurst*shortcutInterval, 0)
}

// ackDelay measures how long a member takes to acknowledge rumors. The round-trip time of a probe
// does not show that, because a batch also waits for the member's event loop.
type ackDelay struct {
	mean   time.Duration
	peak   time.Duration
	peakAt time.Time
}

func (d *ackDelay) observe(took time.Duration, now time.Time) {
	d.mean += (took - d.mean) / 4
	if took >= d.recentPeak(now) {
		d.peak = took
		d.peakAt = now
	}
}

func (d *ackDelay) recentPeak(now time.Time) time.Duration {
	return time.Duration(float64(d.peak) * math.Exp2(-float64(now.Sub(d.peakAt))/float64(peakHalfLife)))
}

// timeout returns how long a packet may stay unacknowledged before it counts as lost. It follows
// the peak, because the delays of an overloaded host vary widely, and each needless resend adds to
// the overload.
func (d *ackDelay) timeout(rtt time.Duration, now time.Time) time.Duration {
	return max(resendAfter, 3*rtt, min(2*d.recentPeak(now), maxResendAfter))
}

// flushDelay returns the pause after a flush of a paced queue. It grows while the member
// acknowledges late, so that an overloaded cluster sends fewer and larger frames.
func flushDelay(meanAckDelay, rtt time.Duration) time.Duration {
	return min(max(2*(meanAckDelay-rtt), Coalesce), maxFlushDelay)
}
