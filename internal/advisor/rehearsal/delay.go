package rehearsal

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/option"
)

// queryMaps queries the live members for a summary of their maps, and records how long each takes
// to notice a new connection.
func (r *run) queryMaps(ctx context.Context) error {
	var only []string
	if len(r.tallies) == 1 {
		only = slices.Collect(maps.Keys(r.tallies))
	}
	summaries := r.view.Summaries(ctx, only...)
	for _, t := range r.tallies {
		t.summaries = summaries[t.Host]
		t.MapDelays = make(map[string]float64)
		var ofConnections, ofAny float64
		for _, m := range t.summaries {
			if m.NoticeDelay == 0 { // The member runs an earlier release, or has not bound the map.
				continue
			}
			delay := float64(m.NoticeDelay.Milliseconds()) / 1000
			t.MapDelays[m.Name] = delay
			if m.Entries > 0 {
				ofAny = max(ofAny, delay)
			}
			if r.hasConnections(m) {
				ofConnections = max(ofConnections, delay)
			}
		}
		t.NoticeDelay = cmp.Or(ofConnections, ofAny)
	}
	return nil
}

// hasConnections reports whether a map has entries and its options mark them as connections. Other
// maps, such as a blocklist, are scanned less often when idle, but that delay loses no connection.
func (r *run) hasConnections(m gossip.MapView) bool {
	return m.Entries > 0 && slices.ContainsFunc(r.order, func(c option.Parsed) bool {
		return c.Name == m.Name && r.declaresConnections(c)
	})
}

// declaresConnections reports whether the options of a map mark its entries as connections.
func (r *run) declaresConnections(c option.Parsed) bool {
	return c.IdleTimeout > 0 || c.DeclaresActivity() || r.order.IsLinked(&c)
}
