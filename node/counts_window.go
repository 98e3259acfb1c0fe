package node

import (
	"context"
	"math"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/counter"
	"github.com/mapgossip/mapgossip/internal/sched/throttle"
	"github.com/mapgossip/mapgossip/node/internal/detect"
	"github.com/mapgossip/mapgossip/node/internal/feature"
)

// Some programs, such as rate limiters, reset a counter at the start of each time window (see
// counter.Window). Another host's count belongs only in the window in which it was made. So each
// entry's time is converted to this host's clock, and the elements in which several hosts count are
// published often.

const (
	windowStep = 25 * time.Millisecond // windowStep is the time between two reads of the elements in which several hosts count.
	windowRest = 3                     // after each step, a map rests at least this many times as long as the step has worked
	// All members together publish about this many elements of a map in one step. The others wait
	// for a later step or for a scan.
	windowBudget = 128
)

// report passes another host's newly arrived counts, and their time on this host's clock, to the
// element's counting window.
func (x *countsFeature) report(c *counts, slot crdt.Slot) {
	t := c.of.Translation()
	if t == nil || t.Windows() == nil || c.of.Direction == DirectionSend {
		return
	}
	e, _ := c.sums.Store.At(slot)
	element, author, totals := counter.Split(e)
	if key, err := t.HostKey(element); err == nil && !e.Deleted && author != counter.AuthorOf(t.Author()) {
		t.Windows().Report(key, author, min(c.clocks.Earliest(e.Version.Member, e.Version.Time.Wall), x.host.Now()), totals)
	}
}

// startWindows starts watchWindows for a map with windows, unless that is running.
func (x *countsFeature) startWindows(c *counts) {
	m := &c.of.Map
	if m.Translation().Windows() == nil || c.watched {
		return
	}
	c.watched = true
	c.arrived = func(slot crdt.Slot) { x.report(c, slot) }
	lease := m.Lease(x.host.Loop.Visit) // An exchange saves and sends its counts itself.
	x.host.Loop.Go(func() {
		ctx, cancel := x.host.Loop.WithTimeout(context.Background(), math.MaxInt64)
		defer cancel()
		x.watchWindows(ctx, lease, c)
		_ = x.host.Loop.Visit(ctx, func() { c.watched = false })
	})
}

// watchWindows reads and publishes the elements in which several hosts count, until the lease ends.
func (x *countsFeature) watchWindows(ctx context.Context, m feature.Lease, c *counts) {
	rest := throttle.Throttle{Factor: windowRest, MaxWork: detect.CountInterval}
	for {
		clocks := x.clocks()
		measuredAt := x.host.Now()
		if m.Call(ctx, func() { c.clocks = clocks }) != nil {
			return
		}
		for began := measuredAt; began-measuredAt < int64(detect.CountInterval); began = x.host.Now() {
			work, some, err := x.stepWindows(ctx, m, c, max(1, windowBudget/(1+clocks.Len())))
			if err != nil {
				return
			}
			pause := detect.CountInterval / 4
			if some {
				took := time.Duration(x.host.Now() - began)
				pause = max(windowStep-took, rest.Cost(work))
			}
			if throttle.Sleep(ctx, pause) != nil {
				return
			}
		}
	}
}

// stepWindows exchanges the most urgent elements, at most limit, and reports whether there were any.
func (x *countsFeature) stepWindows(ctx context.Context, m feature.Lease, c *counts, limit int) (work time.Duration, some bool, err error) {
	t := m.Kernel.Fields()
	var keys []string
	work = x.host.Stopwatch.Measure(func() { keys = t.Windows().Urgent(limit) })
	if len(keys) == 0 {
		return work, false, nil
	}
	err = m.Call(ctx, func() {
		work += x.host.Stopwatch.Measure(func() {
			for _, key := range keys {
				c.sums.Read(t.SharedKey([]byte(key)))
			}
			x.exchange(c, c.recount)
		})
		x.spend(work)
	})
	return work, true, err
}
