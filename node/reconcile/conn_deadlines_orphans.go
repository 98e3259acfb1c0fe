package reconcile

import (
	"bytes"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

// A collector deletes a connection together with its dependents. If the owner's LRU map has evicted a dependent, no delete
// follows, and the collectors of other hosts cannot find their copies without the parent. Without records, a delete from a full
// map counts as an eviction, too. So the owner makes the tombstone of an orphan that its kernel map lacks.
//
// An orphan has lost its connection: it has a link back to a deleted root, or its parent in the same map has one, as for
// replies. A port forward cannot refer to its connections, and so is no orphan. A sweep first shows that no other connection
// has the entry.
//
// HAZARD: the owner's agent stops between the collection and that sweep. The copies then stay until their maps evict them.

// merging marks the orphans that e leaves behind by replacing its key's entry. The store has not merged e yet.
func (d *Deadlines) merging(e crdt.Entry, now int64) {
	m := d.m
	if !m.options.Deadlines || !m.options.Keeps || d.Of != nil && !e.Deleted {
		return
	}
	cur, known := m.Store.Get(e.Key)
	if !known || cur.Deleted || e.Compare(cur) <= 0 || !e.Deleted && len(e.Value) != len(cur.Value) || m.Values.Same(contentOf(cur), contentOf(e)) {
		return
	}
	for to, key := range m.Conns.links.dependents(cur) {
		if d.Of == nil && to.Conns.Deadlines.Of != nil { // The root may be deleted later, and then no longer leads to the dependents of cur.
			d.orphanDependents(cur, now)
			return
		}
		if kept, known := to.Store.Get(key); d.Of != nil && known && !kept.Deleted && to.Conns.Deadlines.refers(kept, m, cur.Key) {
			to.Conns.Deadlines.orphan(key, now)
			to.Conns.Deadlines.orphanDependents(kept, now)
		}
	}
}

// refers reports whether a link leads from the entry e to a key of the map m.
func (d *Deadlines) refers(e crdt.Entry, m *Map, key []byte) bool {
	for to, kept := range d.m.Conns.links.dependents(e) {
		if to == m && bytes.Equal(kept, key) {
			return true
		}
	}
	return false
}

// orphanDependents marks those dependents of an entry as orphans that are in the entry's own map.
func (d *Deadlines) orphanDependents(e crdt.Entry, now int64) {
	for to, key := range d.m.Conns.links.dependents(e) {
		if to == d.m {
			d.orphan(key, now)
		}
	}
}

// orphan marks the entry of a key as an orphan, until the entry changes or turns out to have another parent.
func (d *Deadlines) orphan(key []byte, now int64) {
	if slot, known := d.m.Store.Find(key); known && d.Applies() && d.m.keys.last(orphanedAt, slot) == 0 {
		d.m.keys.advance(orphanedAt, slot, now)
		d.checkOrphan(slot)
	}
}

// checkOrphan requests a sweep if the entry in a slot is an orphan that this member must delete. A scan can show the eviction
// before or after the parent's delete.
func (d *Deadlines) checkOrphan(slot crdt.Slot) { d.wanted = d.wanted || d.isLostOrphan(slot) }

// isLostOrphan reports whether the entry in a slot is an orphan that this member owns and that the kernel has evicted.
func (d *Deadlines) isLostOrphan(slot crdt.Slot) bool {
	m := d.m
	if m.keys.last(orphanedAt, slot) == 0 || !m.Capacity.evicts() || m.restored != nil || m.Standby.now {
		return false
	}
	e, _ := m.Store.At(slot)
	return !e.Deleted && e.Version.Member == m.member && m.policy(Content{}, slot, true) == FateSpread &&
		m.keys.prior(slot) == absence && (m.keys.is(slot, flagEvicted) || d.isOmitted(slot))
}

// awaitsTombstone reports whether an entry became an orphan around the latest sweep, so that its owner will soon delete it. If
// the entry lasts longer, its owner still has the element.
func (d *Deadlines) awaitsTombstone(slot crdt.Slot) bool {
	at := d.m.keys.last(orphanedAt, slot)
	return at != 0 && time.Duration(d.swept-at) < d.m.options.Kept && d.m.keys.last(neededAt, slot) < d.swept
}

// endOrphans makes the tombstones of the lost orphans that the latest sweep has found in no connection. It deletes nothing from
// the kernel map, where a new connection may have the key by now. Any later write wins over such a tombstone.
func (d *Deadlines) endOrphans(now int64) {
	m, ended := d.m, 0
	for slot := range m.keys.all() {
		if !d.isLostOrphan(slot) {
			continue
		}
		e, _ := m.Store.At(slot)
		if m.keys.last(orphanedAt, slot) >= d.swept || m.Unsettled.find(e.Key) != nil || ended == dropLimit {
			d.lapse(slot)
			d.wanted = true
		} else if _, won, _ := m.mergeChange(crdt.Entry{Key: e.Key, Deleted: true, Version: byProxy(e.Version)}, now); won {
			ended++
			m.Counters.Expired++
			m.keys.synced(slot)
			m.changed(slot, "")
			m.out.Unrecorded = append(m.out.Unrecorded, slot)
		}
	}
}
