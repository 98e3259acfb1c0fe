package conn

import (
	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
)

// A handover is the planned move of the traffic from one host of a pair (outgoing) to the other
// (incoming). It lasts from the operator's handover command until the pair's shared IP address has
// moved. No agent sees that moment, so either host may have the packets, and ownership decides
// instead of the roles:
//
//   - The outgoing host first becomes the owner of all that its kernel map holds (Claim). It then goes
//     on standby, but publishes the changes and uses of its own entries as an active host does.
//   - The incoming host is active, but its deletes are replicated only for the elements that it has
//     used (FateOwn).
//   - A removal on the outgoing host is no delete, because a NAT may remove all connections when
//     the address leaves. The entry passes to the incoming host instead (Release), whose cleanup
//     then deletes it. So each connection is deleted eventually, even if no command ever ends the
//     handover. The exception is a connection whose port is reused, see handover_reuse.go.

// transferSlots is how many slots one Transfer.Step reads.
const transferSlots = 16 << 10

// handover is what the outgoing host has observed.
type handover struct {
	linkCount    linkCount
	outgoingFrom int64 // This host last began to hand over at this boot time, or 0.
	steady       bool  // Since then, this host's traffic has never paused for the time of an observation.
}

// SetHandover is that of policy.Standby. Call it after a change of the role, and then set the options again.
func (cs *Conns) SetHandover(successor string, incoming bool) {
	if successor == "" {
		cs.handover.linkCount = linkCount{}
	}
	cs.m.Standby.SetHandover(successor, incoming)
}

// isTransferred reports whether a connection got the version v because a handover changed its
// owner, and not from a program. It is false in a map of dependents, where the use of a parent
// makes versions that look the same.
func (cs *Conns) isTransferred(v crdt.Version) bool {
	m := cs.m
	parentsOfPair := m.Options.Pair && m.Options.IdleTimeout > 0 && m.Options.Kept == 0
	madeByAgent := parentsOfPair && v.Time.IsRenewal()
	return madeByAgent && !v.Time.IsPreexisting() && !v.Time.IsRecalled()
}

// Transfer is a walk over all entries of a map that gives them another owner, or deletes them. The
// caller runs it by calling Step. Other events may come between two calls.
type Transfer struct {
	cs     *Conns
	m      *policy.Map
	passes []pass // the passes that are not done yet
	next   crdt.Slot
}

// A pass is one walk of a Transfer over the store. It is called with each live entry.
type pass func(slot crdt.Slot, e crdt.Entry, now, wall int64)

// Claim returns the Transfer that makes this member the owner of every entry that its kernel map holds.
func Claim(cs *Conns, links Links) *Transfer {
	m := cs.m
	count, _ := cs.handover.linkCount.begin(cs, links)
	claim := func(slot crdt.Slot, e crdt.Entry, now, wall int64) {
		cs.handover.outgoingFrom = now
		cs.handover.steady = true
		if !m.Keys.Waits(slot) && !cs.Owners.owns(e) {
			m.Renew(slot, e, cs.versionOfTransfer(e, m.Member, wall), now)
		}
	}
	return &Transfer{cs: cs, m: m, passes: []pass{count, claim}}
}

// Release returns the Transfer that makes the incoming host the owner of the entries whose elements
// were removed on the outgoing host. The Transfer first does the work of Prune.
func Release(cs *Conns, links Links) *Transfer {
	m := cs.m
	t := Prune(cs, links)
	t.passes = append(t.passes, func(slot crdt.Slot, e crdt.Entry, now, wall int64) {
		if e.Version.Member == m.Member && t.isRemoved(slot, e) {
			m.Renew(slot, e, cs.versionOfTransfer(e, m.Standby.Successor(), wall), now)
		}
	})
	return t
}

// isRemoved reports whether this host is handing its traffic over, and its kernel map is known to
// lack the element of e.
func (t *Transfer) isRemoved(slot crdt.Slot, e crdt.Entry) bool {
	return t.m.Standby.Outgoing() && t.m.Keys.Base(slot) == engine.Absent && t.m.Unsettled.Find(e.Key) == nil
}

// wasOwn reports whether this host is handing its traffic over, and the element of e is its own and
// is missing from its kernel map. An element that Release has passed to the incoming host still
// counts as this host's own.
func (t *Transfer) wasOwn(slot crdt.Slot, e crdt.Entry) bool {
	return (e.Version.Member == t.m.Member || t.m.Standby.HasReleased(e)) && t.isRemoved(slot, e)
}

// end deletes an entry whose element the outgoing host has removed. A use that this member has not
// received yet wins over the tombstone.
func (t *Transfer) end(e crdt.Entry, now, wall int64) {
	t.cs.expire(crdt.Entry{Key: e.Key, Version: t.cs.versionOfTransfer(e, t.m.Member, wall)}, now)
}

// versionOfTransfer returns the version that gives e to the member owner in a handover. It only just wins
// over e, so that any write that is still on its way wins over it. A pre-existing entry gets the
// present time instead.
func (cs *Conns) versionOfTransfer(e crdt.Entry, owner string, wall int64) crdt.Version {
	if e.Version.Time.IsPreexisting() {
		return crdt.Version{Time: cs.m.Stamps.Version(wall, e.Version.Time).Time, Member: owner}
	}
	return crdt.Version{Time: e.Version.Time.Renewal(), Member: owner}
}

// Step does the next part of the Transfer, and returns true when all is done. now and wall are the
// present as boot time and as wall time.
func (t *Transfer) Step(now, wall int64) (done bool) {
	m := t.m
	mayPublish := m.Options.Updates == policy.FateSpread && !m.Closed && m.Phase == policy.Running
	if len(t.passes) == 0 || !mayPublish {
		return true
	}
	for end := min(t.next+transferSlots, m.Store.Slots()); t.next < end; t.next++ {
		if e, known := m.Store.At(t.next); known && !e.Deleted {
			t.passes[0](t.next, e, now, wall)
		}
	}
	if t.next >= m.Store.Slots() {
		t.passes = t.passes[1:]
		t.next = 0
	}
	return len(t.passes) == 0
}
