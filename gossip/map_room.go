package gossip

import (
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/gossip/wire"
)

// RestartTime is how long a member that stopped in order is expected back.
const RestartTime = time.Minute

// Capacities describes the other members that have a map.
type Capacities struct {
	Living, Awaited Capacity // Awaited: they died and still count, or stopped within RestartTime
	Dead            bool     // one of Awaited died
	Nodes           []string // the IDs of Living and Awaited, sorted
	Before          int      // living members of this release or a later one whose node IDs sort before this member's
}

// Capacity describes some members that have a map.
type Capacity struct {
	Members int
	Largest int  // max_entries
	Unknown bool // one has not reported its max_entries
	Earlier bool // one is of a release that takes the drop of an entry for a delete
}

// Capacities returns what the other members have reported of a map.
func (c *Cluster) Capacities(mapName string) (all Capacities) {
	m, now := c.maps.find(mapName), c.cfg.Now()
	if m == nil {
		return all
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	latest := c.members.latestGone()
	for _, r := range c.members.byName {
		if r.Node == c.cfg.Node || r.report.received && !r.shares(m) {
			continue
		}
		some := &all.Living
		if r.gone() {
			if some = &all.Awaited; latest[r.Node] != r || r.removed || r.state == StateLeft && now.Sub(r.since) > RestartTime {
				continue
			}
			all.Dead = all.Dead || r.state != StateLeft
		} else if r.capabilities().Has(wire.CapDrops) && r.Node < c.cfg.Node {
			all.Before++
		}
		all.Nodes = append(all.Nodes, r.Node)
		some.Members++
		some.Largest = max(some.Largest, r.report.room[mapName].MaxEntries)
		some.Unknown = some.Unknown || r.report.room[mapName].MaxEntries == 0
		some.Earlier = some.Earlier || !r.capabilities().Has(wire.CapDrops)
	}
	slices.Sort(all.Nodes)
	return all
}
