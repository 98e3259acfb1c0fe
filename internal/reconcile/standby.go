package reconcile

import (
	"math"
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
)

// Of two hosts that share an IP address, one carries the traffic and the other is on standby. A map on standby differs from
// others in this:
//
//   - Updates of other members wait in the store until TakeOver. Their deletes are applied.
//   - A removal from the kernel map is not replicated as a delete. The program there sees no packets, takes flows for idle and
//     removes them, but the other host still carries them. The entry waits until TakeOver, too.
//   - A difference that only a scan finds, and that the kernel has not reported in a record, is not replicated. A program changed
//     the element in place while this host still carried the traffic, and the other host has handled the packets since.
//
// A write that the kernel does report is replicated, because packets may arrive before the takeover command does. It is an
// entry like any other, and its removal is a delete: otherwise the other members would never delete a standby's own flows.
//
// Agents start on standby, even on a host whose program carries traffic. If only this host's programs have written the map since
// that start, and no host has been active, the traffic has not moved. The first TakeOver then restores no pre-existing
// connection, and replicates the programs' changes and deletes of those connections instead. If no program has written the map
// yet, Stale decides whether the connections are restored.

// Standby holds the role of a map, active or on standby, and its part in a handover.
type Standby struct {
	store  *crdt.Store
	keys   *keyTable
	member string // this member's ID

	now     bool
	from    crdt.Timestamp // this member's entries with a later time were written on standby
	changes []int64        // boot times of the role changes; kept while records from before them may still arrive

	// successor and incoming are this host's part in a handover, see standby_handover.go. At most one of them is set.
	successor string // not empty: this host is on standby, and hands over to this member
	incoming  bool   // this host is active, and another host hands over to it

	linkCount    linkCount
	outgoingFrom int64 // boot time: when this host last began to hand over; 0: before this run
	steady       bool  // since outgoingFrom, this host's traffic has never paused for a few seconds (see observation)

	tookOver    int64 // boot time: when this host last became the only active one; 0: before this run
	hadActive   bool  // some host of the pair has been active, or another host has written the map
	otherActive bool  // another member is active now
	relieved    bool  // In this run, this host has given up the active role, or has seen another host in it.

	// filledAt is the boot time at which a takeover finished writing the waiting entries. Until a scan that began later is over,
	// a missing key may have been removed on standby, and is no delete. filledAt is math.MaxInt64 until the entries are written,
	// and 0 after that scan.
	filledAt int64
}

// at reports whether the map was on standby at the boot time captured.
func (s *Standby) at(captured int64) bool {
	if s.Outgoing() { // A host that is handing over counts as a standby at any time, even for records from before this run.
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

// pass forgets the role changes up to watermark, because no record from before that boot time will come.
func (s *Standby) pass(watermark int64) {
	s.changes = slices.DeleteFunc(s.changes, func(change int64) bool { return change <= watermark })
}

// StandBy puts the map on standby. now and wall are the present as boot time and as wall time.
func (m *Map) StandBy(now, wall int64) {
	if m.Standby.Idle() {
		return
	}
	if !m.Standby.now {
		m.Standby.changes = append(m.Standby.changes, now)
	}
	m.Standby.now, m.Standby.filledAt, m.Standby.relieved = true, math.MaxInt64, m.Standby.hadActive
	m.Standby.from = crdt.Timestamp{Wall: wall}
	for slot := range m.Store.Slots() { // An entry of this member may have a time after wall, if a clock was ahead.
		if e, known := m.Store.At(slot); known && e.Version.Member == m.member && e.Version.Time.Compare(m.Standby.from) > 0 {
			m.Standby.from = e.Version.Time
		}
	}
	for slot := range m.keys.all() {
		if m.Backlog.HoldsBack(slot) { // The next takeover tries again what this kernel map has refused or evicted.
			m.keys.unset(slot, flagFailed)
			m.keys.unset(slot, flagEvicted)
		}
	}
}

// TakeOver ends the standby, and returns the entries that are not yet written to the kernel map. The caller passes them to
// Backlog.Fill, in this order and in batches, and then calls Standby.Filled. now and wall are the present as boot time and as
// wall time.
func (m *Map) TakeOver(now, wall int64) []crdt.Slot {
	if !m.Standby.alone() {
		m.Standby.tookOver = now
	}
	if !m.Standby.now {
		return nil
	}
	first := m.Standby.Idle() && !m.Standby.hadActive
	if m.Conns.Stale.moved = !first; first && m.Conns.Uses.written != 0 && m.Conns.Preexisting.imported && m.Conns.Stale.Applies() {
		// Count all entries of this member as written on standby, so that their removals are deletes.
		m.Standby.from = crdt.Timestamp{}
		m.Conns.Preexisting.reconsider(now)
	}
	m.Standby.hadActive = true
	// Ask ImpliedExpiry for a mark phase, which follows the links of all parents. Entries arrive in any order, so nothing else
	// shows which dependents have a parent.
	m.Conns.ImpliedExpiry.wanted = m.options.impliesExpiry()
	slots := make([]crdt.Slot, 0, m.keys.waiting)
	for slot := range m.keys.all() {
		if m.keys.pending(slot) { // This includes a few tombstones. Filtering them out would mean reading each entry.
			slots = append(slots, slot)
		}
	}
	if m.Capacity.lru { // If not all entries fit, an LRU map retains those that are written last.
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

// Fill queues the writes of entries that Map.TakeOver has returned. If a key still waits for a lookup, its entry is queued after
// that lookup.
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

// From returns the time at which the standby began: this member's later entries were written on standby. It is zero if the map
// is active.
func (s *Standby) From() (from crdt.Timestamp) {
	if s.now {
		from = s.from
	}
	return from
}

// Resume continues the standby of the agent's earlier run. from is the result of From in that run.
func (s *Standby) Resume(from crdt.Timestamp) {
	if s.Idle() && from != (crdt.Timestamp{}) {
		s.from = from
	}
}

// TrustsRemovals reports whether a missing element means that a program has deleted it. It is false on standby, and until a
// scan after Map.TakeOver is over.
func (s *Standby) TrustsRemovals() bool { return s.filledAt == 0 }

// Filled notes that Backlog.Fill has received every entry of a takeover, and that these entries were written to the kernel map
// before the boot time now. It does nothing if the map was active already.
func (s *Standby) Filled(now int64) {
	if !s.now {
		s.filledAt = min(s.filledAt, now)
	}
}

// scanned notes the end of a scan that started at the boot time began. The argument used is the boot time at which a program of
// this host last wrote or used an element.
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
	return !known || s.Outgoing() || s.inherited(e) // The removal of a key without an entry is no delete either.
}

// explain corrects what a lookup has concluded (k) about a difference between the live entry e and the kernel map. On a standby,
// a missing or outdated element is usually no change to replicate. removed says whether the kernel map was known to lack the key
// before the lookup, and connections whether the map holds connections (Options.IdleTimeout).
func (s *Standby) explain(k facts, u *unsettledKey, e crdt.Entry, removed, connections bool) facts {
	present := u.lookup.Present
	switch {
	case s.Outgoing() && !present:
		k.cause = onStandby
	// The key was removed and is back, so the element is a new connection, even if it has the value of the old one.
	case present && removed && (s.Outgoing() || connections && (s.now || u.removedBy[onStandby])):
		k.holds = holdsChange
	// An earlier run has passed the entry to the incoming host, so the lookup needs no correction.
	case connections && s.hasReleased(e):
	// On standby, a difference counts as a change only if the kernel has reported the write.
	case (s.now || u.removedBy[onStandby]) && (u.touched == 0 || !present) && s.inherited(e):
		k.cause = onStandby
	}
	return k
}

// inherited reports whether an entry is from another host, or from before the standby.
func (s *Standby) inherited(e crdt.Entry) bool {
	return e.Version.Member != s.member || e.Version.Time.Compare(s.from) <= 0
}
