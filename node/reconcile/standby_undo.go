package reconcile

import "github.com/mapgossip/mapgossip/crdt"

// A takeover on the outgoing host undoes a handover. If the address never moved, the connections that the host removed
// meanwhile have ended, and restoring them would create stale connections. If it did move, the removals may be a flush. They
// count as deletes only if all of this holds:
//
//   - Programs of this host have written or used an element during the handover. A map for which hidesUse is true needs no such
//     use.
//   - The incoming host has written and used none. If it is absent and cannot say so, this host's traffic has never paused.
//   - No map has lost more than half of its elements from one linkCount round to the next.
//
// HAZARD: the address moves and returns, the incoming host shows no use, and the outgoing host flushes less than that. The
// flushed connections then end, as they would without the agent. So do those that have timed out here, with hidesUse, or if
// the incoming host is absent and this host has had other traffic all along.

// Undo decides for all maps of a host whether the removals during an undone handover count as deletes. Run Prune and Review for
// each map, and then Delete.
type Undo struct {
	Incoming bool // the takeover is a step of a handover back, so the other host may still carry the traffic

	used         bool // programs of this host have written or used an element during the handover
	steady       bool // programs of this host have done so without a pause
	absent       bool // the incoming host is absent
	inconclusive bool // the address may have moved
}

// hidesUse reports whether packets change only timers, so that no use shows, and the map has no links. A restored element may
// then be half of a connection, which is worse than a lost one.
func (u *Uses) hidesUse() bool { return u.onlyTimers() && !u.options.Keeps }

// Review returns the Transfer that collects the evidence of one map.
func (u *Undo) Review(m *Map, _ Links) *Transfer {
	t, s := &Transfer{m: m}, &m.Standby
	if !s.Outgoing() || m.options.IdleTimeout == 0 {
		return t
	}
	u.used = u.used || m.Conns.Uses.Latest() > s.outgoingFrom
	u.steady, u.absent = u.steady || s.steady && m.Conns.Uses.Latest() > s.outgoingFrom, u.absent || m.Conns.Owners.Presence(s.successor) != Presence{}
	u.inconclusive = u.inconclusive || s.linkCount.showsFlush()
	t.passes = []pass{func(_ crdt.Slot, e crdt.Entry, _, _ int64) {
		u.inconclusive = u.inconclusive || e.Version.Member == s.successor && !s.hasReleased(e) && !isPreexisting(e.Version)
	}}
	return t
}

// Delete returns the Transfer that deletes the removed connections of one map, if their removals count. Otherwise the takeover
// restores them, so they pass back to this member: the other host's cleanup must not end what packets may use here again.
func (u *Undo) Delete(m *Map, _ Links) *Transfer {
	t := &Transfer{m: m}
	counts := (u.used || m.Conns.Uses.hidesUse()) && (u.steady || !u.absent) && !u.inconclusive && m.options.IdleTimeout > 0
	t.passes = []pass{func(slot crdt.Slot, e crdt.Entry, now, wall int64) {
		switch {
		case !t.wasOwn(slot, e):
		case counts && !m.keys.is(slot, flagEvicted|flagFailed):
			t.end(e, now, wall)
		case !u.Incoming && m.Standby.hasReleased(e):
			m.renew(slot, e, m.Stamps.ofTransfer(e, m.member, wall), now)
			m.Conns.ImpliedExpiry.strandIfDependent(slot, now) // The incoming host has stranded the entry, too.
		}
	}}
	return t
}
