package detect

import (
	"context"
	"time"

	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/hostmap/scan"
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
	r        *reading
	visit    feature.Lease
	budgeted bool // The scan rests.
	turn     turn
	work     time.Duration // work is that of all calls of Read so far.
}

// beginCounting returns the counting of a scan that begins now. It must run on the event loop.
// budgeted says that the scan rests.
func (r *reading) beginCounting(kind feature.CountingScan, budgeted bool) *counting {
	m := r.m
	sc := r.sc
	if m.Stage != feature.Live || !m.hasCounters() {
		return nil
	}
	c := &counting{CountHooks: sc.Counting(m.Map, kind), r: r, visit: m.Lease(sc.host.Loop.Visit), budgeted: budgeted, turn: m.turns.Next()}
	if c.Whole || kind.Awaited {
		c.turn = wholeTurn
	}
	return c
}

// allowReplaced lets the counting go on although a loader has replaced the kernel map.
func (c *counting) allowReplaced() {
	if c != nil {
		c.visit.OfReplaced = true
	}
}

// collectIn makes a read collect the elements whose turn it is.
func (c *counting) collectIn(counted *hostmap.Counted) {
	if c != nil {
		counted.Takes = c.turn.has
	}
}

// call runs f on the event loop, counts its work against the budget, and returns that work. The
// rest follows the scan's next piece of work.
func (c *counting) call(ctx context.Context, f func()) (work time.Duration, err error) {
	sc := c.r.sc
	resume := c.r.pauseMeasurement()
	defer resume()
	err = c.visit.Call(ctx, func() { work = sc.host.Stopwatch.Measure(f) })
	if c.budgeted {
		sc.budget.spend(&c.r.m.account, min(countWeight*work, plausibleWork(0)), sc.host.Now())
	}
	return work, err
}

// read passes some elements in host form. It blocks.
func (c *counting) read(ctx context.Context, elements scan.Chunk) error {
	if c == nil || elements.Len == 0 {
		return nil
	}
	work, err := c.call(ctx, func() { c.Read(elements) })
	c.work += work
	return err
}

// end reports the end of the scan's read, as in feature.CountsRead. It blocks.
func (c *counting) end(ctx context.Context, all bool, gone []byte) error {
	if c == nil {
		return nil
	}
	for finished := false; !finished; {
		_, err := c.call(ctx, func() {
			finished = c.Done(feature.CountsRead{All: all, Gone: gone, Took: c.turn.has})
			if finished {
				c.r.m.turns.Ended(c.turn, c.r.work, c.work, c.r.sc.host.Now())
			}
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// SpendOnExchanges counts work against the budget that was done for counters outside a scan. It
// reports whether the budget is used up, so that further counts must wait for a scan.
func (sc *Scanner) SpendOnExchanges(work time.Duration) (usedUp bool) {
	return sc.budget.spendOnExchanges(min(work, plausibleWork(0)), sc.host.Now())
}
