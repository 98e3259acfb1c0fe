package reconcile

import (
	"math"
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
)

// Of two hosts that share an address, one carries the traffic and the other is on standby.
// A map on standby differs from others in this:
//
//   - Updates of other members wait in the store until TakeOver. Their deletes are applied.
//   - A removal from the kernel map is no delete. The program there sees no packets, takes
//     flows for idle and removes them, but the other host still carries them. The entry waits
//     until TakeOver, too.
//   - A difference without a record is no change: a program made it in place while it still
//     carried the traffic, and the other host has gone on since.
//
// What programs write with a record does count, because packets may arrive before the
// command. It is an entry like any other, and its removal is a delete: else the flows that a
// host on standby has of its own would never end for the other members.
//
// Agents start on standby, also beside a program that carries traffic. If only this host's programs have written the map since,
// and no host has been active, the traffic has not moved. The first TakeOver then restores no connection that the agent has found:
// what programs did to these counts after all. If no program has written the map yet, Leftovers decides.

// Standby is the role of a map: active or on standby.
type Standby struct {
	store  *crdt.Store
	keys   *keyTable
	member string // this one

	now     bool
	from    crdt.Timestamp // this member stamped later entries on standby
	changes []int64        // boot: when the role changed, but for changes that Unsettled.upto has passed

	// See handover.go. At most one of the two is set.
	successor string // on standby: this host hands over to that member
	incoming  bool   // active: another host hands over to this one

	linkCount    linkCount
	outgoingFrom int64 // boot: when the latest Claim ran; 0: before this run
	steady       bool  // since then, each scan has shown a use, or came within an observation of one

	tookOver    int64 // boot: when this host last became the only active one; 0: before this run
	hadActive   bool  // this host or another one has been active, or another one has written the map
	otherActive bool  // see SetOtherActive
	relieved    bool  // In this run, this host has given up the active role, or has seen another host in it.

	// After doubt (boot), the kernel map has every entry that waited. Until a scan that began
	// later is over, a key that is missing may have been removed on standby. 0: no doubt.
	filledAt int64
}

// at reports whether the map was on standby at some time (boot).
func (s *Standby) at(captured int64) bool {
	if s.Outgoing() { // also before this run began
		return true
	}
	was := s.now
	for _, change := range s.changes {
		if captured < change {
			was = !was
		}
	}
	return was
}

// pass notes that no record from before upto (boot) will come.
func (s *Standby) pass(watermark int64) {
	s.changes = slices.DeleteFunc(s.changes, func(change int64) bool { return change <= watermark })
}

// StandBy puts the map on standby at now (boot), which is wall as wall time.
func (m *Map) StandBy(now, wall int64) {
	if m.Standby.Idle() {
		return
	}
	if !m.Standby.now {
		m.Standby.changes = append(m.Standby.changes, now)
	}
	m.Standby.now, m.Standby.filledAt, m.Standby.relieved = true, math.MaxInt64, m.Standby.hadActive
	m.Standby.from = crdt.Timestamp{Wall: wall}
	for slot := range m.Store.Slots() { // a clock may have been ahead
		if e, known := m.Store.At(slot); known && e.Version.Member == m.member && e.Version.Time.Compare(m.Standby.from) > 0 {
			m.Standby.from = e.Version.Time
		}
	}
	for slot := range m.keys.all() {
		if m.Backlog.HoldsBack(slot) { // the other host may get what this kernel map refused or evicted
			m.keys.unset(slot, flagFailed)
			m.keys.unset(slot, flagEvicted)
		}
	}
}

// TakeOver ends the standby at now (boot), which is wall as wall time. It returns the entries
// that wait. The caller passes them to Fill, in this order and some at a time, and then calls
// Filled.
func (m *Map) TakeOver(now, wall int64) []crdt.Slot {
	if !m.Standby.alone() {
		m.Standby.tookOver = now
	}
	if !m.Standby.now {
		return nil
	}
	first := m.Standby.Idle() && !m.Standby.hadActive
	if m.Conns.Stale.moved = !first; first && m.Conns.Uses.written != 0 && m.Conns.Preexisting.imported && m.Conns.Stale.Applies() {
		m.Standby.from = crdt.Timestamp{} // no entry of this member is inherited
		m.Conns.Preexisting.reconsider(now)
	}
	m.Standby.hadActive = true
	m.Conns.ImpliedExpiry.wanted = m.options.impliesExpiry() // entries arrive in any order, so only a survey shows which ones are kept
	slots := make([]crdt.Slot, 0, m.keys.waiting)
	for slot := range m.keys.all() {
		if m.keys.pending(slot) { // to leave the few deletes out, it would have to read each entry
			slots = append(slots, slot)
		}
	}
	if m.Capacity.lru { // there may be more than the kernel map can hold, and it keeps the last ones
		m.LRU.Cache.sortByRecency(slots)
		m.LRU.Cache.overfilled = m.Capacity.elements() > m.Capacity.limit
	}
	m.Standby.now = false
	m.Standby.changes = append(m.Standby.changes, now)
	for _, u := range m.Unsettled.keys {
		u.removedBy[onStandby] = true
	}
	m.Lags.restart(wall)
	return slots
}

// Fill queues entries that TakeOver returned, to be written. Settling an unsettled key queues
// its entry.
func (b *Backlog) Fill(slots []crdt.Slot) {
	for _, slot := range slots {
		if !b.keys.pending(slot) {
			continue
		}
		if len(b.unsettled.keys) > 0 {
			if e, _ := b.store.At(slot); b.unsettled.find(e.Key) != nil {
				b.postpone(slot)
				continue
			}
		}
		b.writeUnlessTaken(slot)
	}
}

// SetOtherActive says whether another member is active now.
func (s *Standby) SetOtherActive(is bool) {
	s.otherActive, s.hadActive = is, s.hadActive || is || !s.Idle()
	s.relieved = s.relieved || is
}

// On reports whether the map is on standby.
func (s *Standby) On() bool { return s.now }

// From returns the time after which this member stamped what it wrote on standby. It is zero if the
// map is active.
func (s *Standby) From() (from crdt.Timestamp) {
	if s.now {
		from = s.from
	}
	return from
}

// Resume continues the standby of an earlier run, whose From was from.
func (s *Standby) Resume(from crdt.Timestamp) {
	if s.Idle() && from != (crdt.Timestamp{}) {
		s.from = from
	}
}

// Vouches reports whether each entry that the kernel map lacks was deleted there. It is false
// on standby, and until a scan after Map.TakeOver is over.
func (s *Standby) TrustsRemovals() bool { return s.filledAt == 0 }

// Filled notes that Backlog.Fill got every entry, and that the kernel took them before now (boot). It
// does nothing if the map was active already.
func (s *Standby) Filled(now int64) {
	if !s.now {
		s.filledAt = min(s.filledAt, now)
	}
}

// scanned notes that a scan is over. used is Uses.Latest.
func (s *Standby) scanned(began, used int64) {
	s.steady = s.steady && began-max(used, s.outgoingFrom) < observation
	if began >= s.filledAt {
		s.filledAt = 0
	}
}

// outlives reports whether the entry of a key stays although a program removed it from the
// kernel map on standby.
func (s *Standby) outlives(key []byte) bool {
	e, known := s.store.Get(key)
	return !known || s.Outgoing() || s.inherited(e) // nor is it a delete if there is no entry
}

// explain corrects the facts of a lookup, if e, a live entry, may differ from the kernel map because of the standby.
// removed means that the kernel map was known to lack the key; connections, that it has Options.IdleTimeout.
func (s *Standby) explain(k facts, u *unsettledKey, e crdt.Entry, removed, connections bool) facts {
	present := u.lookup.Present
	switch {
	case s.Outgoing() && !present:
		k.cause = onStandby
	case present && removed && (s.Outgoing() || connections && (s.now || u.removedBy[onStandby])): // a new connection, even if it has the value of the old one
		k.holds = holdsChange
	case connections && s.hasReleased(e): // in an earlier run
	case (s.now || u.removedBy[onStandby]) && (u.touched == 0 || !present) && s.inherited(e): // only a record tells of a change
		k.cause = onStandby
	}
	return k
}

// inherited reports whether an entry is from another host, or from before the standby.
func (s *Standby) inherited(e crdt.Entry) bool {
	return e.Version.Member != s.member || e.Version.Time.Compare(s.from) <= 0
}
