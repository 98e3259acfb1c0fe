package reconcile

import (
	"bytes"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// An LRU map evicts keys to make space for others. That does not make the entry invalid: the host that
// inserted it may still need it. So the entry stays in the store and on the other members. This member
// does not write it again until the key has a newer entry, because that would evict another key.
// lru_cache.go has the exception, and lru_drop.go says how such entries leave the store.
//
// This file is the interface between the plain path (see the package documentation) and LRU maps.
// That path uses LRU only through the methods here, and asks Capacity whether the map evicts at
// all. In another kind of map, a method here matters only if its comment says so, or with the
// options of an LRU map.

// LRU decides which entries an LRU map should hold, and which old entries the store drops.
type LRU struct {
	Cache Cache // ranks the entries
	// Evicted gets the eviction of each entry's element. It may be nil or be called twice for one
	// eviction, and must not retain the memory of its argument.
	Evicted func(Eviction)
	// Counted returns the latest version among an element's counts. It is nil in a map without sums.
	Counted func(key []byte) crdt.Version

	m *Map
}

// attach makes l the LRU of m, and initializes its Cache.
func (l *LRU) attach(m *Map) {
	l.m = m
	l.Cache = Cache{options: &m.options, store: m.Store, keys: &m.keys, capacity: &m.Capacity}
}

// changed notes that the entry in a slot is new. Call it only for an LRU map.
func (l *LRU) changed(slot crdt.Slot) {
	m := l.m
	e, _ := m.Store.At(slot)
	if e.Deleted {
		m.Capacity.had(m.Capacity.elements() + 1)
	}
	l.Cache.changed(slot, e, e.Version.Member == m.member)
}

// wrote notes that a program or the agent has written an element, which moves it to the front of
// the kernel's order.
func (l *LRU) wrote(slot crdt.Slot, c Content) { l.Cache.wrote(slot, c) }

// left notes that an element has vanished, probably by eviction, while this host hands its traffic
// over to another one.
func (l *LRU) left(slot crdt.Slot) { l.Cache.left(slot) }

// pushedOut reports whether a missing element was probably evicted by the latest takeover, which
// wrote more entries than the map holds.
func (l *LRU) pushedOut(slot crdt.Slot) bool { return l.Cache.pushedOut(slot) }

// wantsRewrite reports whether another member's entry is written again although the kernel map has
// it. The write saves the element from eviction, see lru_rewrite.go.
func (l *LRU) wantsRewrite(u *unsettledKey, owner string, kernel, entry Content) bool {
	m := l.m
	due := u.rewrite && owner != m.member && !m.Standby.now
	return due && m.Values.holds(kernel, entry)
}

// skipsWrite reports whether the entry in a slot is a drop: a tombstone that only frees space in
// the store. A drop is never written, so its element stays in the kernel map. Call skipsWrite only
// for an LRU map.
func (l *LRU) skipsWrite(slot crdt.Slot) bool {
	b := &l.m.Backlog
	if e, _ := b.store.At(slot); !e.IsDrop() {
		return false
	}
	b.retain(slot)
	b.keys.saved.restate(slot)
	return true
}

// restored updates the Cache for e, an entry that the agent's earlier run has saved. If e is a drop
// (see Dropped), it does so in maps of every type.
func (l *LRU) restored(slot crdt.Slot, e *crdt.Entry) {
	m := l.m
	if e.IsDrop() {
		l.Cache.noteDrop(*e)
	} else if !e.Deleted && m.Capacity.lru {
		l.Cache.noteValue(slot, *e, e.Version.Member == m.member)
	}
}

// imported notes that the first scan is over, so that the entries must be ranked.
func (l *LRU) imported() { l.Cache.stale = true }

// recorded passes on an eviction, even if the record's order to other events is unclear.
func (l *LRU) recorded(c *mapwatch.Change, slot crdt.Slot, wall int64) {
	if c.Kind != mapwatch.Evicted || l.Evicted == nil {
		return
	}
	eviction := Eviction{Key: c.Key, At: c.Captured, Wall: wall}
	if e, _ := l.m.Store.At(slot); !e.Deleted { // An element has shares only while it has an entry.
		eviction.Value = c.LastValue
	}
	l.Evicted(eviction)
}

// evict notes that the kernel evicted a key's entry.
func (l *LRU) evict(slot crdt.Slot) {
	m := l.m
	m.Capacity.had(m.Capacity.elements())
	m.Backlog.evict(slot)
	l.Cache.evicted(slot)
	m.Conns.evicted(slot)
	if l.Evicted != nil {
		e, _ := m.Store.At(slot)
		l.Evicted(Eviction{Key: e.Key})
	}
}

// mergeDrop is Map.Receive for a drop, a tombstone that only frees space in the store. The key's
// element stays in the kernel map.
func (l *LRU) mergeDrop(e crdt.Entry, from string, now int64) (slot crdt.Slot, won bool, err error) {
	m := l.m
	kernel := absence
	var value []byte
	if slot, known := m.Store.Find(e.Key); known && !m.unbound {
		cur, _ := m.Store.At(slot)
		kernel = m.keys.prior(slot)
		if kernel == 0 {
			kernel = m.Values.fingerprint(contentOf(cur))
		}
		if m.options.Apart && !cur.Deleted {
			value = bytes.Clone(cur.Value)
		}
	}
	slot, won, err = m.mergeChange(e, now)
	if !won {
		return slot, false, err
	}
	if value != nil {
		m.out.Dropped = append(m.out.Dropped, crdt.Entry{Key: bytes.Clone(e.Key), Value: value})
	}
	m.changed(slot, from)
	m.keys.wait(slot, kernel)
	m.Backlog.retain(slot)
	return slot, true, nil
}

// readmits reports whether an entry with an unknown key may have been dropped from the store
// earlier, to free space. Such an entry goes to the store but not to the kernel map: a returning
// member brings many of them, which would push the elements in use out of a full kernel map. This
// applies to a map of any type from which a member has dropped entries.
func (l *LRU) readmits(e crdt.Entry) bool {
	m := l.m
	c := &l.Cache
	t := e.Version.Time
	if e.Deleted || !c.mayHaveDropped(e) || t.Wall > m.Store.Progress().Floor() {
		return false
	}
	entries, _ := m.Store.Len()
	full := entries >= m.Capacity.limit
	if !full || m.Standby.now {
		return false
	}
	idle := !t.IsFound() && !t.IsInUse()
	return idle && !c.leftTo(e.Version.Member)
}

// readmit takes an entry that may have been dropped earlier back into the store. It marks the entry
// as evicted, so that it is not written to the kernel map.
func (l *LRU) readmit(e crdt.Entry, from string) (slot crdt.Slot, won bool, err error) {
	m := l.m
	slot, won, err = m.Store.Merge(e)
	if won {
		m.changed(slot, from)
		m.Backlog.evict(slot)
		m.keys.position(slot).state = staysOut
	}
	return slot, won, err
}

// reinsertCopy schedules another write of the entry in a slot, if the entry is another member's and
// the kernel has evicted its element.
func (l *LRU) reinsertCopy(slot crdt.Slot, now int64) {
	m := l.m
	e, _ := m.Store.At(slot)
	liveRemote := !e.Deleted && e.Version.Member != m.member
	if !liveRemote || m.keys.is(slot, flagLapsed) {
		return
	}
	wasEvicted := m.keys.unset(slot, flagEvicted)
	if wasEvicted {
		m.Unsettled.add(e.Key, now)
		m.Backlog.postpone(slot)
	}
}
