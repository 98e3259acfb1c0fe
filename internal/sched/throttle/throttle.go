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
	// Factor is the ratio of delay to work. For example, with a Factor of 20, 1 ms of work costs 20 ms.
	Factor int
	// MaxWork is the most that one piece of work counts for; 0 means no limit. A piece that took
	// longer was stalled with its thread or host, and a long delay would only add to the stall.
	MaxWork time.Duration
	// Burst is how much unused time Charge may spend later.
	Burst time.Duration

	paid time.Time // the earliest time at which the next piece of work may start
}

// Cost returns the delay for a piece of work that took this long: Factor times its duration, which
// is capped at MaxWork.
func (t *Throttle) Cost(work time.Duration) time.Duration {
	if t.MaxWork > 0 {
		work = min(work, t.MaxWork)
	}
	return time.Duration(t.Factor) * work
}

// Charge postpones the next piece of work by the Cost of this one. The delay starts at "from" minus
// Burst, or at the end of earlier delays if that is later. If "from" is when the work started, work
// gets 1/Factor of the time.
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
