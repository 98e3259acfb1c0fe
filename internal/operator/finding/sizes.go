package finding

import (
	"fmt"
	"slices"

	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/text/phrase"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/status"
)

// memberSize is the size of one member's kernel map.
type memberSize struct {
	status.Room
	node string
	self bool
}

// differingSizes adds one notice for each map that is smaller on some members than on another one.
// Its subject is the member with the smallest map.
func (c *collector) differingSizes() {
	byMap := c.sizes()
	for _, m := range c.Maps {
		sizes := byMap[m.Name]
		// With fallback maps, members report a total that depends on their number of CPUs.
		reportsMaxEntries := slices.ContainsFunc(sizes, func(s memberSize) bool { return s.self && s.MaxEntries == m.MaxEntries })
		if !reportsMaxEntries {
			continue
		}
		bySize := func(a, b memberSize) int { return a.MaxEntries - b.MaxEntries }
		largest := slices.MaxFunc(sizes, bySize)
		smaller := slices.DeleteFunc(sizes, func(s memberSize) bool { return !s.fallsShort(m, largest.MaxEntries) })
		if len(smaller) == 0 {
			continue
		}
		slices.SortStableFunc(smaller, bySize)
		smallest := smaller[0]
		evidence := fmt.Sprintf("map %s is smaller on %s (%s) than on %s (%d)", m.Name, smallest.node, phrase.Count(smallest.MaxEntries, "element"), largest.node, largest.MaxEntries)
		var others []string
		for _, s := range smaller[1:] {
			others = append(others, s.node)
		}
		if len(others) > 0 {
			evidence += ", and also on " + phrase.Some(others)
		}
		c.add(status.Finding{Code: status.CodeSizesDiffer, Map: m.Name, Member: smallest.node, Evidence: evidence,
			Remedy: "each host gets all entries, so load the map with the same max_entries on all hosts, except those with 'direction: send'"})
	}
}

// sizes returns, by map name, the sizes that the living members with this host's layout have reported.
func (c *collector) sizes() map[string][]memberSize {
	byMap := make(map[string][]memberSize)
	for _, m := range c.Members {
		for _, r := range m.Room {
			if m.State == gossip.StateAlive && r.MaxEntries > 0 && !slices.Contains(m.Lacks, r.Map) {
				byMap[r.Map] = append(byMap[r.Map], memberSize{r, m.Node, m.Self})
			}
		}
	}
	return byMap
}

// fallsShort reports whether the member's copy of the map m deserves a notice, given the largest size.
func (s memberSize) fallsShort(m status.MapStatus, largest int) bool {
	if s.Waiting > 0 { // An overflow has a finding of its own.
		return false
	}
	// The kernel can round the size of an LRU map to a multiple of the host's CPUs.
	if (mapwatch.Shape{Type: m.Type}).Evicts() {
		return s.MaxEntries < largest && largest-s.MaxEntries >= largest/10
	}
	return s.MaxEntries < largest
}
