package policy

import (
	"math"
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// Of two hosts that share an IP address, one carries the traffic and the other is on standby. A map on standby differs from
// others in this:
//
//   - Updates of other members wait in the store until the takeover. Their deletes are applied.
//   - A removal from the kernel map is not replicated as a delete. The program there sees no packets, takes flows for idle and
//     removes them, but the other host still carries them. The entry waits until the takeover, too.
//   - A difference that only a scan finds, and that the kernel has not reported in a record, is not replicated. A program changed
//     the element in place while this host still carried the traffic, and the other host has handled the packets since.
//
// A write that the kernel does report is replicated, because packets may arrive before the takeover command does. It is an
// entry like any other, and its removal is a delete: otherwise the other members would never delete a standby's own flows.
//
// Agents start on standby, even on a host whose program carries traffic. If only this host's programs have written the map since
// that start, and no host has been active, the traffic has not moved. The first takeover then restores no pre-existing
// connection, and replicates the programs' changes and deletes of those connections instead. If no program has written the map
// yet, conn.Stale decides whether the connections are restored.

// Standby holds the role of a map, active or on standby, and its part in a handover.
type Standby struct {
	m *Map

	isUsed  bool // The map has been on standby.
	now     bool
	from    crdt.Timestamp // This member's entries with a later time were written on standby.
	changes []int64        // The role changed at these boot times, from before which records may still arrive.

	// successor and incoming are this host's part in a handover, see package conn. At most one is set.
	successor string // This host is on standby, and hands over to this member.
	incoming  bool   // This host is active, and another host hands over to it.

	TookOver    int64 // This host last became the only active one at this boot time, or 0.
	HadActive   bool  // Some host of the pair has been active, or another host has written the map.
	seesActive  bool  // See SetOtherActive.
	OtherActive bool  // Another member is active, and this one is Idle.
	Relieved    bool  // In this run, this host has given up the active role, or has seen another host in it.

	// filledAt is the boot time at which a takeover finished writing the waiting entries. Until a scan that began later is over,
	// a missing key may have been removed on standby, and is no delete. filledAt is math.MaxInt64 until the entries are written,
	// and 0 after that scan.
	filledAt int64
}

func (s *Standby) policy() engine.Policy {
	return engine.Policy{
		Judge:    s.judge,
		Admit:    s.admit,
		Queue:    func(slot crdt.Slot) bool { return !s.Outgoing() || !s.m.SkipDelete(slot) },
		Hold:     func(slot crdt.Slot, _ *mapwatch.Op) bool { return s.m.Backlog.HoldsBack(slot) },
		Observer: engine.Observer{Decided: s.decided},
	}
}

// admit decides whether a lookup precedes an entry's write. A host that has lost the traffic dates its last changes by the scan
// that finds them, so they seem recent. But what packets have done here since the takeover is newer.
func (s *Standby) admit(c *engine.Change) bool {
	isLastChange := s.seesActive && s.Alone() && !c.Deleted && c.Base == 0
	c.Late = isLastChange || (c.Late && s.TrustsRemovals()) // Otherwise the entry wins over what programs did on standby.
	return true
}

func (s *Standby) judge(seen *engine.Sighting) {
	switch {
	case seen.Source == engine.FromRecord && s.outlives(seen):
		seen.Holds, seen.Action = engine.HoldsChange, engine.HoldBack
	case seen.Source == engine.FromCheck && !seen.Present && !s.TrustsRemovals():
		seen.Holds = engine.HoldsKnown
	case seen.Source == engine.FromLookup && !seen.Entry.Deleted && seen.Holds != engine.HoldsUnknown:
		s.explain(seen)
	}
}

// decided notes that a scan on standby has missed an element, or has found one that no entry has replaced yet.
func (s *Standby) decided(seen *engine.Sighting) {
	if seen.Source == engine.FromScan && !s.TrustsRemovals() && (!seen.Present || (seen.Known && s.m.Keys.Waits(seen.Slot))) {
		seen.Unsettled.Removed.HeldBack = true
	}
}

// SkipDelete takes the entry in a slot for written if it is a tombstone, and the kernel map was known to
// lack its key. Any element is then a new connection, which must stay. It reports whether it did.
func (m *Map) SkipDelete(slot crdt.Slot) bool {
	if e, _ := m.Store.At(slot); !e.Deleted || m.Keys.Base(slot) != engine.Absent {
		return false
	}
	m.Keys.Synced(slot)
	m.Resave(slot)
	return true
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

// Pass forgets the role changes up to watermark, because no record from before that boot time will come.
func (s *Standby) Pass(watermark int64) {
	s.changes = slices.DeleteFunc(s.changes, func(change int64) bool { return change <= watermark })
}

// Begin puts the map on standby. now and wall are the present as boot time and as wall time.
func (s *Standby) Begin(now, wall int64) {
	if s.Idle() {
		return
	}
	m := s.m
	if !s.now {
		s.changes = append(s.changes, now)
	}
	s.isUsed, s.now, s.filledAt, s.Relieved = true, true, math.MaxInt64, s.HadActive
	s.from = crdt.Timestamp{Wall: wall}
	for slot := range m.Store.Slots() { // An entry of this member may have a time after wall, if a clock was ahead.
		if e, known := m.Store.At(slot); known && e.Version.Member == m.Member && e.Version.Time.Compare(s.from) > 0 {
			s.from = e.Version.Time
		}
	}
	for slot := range m.Keys.All() {
		if m.Backlog.HoldsBack(slot) { // The next takeover tries again what this kernel map has refused or evicted.
			m.Keys.Release(slot, engine.Refused)
			m.Keys.Release(slot, engine.Evicted)
		}
	}
}

// End ends the standby at a boot time. The caller then writes the entries that wait, and calls Filled.
func (s *Standby) End(now int64) {
	s.now, s.HadActive = false, true
	s.changes = append(s.changes, now)
}

// ClaimOwn counts all entries of this member as written on standby, so that their changes are replicated.
func (s *Standby) ClaimOwn() { s.from = crdt.Timestamp{} }

// SetOtherActive says whether another member is active now.
func (s *Standby) SetOtherActive(is bool) {
	s.seesActive, s.OtherActive = is, is && s.Idle()
	s.HadActive = s.HadActive || is || !s.Idle()
	s.Relieved = s.Relieved || s.OtherActive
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
// scan after the takeover is over.
func (s *Standby) TrustsRemovals() bool { return s.filledAt == 0 }

// Filled notes that all entries of a takeover were written to the kernel map
// before the boot time now. It does nothing if the map was active already.
func (s *Standby) Filled(now int64) {
	if !s.now {
		s.filledAt = min(s.filledAt, now)
	}
}

// Scanned notes the end of a scan that started at the boot time began.
func (s *Standby) Scanned(began int64) {
	if began >= s.filledAt {
		s.filledAt = 0
	}
}

// outlives reports whether a record is of a removal on standby that leaves the entry alive. The removal
// of a key without an entry is no delete either.
func (s *Standby) outlives(seen *engine.Sighting) bool {
	isRemoval := seen.Record.Kind == mapwatch.Deleted || seen.Record.Kind == mapwatch.Evicted
	return isRemoval && s.at(seen.At) && (!seen.Known || s.Outgoing() || s.Inherited(seen.Entry))
}

// explain corrects what a lookup has concluded about a live entry. On a standby, a missing or outdated
// element is usually no change to replicate.
func (s *Standby) explain(seen *engine.Sighting) {
	m, u := s.m, seen.Unsettled
	wasRemoved := m.Keys.Base(seen.Slot) == engine.Absent
	hasConnections := m.Options.IdleTimeout > 0
	onStandby := s.now || u.Removed.HeldBack
	switch {
	case seen.Action == engine.Evict && !s.now && m.LRU.Cache.pushedOut(seen.Slot):
		// The writes of the takeover have evicted the element.
	case s.Outgoing() && !seen.Present:
		seen.Action = engine.HoldBack
	case seen.Present && wasRemoved && (s.Outgoing() || (hasConnections && onStandby)):
		seen.Holds = engine.HoldsChange // The element is a new connection, even if it has the old one's value.
	case hasConnections && s.HasReleased(seen.Entry):
		// An earlier run has passed the entry to the incoming host.
	case onStandby && (u.Touched == 0 || !seen.Present) && s.Inherited(seen.Entry):
		seen.Action = engine.HoldBack // A difference counts only if the kernel has reported the write.
	}
}

// Inherited reports whether an entry is from another host, or from before the standby.
func (s *Standby) Inherited(e crdt.Entry) bool {
	return e.Version.Member != s.m.Member || e.Version.Time.Compare(s.from) <= 0
}

// SetHandover sets this host's part in a handover: it is on standby and hands over to the member
// successor, or it is active and incoming. With "" and false there is no handover.
func (s *Standby) SetHandover(successor string, incoming bool) {
	s.successor, s.incoming = successor, incoming
	if s.Outgoing() {
		s.ClaimOwn()
	}
}

// Successor returns the member to which this host hands its traffic over, or "".
func (s *Standby) Successor() string { return s.successor }

// Outgoing reports whether this host is handing its traffic over: it is on standby, but may still get packets.
func (s *Standby) Outgoing() bool { return s.successor != "" }

// Incoming reports whether another host is handing its traffic over to this one.
func (s *Standby) Incoming() bool { return s.incoming }

// Idle reports whether another host carries the traffic.
func (s *Standby) Idle() bool { return s.now && !s.Outgoing() }

// Alone reports whether no other host of a pair carries traffic.
func (s *Standby) Alone() bool { return !s.now && !s.incoming }

// adjust returns the options that are in force, given the configured ones. During a handover either
// host may have the packets, so each replicates only the deletes of the entries that it owns.
func (s *Standby) adjust(o Options) Options {
	if o.Deletes == FateSpread && (s.incoming || s.Outgoing()) {
		o.Deletes = FateOwn
	}
	return o
}

// IsRelease reports whether e changed only because the outgoing host of a handover passed it to the
// incoming host, and not because a packet used it. from is the member that sent e, or "" if this member
// made the change.
func (s *Standby) IsRelease(e crdt.Entry, from string) bool {
	if from == "" {
		return s.Outgoing() && e.Version.Member == s.successor
	}
	return s.incoming && e.Version.Member == s.m.Member
}

// HasReleased reports whether this host has passed e to the incoming host of a handover, in this run or
// an earlier one.
func (s *Standby) HasReleased(e crdt.Entry) bool {
	return e.Version.Member == s.successor && e.Version.Time.IsRenewal() && !e.Version.Time.IsPreexisting()
}
