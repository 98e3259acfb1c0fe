package conn

import (
	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
)

// A takeover on the outgoing host undoes a handover. If the pair's shared IP address never moved, the
// connections that the host removed meanwhile have ended, and must not be restored. If it did move, the
// removals may be a flush of live connections. They count as deletes only if all of this holds:
//
//   - Programs of this host have written or used an element during the handover. This is not
//     required in a map without links in which packets change only timers, because no use shows
//     there (hidesUse).
//   - The incoming host has written and used none. If it is absent and cannot say so, this host's
//     traffic has never paused.
//   - No map has lost more than half of its elements between two counts of them (linkCount).
//
// HAZARD: the address moves and returns, the incoming host shows no use, and the outgoing host
// flushes at most half of a map. The flushed connections are then deleted, as they would be without
// the agent. So are the connections that have timed out here in a map that shows no use, or while
// the incoming host is absent and this host has had other traffic all along.

// Undo holds the state for calling off a handover, after which the outgoing host is active again.
// It decides for all maps at once whether the elements that the host removed during the handover
// count as deleted. Run Prune and Review for each map, and then Delete.
type Undo struct {
	Incoming bool // the other host is handing the traffic back to this one, and may still carry it

	used         bool // programs of this host have written or used an element during the handover
	steady       bool // this host's traffic has never paused during the handover
	absent       bool // the incoming host is absent
	inconclusive bool // the traffic may have been on the other host, so the removals may be a flush
}

// hidesUse reports whether scans cannot detect a use because packets change only timers, and the
// map also has no link to the other elements of a connection. Restoring an element of such a map
// may restore half of a connection, which is worse than losing the connection.
func (u *Uses) hidesUse() bool { return u.onlyTimers() && !u.options.Keeps }

// Review returns the Transfer that collects one map's signs of whether the traffic moved to the
// other host during the handover.
func (u *Undo) Review(cs *Conns, _ Links) *Transfer {
	m := cs.m
	t := &Transfer{cs: cs, m: m}
	s := &m.Standby
	if !s.Outgoing() || m.Options.IdleTimeout == 0 {
		return t
	}
	usedSinceHandover := cs.Uses.Latest() > cs.handover.outgoingFrom
	u.used = u.used || usedSinceHandover
	u.steady = u.steady || (cs.handover.steady && usedSinceHandover)
	u.absent = u.absent || m.Members.Presence(s.Successor()) != policy.Presence{}
	u.inconclusive = u.inconclusive || cs.handover.linkCount.showsFlush()
	t.passes = []pass{func(_ crdt.Slot, e crdt.Entry, _, _ int64) {
		if !u.inconclusive && e.Version.Member == s.Successor() {
			usedBySuccessor := !s.HasReleased(e) && !e.Version.Time.IsPreexisting()
			u.inconclusive = usedBySuccessor
		}
	}}
	return t
}

// Delete returns the Transfer for the connections that this host removed from one map during the
// handover. If Review has found that the traffic stayed on this host, the Transfer deletes these
// connections. Otherwise the takeover restores them, and the Transfer makes this member their owner
// again: the other host's cleanup must not delete what packets may use here.
func (u *Undo) Delete(cs *Conns, _ Links) *Transfer {
	m := cs.m
	t := &Transfer{cs: cs, m: m}
	mayHaveTraffic := u.used || cs.Uses.hidesUse()
	stayedHere := (u.steady || !u.absent) && !u.inconclusive
	counts := mayHaveTraffic && stayedHere && m.Options.IdleTimeout > 0
	t.passes = []pass{func(slot crdt.Slot, e crdt.Entry, now, wall int64) {
		switch {
		case !t.wasOwn(slot, e):
		case counts && !m.Keys.Is(slot, engine.Evicted) && !m.Keys.Is(slot, engine.Refused):
			t.end(e, now, wall)
		case !u.Incoming && m.Standby.HasReleased(e):
			m.Renew(slot, e, cs.versionOfTransfer(e, m.Member, wall), now)
			// As on the incoming host, a restored dependent stays only while a parent refers to it.
			cs.ImpliedExpiry.strandIfDependent(slot, now)
		}
	}}
	return t
}
