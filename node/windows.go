package node

import (
	"context"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/throttle"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

// Counters with windows need more than other counters, see reconcile.Window: the time of each entry on this host's
// clock, and fresh entries of the elements in which several hosts count.

const (
	windowStep = 25 * time.Millisecond // between two reads of such elements
	windowRest = 3                     // after each step, a map rests at least this many times as long as the step took
	// All members together publish about this many elements of a map in one step. The others wait for a later step or
	// for the poll.
	windowBudget = 128
)

// report passes an entry that has arrived to the window of its element.
func (x *countsFeature) report(c *counts, slot crdt.Slot) {
	t := c.of.translation()
	if t == nil || t.Windows() == nil || c.of.Direction == DirectionSend {
		return
	}
	e, _ := c.store.state.Store.At(slot)
	element, author, totals := reconcile.SplitCounts(e)
	if key, err := t.HostKey(element); err == nil && !e.Deleted && author != reconcile.AuthorOf(t.Author()) {
		t.Windows().Report(key, author, min(c.clocks.Earliest(e.Version.Member, e.Version.Time.Wall), x.now()), totals)
	}
}

// watchWindows reads and publishes the elements in which several hosts count, until the map is bound anew.
func (x *countsFeature) watchWindows(ctx context.Context, m lease, w *hostmap.Windows) {
	rest := throttle.Throttle{Factor: windowRest, MaxWork: pollInterval}
	for {
		clocks, measuredAt := x.clocks(), x.now()
		if m.call(ctx, func() { m.b.counts.clocks = clocks }) != nil {
			return
		}
		for began := measuredAt; began-measuredAt < int64(pollInterval); began = x.now() {
			pause := pollInterval / 4
			if keys := w.Urgent(max(1, windowBudget/(1+clocks.Len()))); len(keys) > 0 {
				if m.call(ctx, func() {
					for _, key := range keys {
						m.b.counts.sums.Read(m.kernel.Fields().SharedKey([]byte(key)))
					}
				}) != nil {
					return
				}
				took := time.Duration(x.now() - began)
				pause = max(windowStep-took, rest.Cost(took))
			}
			if throttle.Sleep(ctx, pause) != nil {
				return
			}
		}
	}
}
