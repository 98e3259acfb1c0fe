package gossip

import (
	"context"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/mapgossip/mapgossip/gossip/internal/worker"
	"github.com/mapgossip/mapgossip/internal/sched/random"
)

// repairBurst is how many repairs can start at once after a quiet time.
const repairBurst = 8

// budget limits the rate of a member's repairs: rejoins, path checks, periodic queries and exchanges.
// It is a token bucket that serves its callers in order of arrival, and is safe for concurrent use.
//
// An overloaded cluster loses members, and each loss asks for repairs. Without a common limit, the
// repairs would prolong the overload. Rumors, failure detection and the commands of operators do
// not use the budget.
type budget struct {
	random  *rand.Rand
	spacing atomic.Int64

	head chan struct{} // head holds a token while a caller is first in line, and guards next.
	next time.Time
}

// newBudget returns a budget without a limit. r must be safe for concurrent use.
func newBudget(r *rand.Rand) *budget { return &budget{random: r, head: make(chan struct{}, 1)} }

// SetSpacing sets the average time between two repairs. Zero removes the limit.
func (b *budget) SetSpacing(d time.Duration) { b.spacing.Store(int64(d)) }

// Wait blocks until one repair may start. It returns false if ctx ends while it waits.
func (b *budget) Wait(ctx context.Context) bool {
	if b.spacing.Load() == 0 {
		return true
	}
	select {
	case b.head <- struct{}{}:
		defer func() { <-b.head }()
	case <-ctx.Done():
		return false
	}
	if !worker.Pause(ctx, time.Until(b.next)) {
		return false
	}
	spacing := time.Duration(b.spacing.Load())
	if full := time.Now().Add(-repairBurst * spacing); b.next.Before(full) {
		b.next = full
	}
	b.next = b.next.Add(spacing/2 + random.Duration(b.random, spacing+1))
	return true
}
