package reconcile

import "github.com/mapgossip/mapgossip/crdt"

// A handover lasts from the command until the address has moved. No agent sees that moment, so either host may
// have the packets, and ownership decides instead of the roles:
//
//   - The outgoing host first becomes the owner of all that its kernel map holds (Claim). It then goes on standby,
//     but publishes the changes and uses of its own entries as an active host does.
//   - The incoming host is active with owner's deletes. So its deletes count only for what it has used.
//   - A removal on the outgoing host is no delete, because a NAT may remove all connections when the address leaves.
//     The entry passes to the incoming host instead (Release), whose cleanup then ends it. So each connection ends,
//     even if no command ever ends the handover.

// transferSlots is how many slots one Transfer.Step reads.
const transferSlots = 16 << 10

// SetHandover sets this host's part in a handover: it is on standby and hands over to the member successor, or it is
// active and incoming. With "" and false there is no handover. Call it after Map.StandBy and Map.TakeOver, and
// then Map.SetOptions.
func (s *Standby) SetHandover(successor string, incoming bool) {
	s.successor, s.incoming = successor, incoming
	if successor != "" {
		s.from = crdt.Timestamp{} // no entry of this member is inherited
	}
}

// Outgoing reports whether this host is on standby after a handover, and may still carry the traffic.
func (s *Standby) Outgoing() bool { return s.successor != "" }

// Idle reports whether another host carries the traffic.
func (s *Standby) Idle() bool { return s.now && !s.Outgoing() }

// alone reports whether no other host of a pair carries traffic.
func (s *Standby) alone() bool { return !s.now && !s.incoming }

// adjust returns the options in force: a handover gives both hosts owner's deletes.
func (s *Standby) adjust(o Options) Options {
	if o.Deletes == FateSpread && (s.incoming || s.Outgoing()) {
		o.Deletes = FateOwn
	}
	return o
}

// deletes returns the fate of this host's deletes, given that of the options. The two differ for the late records of
// a handover that was undone.
func (s *Standby) deletes(configured Fate) Fate {
	if configured == FateSpread && s.now {
		return FateOwn
	}
	return configured
}

// IsRelease reports whether e got its version from Release, so that the version shows no use. from is Ready.From.
func (s *Standby) IsRelease(e crdt.Entry, from string) bool {
	if from == "" {
		return s.Outgoing() && e.Version.Member == s.successor
	}
	return s.incoming && e.Version.Member == s.member
}

// Transfer gives entries another owner. Other events may come between two calls of Step.
type Transfer struct {
	m     *Map
	next  crdt.Slot
	owner func(slot crdt.Slot, e crdt.Entry) string // the new one; "": e stays as it is
}

// Claim returns the Transfer that makes this member the owner of every entry that its kernel map holds.
func Claim(m *Map) *Transfer {
	return &Transfer{m: m, owner: func(slot crdt.Slot, e crdt.Entry) string {
		if m.keys.waits(slot) || e.Version.Member == m.member && !isFound(e.Version) {
			return ""
		}
		return m.member
	}}
}

// Release returns the Transfer that passes to the incoming host the entries that programs of the outgoing host have
// removed.
func Release(m *Map) *Transfer {
	return &Transfer{m: m, owner: func(slot crdt.Slot, e crdt.Entry) string {
		if e.Version.Member != m.member || m.keys.prior(slot) != absence || m.Unsettled.find(e.Key) != nil {
			return ""
		}
		return m.Standby.successor
	}}
}

// Step does a part of the work at now (boot), which is wall as wall time. It returns true when all is done.
func (t *Transfer) Step(now, wall int64) (done bool) {
	m := t.m
	if m.options.Updates != FateSpread || m.unbound || m.restored != nil {
		return true
	}
	for end := min(t.next+transferSlots, m.Store.Slots()); t.next < end; t.next++ {
		e, known := m.Store.At(t.next)
		if !known || e.Deleted {
			continue
		}
		if owner := t.owner(t.next, e); owner != "" {
			at := e.Version.Time.Next().Next() // as in Keep: any write that is still on its way wins
			if isFound(e.Version) {
				at = m.Stamps.Stamp(wall, e.Version.Time)
			}
			m.renew(t.next, e, crdt.Version{Time: at, Member: owner}, now)
		}
	}
	return t.next >= m.Store.Slots()
}
