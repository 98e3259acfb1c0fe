package policy

import (
	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
)

// Once every LRU map has evicted a key, no program will ever delete its entry, and the store would
// grow without bound. So members drop the oldest entries from their stores, whoever wrote them. A
// drop is a tombstone with the time of the entry and a reserved member name: all members make
// the same one, and every later write wins over it.
//
// A drop is never written to a kernel map. An element that is still there is called retained. Its
// key is marked as waiting, so that no scan takes the element for a new one. The mark stays until
// the kernel evicts the element, a program changes it, or it turns out to be in use (lru_cache.go,
// package conn).

// DropLimit is how many entries one ranking pass drops at most, and how many it renews. That takes
// some 20 ms.
const DropLimit = 64 << 10

// Capacity returns max_entries of the largest map of any member. The store stays below twice as
// many entries.
func (c *Cache) Capacity() int { return max(c.capacity.limit, c.peers.Largest, c.peers.Awaited) }

// surplus returns a function that reports whether an entry is old enough to be dropped from the
// store. The member that wrote an entry drops it at a lower rank than the others do, so that not
// all members send the same drop. See also Cache.Owns.
func (l *LRU) surplus() func(crdt.Slot, crdt.Entry) bool {
	m := l.m
	c := &l.Cache
	capacity := l.Cache.Capacity()
	if !c.peers.Filled || m.Options.Updates == FateUndo {
		return func(crdt.Slot, crdt.Entry) bool { return false }
	}
	times := c.times
	if l.Counted != nil {
		times = c.sampleBy(nil, l.lastUse)
	}
	own, others := c.lineIn(times, capacity+capacity/2), c.lineIn(times, capacity+capacity*3/4)
	return func(slot crdt.Slot, e crdt.Entry) bool {
		if m.Keys.Base(slot) != engine.Absent {
			return false
		}
		if e.Version.Member == m.Member {
			return own.follows(l.lastUse(slot, e), e.Key)
		}
		return others.follows(l.lastUse(slot, e), e.Key) && !c.leftTo(e.Version.Member)
	}
}

// lastUse is the recency by which entries are dropped. A drop ends an element's sum, and counting
// gives the entry no new version. So an entry is as recent as the latest count of any host.
func (l *LRU) lastUse(slot crdt.Slot, e crdt.Entry) int64 {
	recency := l.Cache.recency(slot, e)
	if l.Counted == nil {
		return recency
	}
	if counted := l.Counted(e.Key).Time.Wall; counted != 0 {
		return max(recency, counted)
	}
	return recency
}

// leftTo reports whether only the given member may drop its entries, see Cache.Owns.
func (c *Cache) leftTo(member string) bool { return c.Owns != nil && c.Owns(member) }

// Drop replaces an entry of the store by its drop.
func (l *LRU) Drop(e crdt.Entry, now int64) {
	m := l.m
	slot, won, _ := l.mergeDrop(e.Drop(), "", now)
	if won {
		m.Out.Announce(slot)
	}
}

// retain is called instead of writing a drop to the kernel map. If the element is still there,
// retain marks its key, so that no scan takes the element for a new one.
func (l *LRU) retain(slot crdt.Slot) {
	keys := &l.m.Keys
	kernel := keys.Base(slot)
	keys.Synced(slot)
	if kernel != engine.Absent {
		keys.Wait(slot, kernel)
		keys.SetReason(slot, Retained)
	}
}

// UndoDrop publishes an element again after its entry was dropped from the store. It schedules a
// lookup of the key, which then treats the element as a local change.
func (l *LRU) UndoDrop(slot crdt.Slot, key []byte, now int64) {
	m := l.m
	m.Keys.Synced(slot)
	m.Keys.ClearApplied(slot, now)
	m.Unsettled.Add(key, now)
}

// noteDrop advances the time up to which entries may have been dropped (Horizon), because the store
// has merged the drop e.
func (c *Cache) noteDrop(e crdt.Entry) {
	c.horizon = max(c.horizon, e.Version.Time.Wall, 1)
	c.dropped = max(c.dropped, e.Version.Time.MadeAt())
	c.store.Progress().NoteDrop(max(e.Version.Time.Wall, 1))
}

// DroppedUpTo returns the wall time of the newest entry that was dropped, or 0 if none was.
// Tombstones up to that time may be collected regardless of their age. Otherwise dropping entries
// would free no memory, because tombstones would replace them.
func (c *Cache) DroppedUpTo() int64 { return c.dropped }

// Crowded reports whether the tombstones of dropped entries, which are not collected yet, keep the
// store above twice its Capacity.
func (c *Cache) Crowded() bool {
	entries, tombstones := c.store.Len()
	return c.dropped > c.store.Progress().Floor() && entries+tombstones > 2*c.Capacity()
}

// Horizon returns the wall time up to which members may have dropped entries, or 0 if the map has
// never overflowed. A member that joined later learns the horizon from the others.
func (c *Cache) Horizon() int64 { return max(c.horizon, c.store.Progress().DroppedUpTo()) }

// ResumeHorizon restores the Horizon of the agent's earlier run.
func (c *Cache) ResumeHorizon(wall int64) { c.horizon = max(c.horizon, wall) }

// MayHaveDropped reports whether an entry whose key the store has forgotten may have been dropped,
// not deleted.
func (c *Cache) MayHaveDropped(e crdt.Entry) bool {
	horizon := c.Horizon()
	return horizon > 0 && e.Version.Time.Wall <= horizon
}
