package conn

import (
	"bytes"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
)

// A program's garbage collector deletes a connection together with its dependents. If the owner's
// LRU map has already evicted a dependent, there is nothing to delete, and no tombstone results.
// The other hosts keep their copies of the dependent, which their collectors cannot find without
// the parent. The same happens if the agent only scans the map, and mistakes a delete from a full
// map for an eviction. So the owner's agent makes the tombstone of such an orphan if its own kernel
// map lacks the element.
//
// An orphan is a dependent whose connection's root, the entry with the deadline, is deleted. Only
// two kinds of dependents qualify: one with a link back to that root, and one whose parent in the
// same map has such a link (for example, a NAT's entry for replies). A static port forward has no
// link to the connections that use it, and so is never an orphan. Before an orphan is deleted, a
// sweep over all connections must show that no other connection refers to it.
//
// HAZARD: the owner's agent stops between the collection and that sweep. The copies then stay until
// their maps evict them.

// findOrphans is called when e has replaced cur. If e deletes or replaces part of a connection, it marks
// the dependents that lose their connection as orphans.
func (d *Deadlines) findOrphans(cur, e crdt.Entry, now int64) {
	m := d.m
	updatesRoot := d.m.Values.Deadline != nil && !e.Deleted
	if !m.Options.Keeps || updatesRoot {
		return
	}
	if cur.Deleted || m.Values.Same(engine.ContentOf(cur), engine.ContentOf(e)) {
		return
	}
	for to, key := range d.cs.links.dependents(cur) {
		if d.m.Values.Deadline == nil && to.m.Values.Deadline != nil {
			// cur has no deadline itself, but links to the map of its root, which has deadlines.
			// Once cur is replaced, no link leads from the root to the dependents of cur. A later
			// delete of the root would miss them, so they are marked as orphans now.
			d.orphanDependents(cur, now)
			return
		}
		kept, known := to.m.Store.Get(key)
		live := known && !kept.Deleted
		if d.m.Values.Deadline != nil && live && to.Deadlines.refers(kept, d.cs, cur.Key) {
			to.Deadlines.orphan(key, now)
			to.Deadlines.orphanDependents(kept, now)
		}
	}
}

// refers reports whether a link leads from the entry e to a key of the target map.
func (d *Deadlines) refers(e crdt.Entry, target *Conns, key []byte) bool {
	for to, kept := range d.cs.links.dependents(e) {
		if to == target && bytes.Equal(kept, key) {
			return true
		}
	}
	return false
}

// orphanDependents marks the dependents of e that are in e's own map as orphans, that is, as having
// lost their connection.
func (d *Deadlines) orphanDependents(e crdt.Entry, now int64) {
	for to, key := range d.cs.links.dependents(e) {
		if to == d.cs {
			d.orphan(key, now)
		}
	}
}

// orphan marks the entry of a key as an orphan, until the entry changes or turns out to have
// another parent.
func (d *Deadlines) orphan(key []byte, now int64) {
	if slot, known := d.m.Store.Find(key); known && d.Applies() && d.cs.keys.last(orphanedAt, slot) == 0 {
		d.cs.keys.advance(orphanedAt, slot, now)
		d.checkOrphan(slot)
	}
}

// checkOrphan requests a sweep if the entry in a slot is an evicted orphan of this member, which
// the sweep may then delete. It is called both for the eviction and for the parent's delete,
// because the agent can see those in either order.
func (d *Deadlines) checkOrphan(slot crdt.Slot) { d.wanted = d.wanted || d.isLostOrphan(slot) }

// isLostOrphan reports whether the entry in a slot is an orphan that this member owns and that the
// kernel has evicted.
func (d *Deadlines) isLostOrphan(slot crdt.Slot) bool {
	m := d.m
	orphaned := d.cs.keys.last(orphanedAt, slot) != 0
	active := m.Phase == policy.Running && !m.Standby.On()
	if !orphaned || !m.Capacity.Evicts() || !active {
		return false
	}
	e, _ := m.Store.At(slot)
	own := !e.Deleted && e.Version.Member == m.Member
	mayDelete := own && m.FateOf(engine.Content{}, slot, true) == policy.FateSpread
	if !mayDelete || m.Keys.Base(slot) != engine.Absent {
		return false
	}
	return m.Keys.Is(slot, engine.Evicted) || d.isOmitted(slot)
}

// awaitsTombstone reports whether an entry became an orphan so recently that a tombstone from its owner
// can still be expected. The wait ends with the first sweep that begins at least Options.Kept after the
// entry became an orphan. If no tombstone has come by then, the owner still has the element.
func (d *Deadlines) awaitsTombstone(slot crdt.Slot) bool {
	at := d.cs.keys.last(orphanedAt, slot)
	return at != 0 && time.Duration(d.swept-at) < d.m.Options.Kept && d.cs.keys.last(neededAt, slot) < d.swept
}

// endOrphans deletes the entries of this member's evicted orphans (dependents whose connection was
// deleted) if the latest sweep has found them in no other connection. It deletes nothing from the
// kernel map, where a new connection may have the key by now. Each tombstone is only just newer
// than its entry, so any later write wins over it.
func (d *Deadlines) endOrphans(now int64) {
	m := d.m
	ended := 0
	for slot := range m.Keys.All() {
		if !d.isLostOrphan(slot) {
			continue
		}
		e, _ := m.Store.At(slot)
		if d.cs.keys.last(orphanedAt, slot) >= d.swept || m.Unsettled.Find(e.Key) != nil || ended == policy.DropLimit {
			d.lapse(slot)
			d.wanted = true
			continue
		}
		_, won, _ := m.Merge(crdt.Entry{Key: e.Key, Deleted: true, Version: e.Version.ByProxy()}, "", now)
		if won {
			ended++
			m.Counters.Expired++
			m.Keys.Synced(slot)
			m.Out.Announce(slot)
		}
	}
}
