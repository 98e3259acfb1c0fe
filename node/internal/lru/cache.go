package lru

import (
	"context"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/node/internal/feature"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

// reconcile decides which entries of an LRU map stay (cache.go and drop.go there). Here it gets what it must know of
// the other members.

const (
	// Members take turns to ask those of earlier releases, this far apart. The first one leaves the others
	// nothing to ask.
	queryStagger = 2 * time.Second
	// If the store has not grown, they are asked again after this time.
	queryInterval = 10 * time.Second
)

// asking is the state of the questions to members of earlier releases, see dropUnheld.
type legacyQuery struct {
	running bool
	due     int64 // boot: when this member's turn comes; 0: the store is within its bound
	ended   int64 // boot: when the last answers came
	left    int   // entries in the store after that
}

// Peers is what a Cache asks the cluster.
type Peers interface {
	Capacities(name string) gossip.Capacities
	Unheld(ctx context.Context, name string, entries []crdt.Entry) ([]crdt.Entry, error)
}

// Cache is the feature that bounds the stores of LRU maps. The caller sets the exported fields.
type Cache struct {
	Host       feature.Host
	Cluster    func() Peers
	Unmet      func(living int, now int64) bool // members of the earlier run may be about to come back
	RaiseFloor func(m *feature.Map, now int64)  // forgets the dropped entries that all members know of

	maps map[*feature.Map]*cacheState
}

// cacheState is about one LRU map.
type cacheState struct {
	query    legacyQuery
	missedAt int64 // wall: when a member that has this map was last dead
}

func (c *Cache) Subscribe(on *feature.Hooks) {
	c.maps = make(map[*feature.Map]*cacheState)
	on.Added.Add(func(m *feature.Map) { c.maps[m] = new(cacheState) })
	on.Removed.Add(func(m *feature.Map) { delete(c.maps, m) })
	on.Handled.Add(c.react)
	on.Saved.Add(evictDropped)
	on.Maintain.Add(c.maintain)
}

// react lets an LRU map deal with the event of this iteration.
func (c *Cache) react(m *feature.Map) {
	if m.State.LRU.Cache.RankingDue() { // the entries may be those of a member that has just joined
		c.updatePeers(m, c.Host.Now())
	}
	if m.State.LRU.Cache.Due() {
		m.State.LRU.Maintain(false, c.Host.Now())
	}
}

// updatePeers tells an LRU map about the other members. waits: no member of an earlier release is to be asked now.
func (c *Cache) updatePeers(m *feature.Map, now int64) (others gossip.Capacities, waits bool) {
	others = c.Cluster().Capacities(m.Name)
	peers := reconcile.Peers{Living: others.Living.Members + 1, Largest: others.Living.Largest, Awaited: others.Awaited.Largest}
	peers.Filled = c.Host.Filled(m.Name) && !others.Living.Unknown
	// A member that cannot be asked may be of an earlier release, and have any of the elements. It holds
	// drops back as it holds tombstones back: until there are too many.
	unmet := c.Unmet(others.Living.Members, now)
	entries, _ := m.State.Store.Len()
	capacity := m.State.LRU.Cache.Capacity()
	waits = (others.Awaited.Earlier || unmet) && entries < 2*capacity+feature.TombstoneLimit(capacity)
	peers.Earlier = others.Living.Earlier || waits
	if others.Dead {
		c.maps[m].missedAt = c.Host.Wall(now)
	}
	peers.Unheard = m.State.Store.Progress().Complete(c.Host.Self) < c.maps[m].missedAt
	m.State.LRU.Cache.SetPeers(peers)
	m.State.LRU.Cache.Owns = c.owners(m, others.Nodes)
	return others, waits
}

// owners returns reconcile.Cache.Owns. members are those that are living or expected back, sorted.
func (c *Cache) owners(m *feature.Map, members []string) func(member string) bool {
	copies, _ := m.Kernel.(*hostmap.Copies)
	switch {
	case copies != nil && copies.NeverEvictsInto():
		// A lookup leaves no trace in a hash map, and after a failover programs use the flows of the host that is gone.
		return func(string) bool { return true }
	case c.Host.Targets().NeedsEntries(&m.Parsed):
		return func(member string) bool {
			_, counts := slices.BinarySearch(members, member)
			return counts
		}
	}
	return nil
}

// maintain does each second what an LRU map needs.
func (c *Cache) maintain(ctx context.Context, m *feature.Map, now int64) {
	if !m.Shape.Evicts() {
		return
	}
	others, waits := c.updatePeers(m, now)
	entries, tombstones := m.State.Store.Len()
	capacity := m.State.LRU.Cache.Capacity()
	m.State.LRU.Maintain(true, now)

	switch a := &c.maps[m].query; {
	case !others.Living.Earlier || waits || entries < 2*capacity-capacity/8:
		a.due = 0
	case a.due == 0:
		a.due = now + int64(others.Before)*int64(queryStagger)
		fallthrough
	default:
		if !a.running && now >= a.due && (entries > a.left+capacity/8 || now-a.ended > int64(queryInterval)) {
			c.dropUnheld(ctx, m)
		}
	}

	if tombstones > capacity/16 { // each step of the floor reads the whole store
		c.RaiseFloor(m, now)
	}
}

// dropUnheld begins to drop the old entries that no member of an earlier release has in its kernel map. It does not block.
func (c *Cache) dropUnheld(ctx context.Context, m *feature.Map) {
	surplus := m.State.LRU.Surplus()
	a := &c.maps[m].query
	a.running = true
	c.Host.Loop.Go(func() {
		unheld, err := c.Cluster().Unheld(ctx, m.Name, surplus)
		if err != nil {
			c.Host.Log.Debug("old entries stay", "map", m.Name, "error", err)
		}
		for some := range slices.Chunk(unheld, feature.MergeLimit) {
			_ = c.Host.Loop.Call(ctx, func() { // it fails if the Node stops
				now := c.Host.Now()
				for _, e := range some {
					m.State.LRU.Drop(e, now)
				}
			})
		}
		_ = c.Host.Loop.Call(ctx, func() {
			*a = legacyQuery{ended: c.Host.Now()}
			a.left, _ = m.State.Store.Len()
		})
	})
}

// evictDropped deletes the agent's copies of dropped entries from maps that cannot evict.
func evictDropped(m *feature.Map, r reconcile.Ready) {
	if copies, is := m.Kernel.(*hostmap.Copies); is && len(r.Dropped) > 0 {
		copies.Evict(r.Dropped)
	}
}
