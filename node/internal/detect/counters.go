package detect

import (
	"context"
	"time"

	"github.com/mapgossip/mapgossip/internal/scan"
	"github.com/mapgossip/mapgossip/node/internal/feature"
)

// CountInterval is the longest time between two scans of a map with counters, within the budget.
const CountInterval = time.Second

// countWeight is how many times the budget counts a scan's work for counters. Each count that the
// scan publishes costs about as much again in the state directory and in the network.
const countWeight = 2

// hasCounters reports whether the map has count fields.
func (m *Map) hasCounters() bool { return m.Translation().Numbers() > 0 }

// counting passes what one scan reads to the feature that keeps the map's counters. A nil *counting
// stands for a map without counters.
type counting struct {
	feature.CountHooks
	lease feature.Lease
}

// beginCounting returns the counting of a scan that begins now. It must run on the event loop.
// budgeted says that the scan rests, and changes that it is a change scan.
func (r *reading) beginCounting(budgeted, changes bool) *counting {
	m, sc := r.m, r.sc
	if m.Stage != feature.Live || !m.hasCounters() {
		return nil
	}
	call := func(ctx context.Context, f func()) error {
		resume := r.pauseMeasurement()
		defer resume()
		return sc.host.Loop.Visit(ctx, func() {
			work := countWeight * sc.host.Stopwatch.Measure(f)
			if budgeted { // The rest follows the scan's next piece of work.
				sc.budget.spend(&m.account, min(work, plausibleWork(0)), sc.host.Now())
			}
		})
	}
	return &counting{CountHooks: sc.Counting(m.Map, changes), lease: m.Lease(call)}
}

// read passes some elements in host form. It blocks.
func (c *counting) read(ctx context.Context, elements scan.Chunk) error {
	if c == nil || elements.Len == 0 {
		return nil
	}
	return c.lease.Call(ctx, func() { c.Read(elements) })
}

// end reports the end of the scan's read, as in feature.CountHooks.Done. It blocks.
func (c *counting) end(ctx context.Context, all bool, gone []byte) error {
	if c == nil {
		return nil
	}
	return c.lease.Call(ctx, func() { c.Done(all, gone) })
}

// SpendOnExchanges counts work against the budget that was done for counters outside a scan. It
// reports whether the budget is used up, so that further counts must wait for a scan.
func (sc *Scanner) SpendOnExchanges(work time.Duration) (usedUp bool) {
	return sc.budget.spendOnExchanges(min(work, plausibleWork(0)), sc.host.Now())
}
