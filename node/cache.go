package node

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/loop"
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

// cachePeers is what cacheFeature asks the cluster.
type cachePeers interface {
	Capacities(name string) gossip.Capacities
	Filled(name string) (bool, string)
	Unheld(ctx context.Context, name string, entries []crdt.Entry) ([]crdt.Entry, error)
}

// cacheFeature bounds the stores of LRU maps.
type cacheFeature struct {
	loop       *loop.Loop
	log        *slog.Logger
	self       string
	now        func() int64
	wall       func(boot int64) int64
	cluster    func() cachePeers
	unmet      func(living int, now int64) bool // members of the earlier run may be about to come back
	linked     func(*binding) bool              // an entry stands for more than its element
	raiseFloor func(b *binding, now int64)      // forgets the dropped entries that all members know of

	maps map[*binding]*cacheState
}

// cacheState is about one LRU map.
type cacheState struct {
	asking   asking
	missedAt int64 // wall: when a member that has this map was last dead
}

func (c *cacheFeature) subscribe(on *hooks) {
	c.maps = make(map[*binding]*cacheState)
	on.added.add(func(b *binding) { c.maps[b] = new(cacheState) })
	on.removed.add(func(b *binding) { delete(c.maps, b) })
	on.handled.add(c.react)
	on.saved.add(evictDropped)
	on.maintain.add(c.maintain)
}

// react lets an LRU map deal with the event of this iteration.
func (c *cacheFeature) react(b *binding) {
	if b.state.Cache.SurveyDue() { // the entries may be those of a member that has just joined
		c.updatePeers(b, c.now())
	}
	if b.state.Cache.Due() {
		b.state.Maintain(false, c.now())
	}
}

// updatePeers tells an LRU map about the other members. waits: no member of an earlier release is to be asked now.
func (c *cacheFeature) updatePeers(b *binding, now int64) (others gossip.Capacities, waits bool) {
	others = c.cluster().Capacities(b.Name)
	peers := reconcile.Peers{Living: others.Living.Members + 1, Largest: others.Living.Largest, Awaited: others.Awaited.Largest}
	filled, _ := c.cluster().Filled(b.Name)
	peers.Filled = filled && !others.Living.Unknown
	// A member that cannot be asked may be of an earlier release, and have any of the elements. It holds
	// drops back as it holds tombstones back: until there are too many.
	unmet := c.unmet(others.Living.Members, now)
	entries, _ := b.state.Store.Len()
	capacity := b.state.Cache.Capacity()
	waits = (others.Awaited.Earlier || unmet) && entries < 2*capacity+tombstoneLimit(capacity)
	peers.Earlier = others.Living.Earlier || waits
	if others.Dead {
		c.maps[b].missedAt = c.wall(now)
	}
	peers.Unheard = b.state.Store.Progress().Complete(c.self) < c.maps[b].missedAt
	b.state.Cache.SetPeers(peers)
	b.state.Cache.Owns = c.owners(b, others.Nodes)
	return others, waits
}

// owners returns reconcile.Cache.Owns. members are those that are living or expected back, sorted.
func (c *cacheFeature) owners(b *binding, members []string) func(member string) bool {
	m, _ := b.kernel.(*hostmap.Copies)
	switch {
	case m != nil && m.NeverEvictsInto():
		// A lookup leaves no trace in a hash map, and after a failover programs use the flows of the host that is gone.
		return func(string) bool { return true }
	case c.linked(b):
		return func(member string) bool {
			_, counts := slices.BinarySearch(members, member)
			return counts
		}
	}
	return nil
}

// maintain does each second what an LRU map needs.
func (c *cacheFeature) maintain(ctx context.Context, b *binding, now int64) {
	if !b.shape.Evicts() {
		return
	}
	others, waits := c.updatePeers(b, now)
	entries, tombstones := b.state.Store.Len()
	capacity := b.state.Cache.Capacity()
	b.state.Maintain(true, now)

	switch a := &c.maps[b].asking; {
	case !others.Living.Earlier || waits || entries < 2*capacity-capacity/8:
		a.due = 0
	case a.due == 0:
		a.due = now + int64(others.Before)*int64(askStagger)
		fallthrough
	default:
		if !a.running && now >= a.due && (entries > a.left+capacity/8 || now-a.ended > int64(askAgain)) {
			c.dropUnheld(ctx, b)
		}
	}

	if tombstones > capacity/16 { // each step of the floor reads the whole store
		c.raiseFloor(b, now)
	}
}

// dropUnheld begins to drop the old entries that no member of an earlier release has in its kernel map. It does not block.
func (c *cacheFeature) dropUnheld(ctx context.Context, b *binding) {
	surplus := b.state.Surplus()
	a := &c.maps[b].asking
	a.running = true
	c.loop.Go(func() {
		unheld, err := c.cluster().Unheld(ctx, b.Name, surplus)
		if err != nil {
			c.log.Debug("old entries stay", "map", b.Name, "error", err)
		}
		for some := range slices.Chunk(unheld, mergeLimit) {
			_ = c.loop.Call(ctx, func() { // it fails if the Node stops
				now := c.now()
				for _, e := range some {
					b.state.Drop(e, now)
				}
			})
		}
		_ = c.loop.Call(ctx, func() {
			*a = asking{ended: c.now()}
			a.left, _ = b.state.Store.Len()
		})
	})
}

// evictDropped deletes the agent's copies of dropped entries from maps that cannot evict.
func evictDropped(b *binding, r reconcile.Ready) {
	if m, is := b.kernel.(*hostmap.Copies); is && len(r.Dropped) > 0 {
		m.Evict(r.Dropped)
	}
}
