package node

import (
	"context"

	"github.com/mapgossip/mapgossip/node/reconcile"
)

const (
	// scanAhead is how many of a scan's differences may be unsettled. An unsettled key takes 400 bytes with pointers:
	// a million of them miss every cache, and keep the garbage collector busy.
	scanAhead = 8 << 10
	// A scan stops waiting after this many checks in a row at which no key was settled, as when the capture stalls.
	scanPatience = 50
)

// scanPace keeps a scan from finding differences faster than lookups settle them. It belongs to the scan's goroutine.
type scanPace struct {
	m       lease
	scan    *reconcile.Scan
	from    uint64 // Counters.Settled when the scan began
	settled int    // since then, as of the last check
	stalled int    // checks in a row that found no more
}

// newScanPace must be called on the event loop.
func newScanPace(m lease, s *reconcile.Scan) *scanPace {
	return &scanPace{m: m, scan: s, from: m.b.state.Counters.Settled}
}

func (p *scanPace) mayContinue() bool {
	return p.scan.Differed()-p.settled <= scanAhead || p.stalled >= scanPatience
}

// wait blocks until the scan may continue.
func (p *scanPace) wait(ctx context.Context) error {
	if p.mayContinue() {
		return nil
	}
	return p.m.loop.WaitUntil(ctx, func() bool {
		state := p.m.b.state
		p.stalled++
		if settled := int(state.Counters.Settled - p.from); settled > p.settled {
			p.settled, p.stalled = settled, 0
		}
		return p.mayContinue() || state.Unsettled.Len() <= scanAhead
	})
}
