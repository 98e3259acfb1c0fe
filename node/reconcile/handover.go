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
//   - A removed connection has really ended if its port went to another one: a program has inserted an element that it kept
//     again, with another value. Release deletes such a connection, whose cleanup would delete the other one's element.

// transferSlots is how many slots one Transfer.Step reads.
const transferSlots = 16 << 10

// SetHandover sets this host's part in a handover: it is on standby and hands over to the member successor, or it is
// active and incoming. With "" and false there is no handover. Call it after Map.StandBy and Map.TakeOver, and
// then Map.SetOptions.
func (s *Standby) SetHandover(successor string, incoming bool) {
	if successor != s.successor {
		s.keys.resetAll(removedAt)
		s.keys.resetAll(vacatedAt)
	}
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

// noteRemoval notes that an element had left the kernel map at some time (boot).
func (s *Standby) noteRemoval(slot crdt.Slot, at int64) {
	if s.Outgoing() {
		s.keys.advance(removedAt, slot, at)
	}
}

// noteWrite notes a program's change before it is merged.
func (s *Standby) noteWrite(slot crdt.Slot, c Content, values *Values) {
	if !s.Outgoing() || !c.Present || s.keys.last(removedAt, slot) == 0 {
		return
	}
	if cur, _ := s.store.At(slot); !values.Same(contentOf(cur), c) {
		s.keys.advance(vacatedAt, slot, s.keys.last(removedAt, slot))
	}
	s.keys.reset(removedAt, slot)
}

// Vacated returns when (boot) a program of the outgoing host last removed an element whose key it then used for another value; 0: never.
func (s *Standby) Vacated(key []byte) int64 {
	if slot, known := s.store.Find(key); known {
		return s.keys.last(vacatedAt, slot)
	}
	return 0
}

// hasReleased reports whether e has a version of Release, of this run or an earlier one.
func (s *Standby) hasReleased(e crdt.Entry) bool {
	return e.Version.Member == s.successor && e.Version.Time.Logical > 1 && !isFound(e.Version)
}

// Transfer gives entries another owner. Other events may come between two calls of Step.
type Transfer struct {
	m    *Map
	next crdt.Slot
	each func(slot crdt.Slot, e crdt.Entry, now, wall int64) // takes a live entry
}

// Claim returns the Transfer that makes this member the owner of every entry that its kernel map holds.
func Claim(m *Map) *Transfer {
	return &Transfer{m: m, each: func(slot crdt.Slot, e crdt.Entry, now, wall int64) {
		if !m.keys.waits(slot) && !m.Owners.owns(e) {
			m.renew(slot, e, m.Stamps.ofTransfer(e, m.member, wall), now)
		}
	}}
}

// Release returns the Transfer that passes to the incoming host the entries that programs of the outgoing host have
// removed. vacated returns the latest Standby.Vacated of the keys that an entry keeps.
func Release(m *Map, vacated func(crdt.Entry) int64) *Transfer {
	return &Transfer{m: m, each: func(slot crdt.Slot, e crdt.Entry, now, wall int64) {
		own := e.Version.Member == m.member
		if !m.Standby.Outgoing() || !own && !m.Standby.hasReleased(e) || m.keys.prior(slot) != absence || m.Unsettled.find(e.Key) != nil {
			return
		}
		if at := vacated(e); at != 0 && madeAt(e.Version) < at+wall-now { // a later entry is of the new connection
			m.expire(crdt.Entry{Key: e.Key, Version: m.Stamps.ofTransfer(e, m.member, wall)}, now)
		} else if own {
			m.renew(slot, e, m.Stamps.ofTransfer(e, m.Standby.successor, wall), now)
		}
	}}
}

// ofTransfer returns the version that a Transfer gives to e. As in Keep, any write that is still on its way wins.
func (s *Stamps) ofTransfer(e crdt.Entry, owner string, wall int64) crdt.Version {
	if isFound(e.Version) {
		return crdt.Version{Time: s.Stamp(wall, e.Version.Time), Member: owner}
	}
	return crdt.Version{Time: e.Version.Time.Next().Next(), Member: owner}
}

// Step does a part of the work at now (boot), which is wall as wall time. It returns true when all is done.
func (t *Transfer) Step(now, wall int64) (done bool) {
	m := t.m
	if m.options.Updates != FateSpread || m.unbound || m.restored != nil {
		return true
	}
	for end := min(t.next+transferSlots, m.Store.Slots()); t.next < end; t.next++ {
		if e, known := m.Store.At(t.next); known && !e.Deleted {
			t.each(t.next, e, now, wall)
		}
	}
	return t.next >= m.Store.Slots()
}
