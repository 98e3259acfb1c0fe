package node

import (
	"context"

	"github.com/mapgossip/mapgossip/node/internal/feature"
)

// The kernel counts the calls for which it skipped a hook, but does not say which map they wrote.
// Most belong to other programs' maps. So a miss counts against a map only once a scan has found an
// unrecorded change for it.

// misses matches the misses of the hooks with the unrecorded changes of one map.
type misses struct {
	reported bool   // The capture has reported a loss since the previous tick.
	scanning bool   // At the previous tick, a scan had yet to make up for a loss.
	total    uint64 // total is Counters.Missed as of the latest report.
	stamps   uint64 // stamps is Counters.SettleStamps as of the previous tick.
	open     uint64 // This many misses wait for the result of a scan.
	found    uint64 // found is Counters.MissedFound.
}

// attributeMisses updates the misses of a map in each tick.
func (cp *capturer) attributeMisses(_ context.Context, view *feature.Map, _ int64) {
	b := cp.maps.bindingOf(view)
	m := &b.capture.misses
	stamps := b.State.Counters.SettleStamps
	if m.reported {
		total := max(m.total, cp.counts(b).Missed)
		m.open += total - m.total
		m.total = total
	}
	found := min(m.open, stamps-m.stamps)
	m.found += found
	m.open -= found
	m.stamps = stamps
	// The lookups of a scan outlast it a little, so the misses stay open for one more tick.
	if !m.reported && !m.scanning {
		m.open = 0
	}
	m.scanning = m.reported || b.scan.Recovering()
	m.reported = false
}
