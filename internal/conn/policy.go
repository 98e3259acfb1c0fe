package conn

import (
	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// Any map can have pre-existing elements, and another member can delete in this member's name. So each
// map passes the engine's events to Contest and NoteWriter. The policies serve maps for which Applies is true.

// Applies reports whether the map needs Versions and Policy.
func (cs *Conns) Applies() bool {
	m := cs.m
	o := &m.Options
	hasLifetime := o.Ages() || o.HasOwners() || o.OneHost || o.Pair || o.Beside || o.Deadlines || o.AdoptsTimers()
	return hasLifetime || o.Deletes == policy.FateUndo || m.Standby.On() || m.Capacity.IsLRU() || m.Values.Names != nil
}

// Versions returns the policy that dates a program's changes. It precedes restore.Start.Stamp.
func (cs *Conns) Versions() engine.Policy { return engine.Policy{Stamp: cs.date} }

// Policy returns all other rules for connections. It follows Contest, and the policies of package policy.
func (cs *Conns) Policy() engine.Policy {
	return engine.Policy{
		Judge: cs.judge,
		Stamp: cs.stamp,
		Admit: cs.admit,
		Queue: func(slot crdt.Slot) bool { return !cs.keys.Is(slot, engine.Held) || !cs.m.SkipDelete(slot) },
		Hold:  cs.hold,
		Observer: engine.Observer{
			Decided: cs.decided,
			Merged:  cs.merged,
			Written: cs.written,
			Freed:   cs.keys.clear,
		},
	}
}

// Contest is engine.Policy.Admit for each map. It rejects an entry that must not be merged, at least not
// yet, and may give the stored entry a newer version instead.
func (cs *Conns) Contest(c *engine.Change) (admits bool) {
	m := cs.m
	if !c.Known {
		if c.Joining && cs.mayHaveMissedDelete(c) {
			c.Err = crdt.ErrDeleted
		}
		return c.Err == nil
	}
	if m.OutranksInitial(&c.Was, &c.Entry) {
		cs.Preexisting.publish(c.Was, m.Stamps.Version(0, c.Version.Time), c.Now)
		return false
	}
	if c.Version.Member == m.Member {
		cs.Stale.compare(c.Was, c.Entry)
	}
	hasUnknownAge := c.Was.Version.Time.IsPreexisting() || c.Version.Time.IsPreexisting()
	if hasUnknownAge && cs.Preexisting.contests(c.Slot, c.Was, c.Entry, c.From, c.Joining, c.Now) {
		return false
	}
	return !c.Deleted || !cs.refuses(c.Slot, c.Was, c.Entry, c.From, c.Now)
}

// mayHaveMissedDelete reports whether a joining member has sent a pre-existing element of its own, whose
// key the members may have deleted. They may have collected the tombstone before that member got it.
func (cs *Conns) mayHaveMissedDelete(c *engine.Change) bool {
	return c.Version.Time.IsFound() && c.Version.Member == c.From && cs.m.Store.Progress().MissedDeletes(c.From)
}

// NoteWriter is engine.Observer.Merged for each map. It notes which hosts write the map.
func (cs *Conns) NoteWriter(c *engine.Change) {
	switch {
	case c.Cause == engine.ByProgram && !c.Deleted:
		cs.Uses.written = max(cs.Uses.written, c.At)
	case c.Cause == engine.ByMember:
		if !c.Known && cs.Preexisting.imported {
			cs.Overrides.adding(c.Entry)
		}
		if cs.isOthersWrite(c) {
			cs.m.Standby.HadActive = true
			cs.Preexisting.othersWrite = true
		}
	}
}

func (cs *Conns) isOthersWrite(c *engine.Change) bool {
	return !c.Version.Time.IsPreexisting() && c.Version.Member != cs.m.Member
}

func (cs *Conns) judge(s *engine.Sighting) {
	m := cs.m
	switch {
	case !s.Known:
	case s.Source == engine.FromRecord:
		// Other hosts learn from a new version that the element is in use.
		isUse := s.Holds == engine.HoldsEntry && m.Options.Refresh > 0 && !m.Grants.Applies()
		if isUse && cs.isDue(s.Slot, s.Entry, s.At, s.Wall) {
			s.Holds = engine.HoldsRewrite
		}
	case s.Source == engine.FromCheck:
		// A connection's delete is dated by its last known use, so the late entry is newer than that delete.
		if !s.Present && m.Options.Connects() {
			s.Holds = engine.HoldsOlder
		}
	case s.Source == engine.FromLookup && s.Holds != engine.HoldsUnknown:
		cs.judgeLookup(s)
	}
}

func (cs *Conns) judgeLookup(s *engine.Sighting) {
	m, u := cs.m, s.Unsettled
	switch {
	case s.Present && cs.isChange(s):
		s.Holds = engine.HoldsChange
	case !s.Present && s.Holds != engine.HoldsEntry && m.Keys.Reason(s.Slot) == policy.Lapsed:
		s.Holds = engine.HoldsKnown
	}
	if s.Decide() == engine.VerdictPublish && u.Touched == 0 && cs.Numbers.republishWithRow(s.Slot, s.Content, s.Now) {
		m.WriteOthers(s.Slot, s)
		s.Holds = engine.HoldsKnown
	}
	isOnItsWay := m.Keys.IsFresh(s.Slot) || m.Keys.IsQueued(s.Slot) || m.Keys.Is(s.Slot, engine.Refused)
	lacksKey := !s.Present && (!s.Waits || s.IsHeldBack() || m.Keys.Base(s.Slot) == engine.Absent)
	s.Deferred = lacksKey && !isOnItsWay && cs.Deadlines.checksFirst(s.Entry)
}

// isChange reports whether the element that a lookup has found must be published, whatever its value.
// Either a program uses an element whose entry is deleted. Or the agent has kept the entry out of the
// kernel map as stale, so the element must be a new connection with the same key.
func (cs *Conns) isChange(s *engine.Sighting) bool {
	u := s.Unsettled
	isRevived := heldOf(u) != 0 && s.Entry.Deleted && cs.Uses.revives(s.Slot, u, s.Content, u.LookupAt)
	return isRevived || cs.keys.Is(s.Slot, engine.Held)
}

func (cs *Conns) decided(s *engine.Sighting) {
	switch {
	case s.Verdict == engine.VerdictEvict:
		cs.Deadlines.evicted(s.Slot)
	case s.Source == engine.FromRecord && s.Verdict == engine.VerdictWrite && s.Action == engine.HoldBack:
		cs.checkIfTaken(s.Slot) // The standby may have taken over since the removal.
	case s.Source != engine.FromLookup || !s.Known:
	case s.Verdict == engine.VerdictNone && !s.Present:
		cs.restoreDependent(s.Slot, s.Now)
	case s.Verdict == engine.VerdictWrite:
		undoes := policy.UndoesDelete(s)
		if undoes {
			cs.undoingDelete(s.Slot, s.Now)
		}
		if s.Deferred {
			cs.Deadlines.postpone(s.Slot, undoes, s.Now)
		}
	}
}

// undoingDelete notes that the agent restores an element, because this host may not delete it.
func (cs *Conns) undoingDelete(slot crdt.Slot, now int64) {
	cs.Undone.note(slot, now)
	cs.Preexisting.deleted(slot)
	cs.searchDependents(slot, now)
	if cs.m.Standby.Incoming() {
		cs.keys.advance(undoneAt, slot, now)
		cs.ImpliedExpiry.releaseIfDependent(slot, now)
	}
}

// checkIfTaken has the key of a queued insert looked up first, if a new connection may have taken the key
// unseen. That applies to connections that may have ended: this host's own, and pre-existing ones.
func (cs *Conns) checkIfTaken(slot crdt.Slot) {
	m := cs.m
	if m.Options.IdleTimeout == 0 || m.Standby.On() || !m.Keys.IsQueued(slot) || !m.Inserts(slot) {
		return
	}
	if v := m.Store.VersionAt(slot); v.Member == m.Member || v.Time.IsPreexisting() {
		m.CheckInsert(slot)
	}
}

func (cs *Conns) hold(slot crdt.Slot, op *mapwatch.Op) (holds bool) {
	if op == nil {
		return false
	}
	op.IfAbsent = cs.Deadlines.takeAdmitted(slot)
	return cs.Stale.withhold(slot)
}

func (cs *Conns) written(w *engine.Write) {
	op := w.Op
	if op.Err != nil {
		return
	}
	if !op.Delete {
		cs.ImpliedExpiry.adopt(w.Slot)
	} else if !cs.m.Array && w.Base != engine.Absent && !op.Missing { // With Missing, a program has deleted the element first.
		cs.DeletedDependents.deleted(w.Slot, op.Key, w.End)
	}
	cs.Uses.wrote(w.Slot, cs.m.Store, engine.Content{Present: !op.Delete, Value: op.Value})
}

func (cs *Conns) merged(c *engine.Change) {
	cs.replaced(c)
	switch c.Cause {
	case engine.ByProgram:
		cs.published(c)
	case engine.ByMember:
		cs.received(c)
	case engine.ByOperator:
		cs.edited(c)
	}
}

// replaced learns from the difference between a key's earlier entry and its new one, and forgets what
// applied only to the earlier one.
func (cs *Conns) replaced(c *engine.Change) {
	o := &cs.m.Options
	needsActivity := o.Expire > 0 || o.AdoptsTimers() || o.Beside
	if needsActivity && o.Kept == 0 && len(c.Value) > 0 && !c.Was.Deleted {
		cs.Activity.note(c.Slot, c.Was, c.Entry, c.Now)
	}
	if o.Deadlines {
		cs.Deadlines.findOrphans(c.Was, c.Entry, c.Now)
		cs.Deadlines.changed(c.Slot)
	}
	if c.Deleted {
		delete(cs.Activity.changes, c.Slot) // The key's next element is another connection.
		cs.ImpliedExpiry.ended(c.Slot)
		cs.Undone.ended(c.Slot)
	} else {
		cs.DeletedDependents.drop(c.Slot)
	}
	cs.keys.reset(undoneAt, c.Slot)
}

// edited forgets the history of a key that an operator has written, so that no rule about its earlier
// element withholds or undoes the write.
func (cs *Conns) edited(c *engine.Change) {
	cs.DeletedDependents.drop(c.Slot)
	cs.keys.reset(hadAt, c.Slot)
	cs.keys.reset(strandedAt, c.Slot)
	cs.keys.reset(stoppedCopyAt, c.Slot)
	if !c.Deleted && cs.m.Options.MovesTimers() { // This host is the owner now, so the timer must run here.
		cs.m.Out.Use(c.Slot, true)
	}
}
