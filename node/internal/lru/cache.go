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

// Package reconcile decides which entries of an LRU map stay, in lru_cache.go and lru_drop.go. This
// file gives those rules what they must know about the other members. A drop removes an old entry
// from the stores, and leaves its elements in the kernel maps. A legacy member runs an earlier
// release, which mistakes a drop for a delete; the fields named Earlier refer to such members.

const (
	// Before a member drops entries, it asks the legacy members which of those entries are still in
	// their kernel maps. The members start these queries queryStagger apart, because once the first
	// member has dropped entries, the others have nothing left to ask.
	queryStagger = 2 * time.Second
	// queryInterval is how long a member waits before it queries the legacy members again, if the
	// store has not grown.
	queryInterval = 10 * time.Second
)

// legacyQuery is the state of one map's queries to the legacy members, which ask whether old
// entries are still in their kernel maps. See dropUnheld.
type legacyQuery struct {
	running bool
	due     int64 // This member may query the legacy members from this boot time on. It is 0 while no query is needed.
	ended   int64 // The latest call of dropUnheld finished its work at this boot time.
	left    int   // The store had this many entries when dropUnheld last finished its work.
}

// Peers is what a Cache asks the cluster.
type Peers interface {
	Capacities(name string) gossip.Capacities
	Unheld(ctx context.Context, name string, entries []crdt.Entry) ([]crdt.Entry, error)
}

// Cache is the feature that bounds the stores of LRU maps. The caller sets the exported fields.
type Cache struct {
	Host    feature.Host
	Cluster func() Peers
	// Unmet reports whether members that the agent knew before its restart are still missing, and
	// may be about to return.
	Unmet func(living int, now int64) bool
	// RaiseFloor frees the tombstones of the drops that all members have received. It does so by
	// raising the store's floor, the time up to which the store keeps no tombstone.
	RaiseFloor func(m *feature.Map, now int64)

	maps map[*feature.Map]*cacheState
}

// cacheState is what a Cache knows of one map.
type cacheState struct {
	query    legacyQuery
	missedAt int64 // At this wall time, a member that has the map was last seen dead.
}

// Subscribe implements feature.Feature.
func (c *Cache) Subscribe(on *feature.Hooks) {
	c.maps = make(map[*feature.Map]*cacheState)
	on.Added.Add(func(m *feature.Map) { c.maps[m] = new(cacheState) })
	on.Removed.Add(func(m *feature.Map) { delete(c.maps, m) })
	on.Handled.Add(c.react)
	on.Saved.Add(evictDropped)
	on.Maintain.Add(c.maintain)
}

// react ranks the entries of an LRU map by age and drops the oldest from the store, if so much has
// changed that this cannot wait for the next call of maintain.
func (c *Cache) react(m *feature.Map) {
	// Ranking the entries by age needs the map sizes of all members, and new entries may come from
	// a member that has just joined.
	if m.State.LRU.Cache.RankingDue() {
		c.updatePeers(m, c.Host.Now())
	}
	if m.State.LRU.Cache.Due() {
		m.State.LRU.Maintain(false, c.Host.Now())
	}
}

// updatePeers tells an LRU map about the other members, such as the sizes of their maps.
// awaitsLegacy means that an unreachable member is or may be a legacy member. The agent cannot ask
// that member what its kernel map holds, and so must drop no entry for now.
func (c *Cache) updatePeers(m *feature.Map, now int64) (others gossip.Capacities, awaitsLegacy bool) {
	others = c.Cluster().Capacities(m.Name)
	peers := reconcile.Peers{Living: others.Living.Members + 1, Largest: others.Living.Largest, Awaited: others.Awaited.Largest}
	peers.Filled = c.Host.Filled(m.Name) && !others.Living.Unknown
	// An unreachable member may be a legacy member, which would delete the element of each dropped
	// entry from its kernel map. So the agent drops nothing while it waits for that member. It
	// stops waiting once the store exceeds its bound by feature.TombstoneLimit entries.
	unmet := c.Unmet(others.Living.Members, now)
	entries, _ := m.State.Store.Len()
	capacity := m.State.LRU.Cache.Capacity()
	awaitsLegacy = (others.Awaited.Earlier || unmet) && entries < 2*capacity+feature.TombstoneLimit(capacity)
	peers.Earlier = others.Living.Earlier || awaitsLegacy
	if others.Dead {
		c.maps[m].missedAt = c.Host.Wall(now)
	}
	peers.Unheard = m.State.Store.Progress().Complete(c.Host.Self) < c.maps[m].missedAt
	m.State.LRU.Cache.SetPeers(peers)
	m.State.LRU.Cache.Owns = c.owners(m, others.Nodes)
	return others, awaitsLegacy
}

// owners returns a function that reports whether a member's entries may be dropped only by that member,
// because it alone knows whether its kernel map still has them. It returns nil if any member may drop
// any entry. members is the sorted list of the members that are alive or expected back.
func (c *Cache) owners(m *feature.Map, members []string) func(member string) bool {
	copies, _ := m.Kernel.(*hostmap.Copies)
	switch {
	case copies != nil && copies.NeverEvictsInto():
		// This host's fallback map is a hash map, so the agent cannot tell which elements programs
		// look up. After a failover, programs may use any flow of the failed host. This host
		// therefore drops no other member's entries.
		return func(string) bool { return true }
	case c.Host.Targets().NeedsEntries(&m.Parsed):
		return func(member string) bool {
			_, counts := slices.BinarySearch(members, member)
			return counts
		}
	}
	return nil
}

// maintain runs each second. It drops the oldest entries from the store of an LRU map. If there are
// legacy members, it first asks them which of those entries their kernel maps lack. It also frees
// the tombstones that earlier drops have left.
func (c *Cache) maintain(ctx context.Context, m *feature.Map, now int64) {
	if !m.Shape.Evicts() {
		return
	}
	others, awaitsLegacy := c.updatePeers(m, now)
	entries, tombstones := m.State.Store.Len()
	capacity := m.State.LRU.Cache.Capacity()
	m.State.LRU.Maintain(true, now)

	switch query := &c.maps[m].query; {
	case !others.Living.Earlier || awaitsLegacy || entries < 2*capacity-capacity/8:
		query.due = 0
	case query.due == 0:
		query.due = now + int64(others.Before)*int64(queryStagger)
		fallthrough
	default:
		due := !query.running && now >= query.due
		worthAsking := entries > query.left+capacity/8 || now-query.ended > int64(queryInterval)
		if due && worthAsking {
			c.dropUnheld(ctx, m)
		}
	}

	if tombstones > capacity/16 { // RaiseFloor reads the whole store, so wait until there are enough tombstones to free.
		c.RaiseFloor(m, now)
	}
}

// dropUnheld asks the legacy members which of the oldest entries their kernel maps lack, and drops
// only those. A legacy member takes a drop for a delete, which is harmless only if it has no such
// element. dropUnheld does not block.
func (c *Cache) dropUnheld(ctx context.Context, m *feature.Map) {
	surplus := m.State.LRU.Surplus()
	query := &c.maps[m].query
	query.running = true
	c.Host.Loop.Go(func() {
		unheld, err := c.Cluster().Unheld(ctx, m.Name, surplus)
		if err != nil {
			c.Host.Log.Debug("old entries stay", "map", m.Name, "error", err)
		}
		for some := range slices.Chunk(unheld, feature.MergeLimit) {
			_ = c.Host.Loop.Call(ctx, func() { // The call fails only if the Node stops.
				now := c.Host.Now()
				for _, e := range some {
					m.State.LRU.Drop(e, now)
				}
			})
		}
		_ = c.Host.Loop.Call(ctx, func() {
			*query = legacyQuery{ended: c.Host.Now()}
			query.left, _ = m.State.Store.Len()
		})
	})
}

// evictDropped deletes the elements of dropped entries from the fallback maps that cannot evict,
// which would otherwise fill up. It deletes only copies that the agent has written.
func evictDropped(m *feature.Map, r reconcile.Ready) {
	if copies, is := m.Kernel.(*hostmap.Copies); is && len(r.Dropped) > 0 {
		copies.Evict(r.Dropped)
	}
}
