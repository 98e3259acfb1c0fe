package reconcile

import "github.com/mapgossip/mapgossip/crdt"

// A takeover on the outgoing host undoes a handover. If the address never moved, the connections that the host removed meanwhile
// have ended, and to restore them would make leftovers. If it did move, the removals may be a flush. They count as deletes only
// if all of this holds:
//
//   - Programs of this host have written or used an element during the handover.
//   - The incoming host has written and used none.
//   - Each map that lacks a connection still has an element from before the handover.
//
// HAZARD: the address moves and returns, the incoming host shows no use, and the outgoing host flushes only a part of each map. The
// flushed connections then end, as they would without the agent.

// Undo decides that for all maps of a host. Run Review for each map, and then Delete.
type Undo struct {
	used    bool // by this host
	moved   bool // the incoming host has used an element
	flushed int  // maps that lack a connection, and have no element from before
}

// Review returns the Transfer that collects the evidence of one map.
func (u *Undo) Review(m *Map, _ Referents) *Transfer {
	t, s := &Transfer{m: m}, &m.Standby
	if !s.Outgoing() {
		return t
	}
	u.used = u.used || m.Uses.Latest() > s.outgoingFrom
	removed, survived := false, false
	t.passes = []pass{func(slot crdt.Slot, e crdt.Entry, _, _ int64) {
		wasFlushed := removed && !survived
		u.moved = u.moved || e.Version.Member == s.successor && !s.hasReleased(e) && !isFound(e.Version)
		removed = removed || t.hasEnded(slot, e)
		survived = survived || m.keys.last(claimedAt, slot) != 0 && m.keys.prior(slot) != absence
		u.flushed += compareBools(removed && !survived, wasFlushed)
	}}
	return t
}

// Delete returns the Transfer that deletes the removed connections of one map, if their removals count.
func (u *Undo) Delete(m *Map, _ Referents) *Transfer {
	t := &Transfer{m: m}
	if u.used && !u.moved && u.flushed == 0 {
		t.passes = []pass{func(slot crdt.Slot, e crdt.Entry, now, wall int64) {
			if t.hasEnded(slot, e) {
				t.end(e, now, wall)
			}
		}}
	}
	return t
}

// hasEnded reports whether an entry is a connection that a program of the outgoing host has removed.
func (t *Transfer) hasEnded(slot crdt.Slot, e crdt.Entry) bool {
	return t.m.options.IdleTimeout > 0 && t.wasOwn(slot, e) && !t.m.keys.is(slot, flagEvicted|flagFailed)
}
