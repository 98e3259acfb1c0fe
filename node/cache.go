package node

import (
	"context"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

// reconcile decides which entries of an LRU map stay (cache.go and drop.go there). Here it gets what it must know of
// the other members.

const (
	// Members take turns to ask those of earlier releases, this far apart. The first one leaves the others
	// nothing to ask.
	askStagger = 2 * time.Second
	// If the store has not grown, they are asked again after this time.
	askAgain = 10 * time.Second
)

// asking is the state of the questions to members of earlier releases, see dropUnheld.
type asking struct {
	running bool
	due     int64 // boot: when this member's turn comes; 0: the store is within its bound
	ended   int64 // boot: when the last answers came
	left    int   // entries in the store after that
}

func (n *owner) subscribeCache(on *hooks) {
	on.handled.add(n.maintainCaches)
	on.saved.add(func(b *binding, r reconcile.Ready) { b.evictDropped(r.Dropped) })
	on.maintain.add(n.maintainCache)
}

// maintainCaches lets the LRU maps deal with the event of this iteration.
func (n *owner) maintainCaches() {
	for _, b := range n.maps {
		if b.Cache.SurveyDue() { // the entries may be those of a member that has just joined
			n.updatePeers(b, n.kernel.Now())
		}
		if b.Cache.Due() {
			b.Maintain(false, n.kernel.Now())
		}
	}
}

// updatePeers tells an LRU map about the other members. waits: no member of an earlier release is to be asked now.
func (n *owner) updatePeers(b *binding, now int64) (others gossip.Capacities, waits bool) {
	others = n.cluster.Capacities(b.Name)
	peers := reconcile.Peers{Living: others.Living.Members + 1, Largest: others.Living.Largest, Awaited: others.Awaited.Largest}
	filled, _ := n.cluster.Filled(b.Name)
	peers.Filled = filled && !others.Living.Unknown
	// A member that cannot be asked may be of an earlier release, and have any of the elements. It holds
	// drops back as it holds tombstones back: until there are too many.
	unmet := n.disk != nil && len(n.disk.known) > others.Living.Members && now-n.openedAt < int64(gossip.RestartTime)
	entries, _ := b.Store.Len()
	capacity := b.Cache.Capacity()
	waits = (others.Awaited.Earlier || unmet) && entries < 2*capacity+tombstoneLimit(capacity)
	peers.Earlier = others.Living.Earlier || waits
	if others.Dead {
		b.missedAt = n.wall(now)
	}
	peers.Unheard = b.Store.Progress().Complete(n.config.Node) < b.missedAt
	b.Cache.SetPeers(peers)
	b.Cache.Owns = n.owners(b, others.Nodes)
	return others, waits
}

// owners returns reconcile.Cache.Owns. members are those that are living or expected back, sorted.
func (n *owner) owners(b *binding, members []string) func(member string) bool {
	m, _ := b.kernel.(*copies)
	switch {
	case m != nil && slices.ContainsFunc(m.into.maps, func(one mapwatch.Map) bool { return !one.Shape().Evicts() }):
		// A lookup leaves no trace in a hash map, and after a failover programs use the flows of the host that is gone.
		return func(string) bool { return true }
	case n.targets.NeedsEntries(&b.Parsed):
		return func(member string) bool {
			_, counts := slices.BinarySearch(members, member)
			return counts
		}
	}
	return nil
}

// maintainCache does each second what an LRU map needs.
func (n *owner) maintainCache(ctx context.Context, b *binding, now int64) {
	if !b.shape.Evicts() {
		return
	}
	others, waits := n.updatePeers(b, now)
	entries, tombstones := b.Store.Len()
	capacity := b.Cache.Capacity()
	b.Maintain(true, now)

	switch a := &b.asking; {
	case !others.Living.Earlier || waits || entries < 2*capacity-capacity/8:
		a.due = 0
	case a.due == 0:
		a.due = now + int64(others.Before)*int64(askStagger)
		fallthrough
	default:
		if !a.running && now >= a.due && (entries > a.left+capacity/8 || now-a.ended > int64(askAgain)) {
			n.dropUnheld(ctx, b)
		}
	}

	// Each step of the floor reads the whole store.
	p := b.Store.Progress()
	stable, _, _ := p.Stable(n.wall(now), n.config.ForgetAfter)
	if floor := min(stable, b.Cache.DroppedUpTo()); floor > p.Floor() && tombstones > capacity/16 {
		b.Store.RaiseFloor(floor, b.Busy)
		b.Stamps.Promise(n.promise)
	}
}

// dropUnheld begins to drop the old entries that no member of an earlier release has in its kernel map. It does not block.
func (n *owner) dropUnheld(ctx context.Context, b *binding) {
	surplus := b.Surplus()
	b.asking.running = true
	n.scans.Go(func() {
		unheld, err := n.cluster.Unheld(ctx, b.Name, surplus)
		if err != nil {
			n.log.Debug("old entries stay", "map", b.Name, "error", err)
		}
		for some := range slices.Chunk(unheld, mergeLimit) {
			_ = n.call(ctx, func() { // it fails if the Node stops
				now := n.kernel.Now()
				for _, e := range some {
					b.Drop(e, now)
				}
			})
		}
		_ = n.call(ctx, func() {
			b.asking = asking{ended: n.kernel.Now()}
			b.asking.left, _ = b.Store.Len()
		})
	})
}

// evictDropped makes room in those maps of into that cannot evict: it removes the agent's copies of dropped entries.
func (b *binding) evictDropped(dropped []crdt.Entry) {
	m, is := b.kernel.(*copies)
	if !is || len(dropped) == 0 {
		return
	}
	for i, one := range m.into.maps {
		if one.Shape().Evicts() {
			continue
		}
		var deletes []mapwatch.Op
		for _, e := range dropped {
			if m.hasCopy(one, e.Key, e.Value) { // else a program has changed the element
				deletes = append(deletes, mapwatch.Op{Key: e.Key, Delete: true})
			}
		}
		m.others[i].Apply(deletes)
	}
}
