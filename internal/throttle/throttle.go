// Package throttle limits the share of a CPU that background work takes.
//
// The caller measures how long a piece of work took, and a Throttle says how long the next
// piece must wait. A Throttle reads no clock, so it works with any clock, also a virtual one.
// Work that pauses after each piece needs only Cost. Work that may run in bursts, or that
// must not block, uses Charge and Delay, which form a leaky bucket.
package throttle

import (
	"context"
	"time"
)

// Throttle turns the duration of work into a delay. It is not safe for concurrent use.
type Throttle struct {
	// Factor is the time that one unit of work costs.
	Factor int
	// MaxWork is the most that one piece of work counts for; 0 means no limit. A piece that took
	// longer was stalled with its thread or host, and a long delay would only add to the stall.
	MaxWork time.Duration
	// Burst is how much unused time Charge may spend later.
	Burst time.Duration

	paid time.Time // when all charged work is paid for
}

// Cost returns the time that pays for a piece of work.
func (t *Throttle) Cost(work time.Duration) time.Duration {
	if t.MaxWork > 0 {
		work = min(work, t.MaxWork)
	}
	return time.Duration(t.Factor) * work
}

// Charge adds the cost of a piece of work. Payment begins at from minus Burst, or when earlier work
// is paid for, whichever is later. If from is the start of the work, the work gets 1/Factor of the time.
func (t *Throttle) Charge(from time.Time, work time.Duration) {
	if earliest := from.Add(-t.Burst); t.paid.Before(earliest) {
		t.paid = earliest
	}
	t.paid = t.paid.Add(t.Cost(work))
}

// Delay returns how long the next piece of work must wait, or 0.
func (t *Throttle) Delay(now time.Time) time.Duration {
	if !now.Before(t.paid) {
		return 0
	}
	return t.paid.Sub(now)
}

// Sleep blocks for d. If ctx ends first, Sleep returns the cause.
func Sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
