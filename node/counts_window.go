package node

import (
	"context"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/throttle"
	"github.com/mapgossip/mapgossip/node/internal/detect"
	"github.com/mapgossip/mapgossip/node/internal/feature"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

// Some programs, such as rate limiters, reset a counter at the start of each time window (see
// reconcile.Window). Another host's count belongs only in the window in which it was made. So each
// entry's time is converted to this host's clock, and the elements in which several hosts count are
// published often.

const (
	windowStep = 25 * time.Millisecond // windowStep is the time between two reads of the elements in which several hosts count.
	windowRest = 3                     // after each step, a map rests at least this many times as long as the step took
	// All members together publish about this many elements of a map in one step. The others wait
	// for a later step or for the poll.
	windowBudget = 128
)

// report passes another host's newly arrived counts, and their time on this host's clock, to the
// element's counting window.
func (x *countsFeature) report(c *counts, slot crdt.Slot) {
	t := c.of.Translation()
	if t == nil || t.Windows() == nil || c.of.Direction == DirectionSend {
		return
	}
	e, _ := c.store.State.Store.At(slot)
	element, author, totals := reconcile.SplitCounts(e)
	if key, err := t.HostKey(element); err == nil && !e.Deleted && author != reconcile.AuthorOf(t.Author()) {
		t.Windows().Report(key, author, min(c.clocks.Earliest(e.Version.Member, e.Version.Time.Wall), x.host.Now()), totals)
	}
}

// watchWindows reads and publishes the elements in which several hosts count, until the map is
// bound anew.
func (x *countsFeature) watchWindows(ctx context.Context, m feature.Lease, c *counts, w *hostmap.Windows) {
	rest := throttle.Throttle{Factor: windowRest, MaxWork: detect.PollInterval}
	for {
		clocks, measuredAt := x.clocks(), x.host.Now()
		if m.Call(ctx, func() { c.clocks = clocks }) != nil {
			return
		}
		for began := measuredAt; began-measuredAt < int64(detect.PollInterval); began = x.host.Now() {
			pause := detect.PollInterval / 4
			if keys := w.Urgent(max(1, windowBudget/(1+clocks.Len()))); len(keys) > 0 {
				if m.Call(ctx, func() {
					for _, key := range keys {
						c.sums.Read(m.Kernel.Fields().SharedKey([]byte(key)))
					}
				}) != nil {
					return
				}
				took := time.Duration(x.host.Now() - began)
				pause = max(windowStep-took, rest.Cost(took))
			}
			if throttle.Sleep(ctx, pause) != nil {
				return
			}
		}
	}
}
