package reconcile

import "github.com/mapgossip/mapgossip/crdt"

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
//     handover. The exception is a connection whose port is reused, see standby_reuse.go.

// transferSlots is how many slots one Transfer.Step reads.
const transferSlots = 16 << 10

// SetHandover sets this host's part in a handover: it is on standby and hands over to the member
// successor, or it is active and incoming. With "" and false there is no handover. Call it after
// Map.StandBy and Map.TakeOver, and then Map.SetOptions.
func (s *Standby) SetHandover(successor string, incoming bool) {
	if successor == "" {
		s.linkCount = linkCount{}
	}
	s.successor = successor
	s.incoming = incoming
	if successor != "" {
		// Treat this member's entries as if they were all written on standby, because changes of
		// such entries are still replicated.
		s.from = crdt.Timestamp{}
	}
}

// Outgoing reports whether this host is handing its traffic over to another one: it is on standby,
// but may still get packets.
func (s *Standby) Outgoing() bool { return s.successor != "" }

// Idle reports whether another host carries the traffic.
func (s *Standby) Idle() bool { return s.now && !s.Outgoing() }

// alone reports whether no other host of a pair carries traffic.
func (s *Standby) alone() bool { return !s.now && !s.incoming }

// adjust returns the options that are in force, given the configured ones. During a handover either
// host may have the packets, so each replicates only the deletes of the entries that it owns
// (FateOwn), not all deletes (FateSpread).
func (s *Standby) adjust(o Options) Options {
	if o.Deletes == FateSpread && (s.incoming || s.Outgoing()) {
		o.Deletes = FateOwn
	}
	return o
}

// deletes returns the policy for this host's deletes, given the configured one. On standby, only
// the deletes of this host's own entries are replicated. That matters if a handover to this host
// was undone, and the records of its deletes arrive late.
func (s *Standby) deletes(configured Fate) Fate {
	if configured == FateSpread && s.now {
		return FateOwn
	}
	return configured
}

// IsRelease reports whether e changed only because the outgoing host of a handover passed it to the
// incoming host (Release), and not because a packet used it. from is the member that sent e, or ""
// if this member made the change.
func (s *Standby) IsRelease(e crdt.Entry, from string) bool {
	if from == "" {
		return s.Outgoing() && e.Version.Member == s.successor
	}
	return s.incoming && e.Version.Member == s.member
}

// hasReleased reports whether this host has passed e to the incoming host of a handover (Release),
// in this run or an earlier one.
func (s *Standby) hasReleased(e crdt.Entry) bool {
	return e.Version.Member == s.successor && e.Version.Time.IsRenewal() && !e.Version.Time.IsPreexisting()
}

// isTransferred reports whether a connection got the version v because a handover changed its
// owner, and not from a program. It is false in a map of dependents, where the use of a parent
// makes versions that look the same.
func (m *Map) isTransferred(v crdt.Version) bool {
	parentsOfPair := m.options.Pair && m.options.IdleTimeout > 0 && m.options.Kept == 0
	madeByAgent := parentsOfPair && v.Time.IsRenewal()
	return madeByAgent && !v.Time.IsPreexisting() && !v.Time.IsRecalled()
}

// Transfer is a walk over all entries of a map that gives them another owner, or deletes them. The
// caller runs it by calling Step. Other events may come between two calls.
type Transfer struct {
	m      *Map
	passes []pass // the passes that are not done yet
	next   crdt.Slot
}

// A pass is one walk of a Transfer over the store. It is called with each live entry.
type pass func(slot crdt.Slot, e crdt.Entry, now, wall int64)

// Claim returns the Transfer that makes this member the owner of every entry that its kernel map holds.
func Claim(m *Map, links Links) *Transfer {
	count, _ := m.Standby.linkCount.begin(m, links)
	claim := func(slot crdt.Slot, e crdt.Entry, now, wall int64) {
		m.Standby.outgoingFrom = now
		m.Standby.steady = true
		if !m.keys.waits(slot) && !m.Conns.Owners.owns(e) {
			m.renew(slot, e, m.Stamps.ofTransfer(e, m.member, wall), now)
		}
	}
	return &Transfer{m: m, passes: []pass{count, claim}}
}

// Release returns the Transfer that makes the incoming host the owner of the entries whose elements
// were removed on the outgoing host. The Transfer first does the work of Prune.
func Release(m *Map, links Links) *Transfer {
	t := Prune(m, links)
	t.passes = append(t.passes, func(slot crdt.Slot, e crdt.Entry, now, wall int64) {
		if e.Version.Member == m.member && t.isRemoved(slot, e) {
			m.renew(slot, e, m.Stamps.ofTransfer(e, m.Standby.successor, wall), now)
		}
	})
	return t
}

// isRemoved reports whether this host is handing its traffic over, and its kernel map is known to
// lack the element of e.
func (t *Transfer) isRemoved(slot crdt.Slot, e crdt.Entry) bool {
	return t.m.Standby.Outgoing() && t.m.keys.prior(slot) == absence && t.m.Unsettled.find(e.Key) == nil
}

// wasOwn reports whether this host is handing its traffic over, and the element of e is its own and
// is missing from its kernel map. An element that Release has passed to the incoming host still
// counts as this host's own.
func (t *Transfer) wasOwn(slot crdt.Slot, e crdt.Entry) bool {
	return (e.Version.Member == t.m.member || t.m.Standby.hasReleased(e)) && t.isRemoved(slot, e)
}

// end deletes an entry whose element the outgoing host has removed. A use that this member has not
// received yet wins over the tombstone.
func (t *Transfer) end(e crdt.Entry, now, wall int64) {
	t.m.Conns.expire(crdt.Entry{Key: e.Key, Version: t.m.Stamps.ofTransfer(e, t.m.member, wall)}, now)
}

// ofTransfer returns the version that gives e to the member owner in a handover. It only just wins
// over e, so that any write that is still on its way wins over it. A pre-existing entry gets the
// present time instead.
func (s *Stamps) ofTransfer(e crdt.Entry, owner string, wall int64) crdt.Version {
	if e.Version.Time.IsPreexisting() {
		return crdt.Version{Time: s.Stamp(wall, e.Version.Time), Member: owner}
	}
	return crdt.Version{Time: e.Version.Time.Renewal(), Member: owner}
}

// Step does the next part of the Transfer, and returns true when all is done. now and wall are the
// present as boot time and as wall time.
func (t *Transfer) Step(now, wall int64) (done bool) {
	m := t.m
	mayPublish := m.options.Updates == FateSpread && !m.unbound && m.restored == nil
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
