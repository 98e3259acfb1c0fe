package engine

import (
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
)

// Settle notes that Record has got every change from before watermark, and settles the keys whose
// lookup began before that time. wall converts boot time to wall time.
func (m *Map) Settle(watermark, now int64, wall func(boot int64) int64) {
	all := &m.Unsettled
	all.watermark = watermark
	waiting := all.lookedUp[:0]
	for i, l := range all.lookedUp {
		if l.at >= watermark {
			waiting = append(waiting, l)
			continue
		}
		if i%PrefetchKeys == 0 {
			m.Prefetch(len(all.lookedUp)-i, func(j int) []byte { return []byte(all.lookedUp[i+j].key.key) })
		}
		// The key may be settled already, or may have been looked up again.
		if u := l.key; !u.settled && u.Lookup != nil && u.LookupAt < watermark {
			m.key = append(m.key[:0], u.key...)
			m.SettleKey(m.key, u, now, wall)
		}
	}
	clear(all.lookedUp[len(waiting):])
	all.lookedUp = waiting
}

// SettleKey is the three-way merge for one key, whose content is u.Lookup. No record from before that
// lookup may be on its way.
func (m *Map) SettleKey(key []byte, u *UnsettledKey, now int64, wall func(boot int64) int64) {
	s := m.sight(FromLookup, key, *u.Lookup, m.Store.Locate(key), u.LookupAt, now)
	s.Unsettled = u
	s.Waits = s.Known && m.Keys.Waits(s.Slot)
	s.Holds = m.Compare(s)
	callAll(m.on.judge, s)
	if s.Action == Undo && !s.Known { // There is no entry to write.
		s.Action = Ignore
	}
	differs := s.Holds == HoldsChange || s.Holds == HoldsOlder
	if s.Action == Ignore && s.Present && s.Known && differs {
		s.Waits = m.Keys.IsPending(s.Slot) // An evicted entry is older than what a program has inserted since.
	}
	s.Verdict = s.Decide()
	if s.Verdict == VerdictLookup {
		m.Unsettled.Schedule(u, now+LookupDelay)
		return
	}
	m.endUnsettled(s)
	if s.Verdict == VerdictPublish && !m.publishLookup(s, wall) {
		s.Verdict = VerdictWrite
	}
	if s.Known && s.Verdict != VerdictPublish {
		m.keepEntry(s)
	}
	callAll(m.on.decided, s)
}

// Compare returns how the content of a Sighting FromLookup compares with the entry.
func (m *Map) Compare(s *Sighting) Holding {
	entry := ContentOf(s.Entry)
	switch same := m.Values.Same(s.Content, entry); {
	case same && s.Present && s.Waits && !m.Values.Holds(s.Content, entry):
		return HoldsOutdated
	case same:
		return HoldsEntry
	case s.Known && m.IsOlder(s.Slot, s.Unsettled, m.Values.Fingerprint(s.Content)):
		return HoldsOlder
	}
	return HoldsChange
}

// IsOlder reports whether a content is known to be older than the entry in a slot: it is the base, the
// agent has written it, or a program has written it concurrently. u is nil for a settled key.
func (m *Map) IsOlder(slot crdt.Slot, u *UnsettledKey, f Fingerprint) bool {
	if f == m.Keys.Base(slot) || f == m.Keys.writes.At(slot).Applied {
		return true
	}
	return u != nil && (slices.Contains(u.Bases, f) || slices.Contains(u.crossed, f))
}

// endUnsettled removes the key of a lookup from the unsettled ones.
func (m *Map) endUnsettled(s *Sighting) {
	u := s.Unsettled
	if s.Known {
		// If the content that the agent wrote shows up again, a program has written it.
		if applied := m.Keys.writes.At(s.Slot).Applied; applied != 0 && applied != m.Values.Fingerprint(s.Content) {
			m.Keys.ClearApplied(s.Slot, s.Now)
		}
		if u.Older != nil {
			m.Resave(s.Slot)
		}
	}
	m.Unsettled.Remove(u)
	if u.TouchedAgain {
		m.Unsettled.Touch(s.Key, u.Touched, s.Now).Removed.ByProgram = u.Removed.ByProgram
	}
}

// publishLookup gives a change that a lookup has read a version, merges it, and reports whether it won.
func (m *Map) publishLookup(s *Sighting, wall func(int64) int64) (won bool) {
	u := s.Unsettled
	var after crdt.Timestamp
	if m.kernelHadEntry(s) {
		after = s.Entry.Version.Time
	}
	at := u.LookupAt
	if u.Read == m.Values.Fingerprint(s.Content) {
		at = u.ReadAt
	}
	if u.Touched != 0 && (!s.Known || u.Touched > m.Keys.since.At(s.Slot)) {
		at = u.Touched
	}
	s.Wall = wall(s.Now)
	c, accepted := m.beginLocal(s, at, wall(at), after)
	if accepted && m.merge(c) {
		if !s.Partial {
			m.Keys.Synced(c.Slot)
		}
		m.Keys.SetSince(c.Slot, at, s.Now)
		last := m.Keys.changes.Edit(c.Slot)
		last.Captured, last.Deleted = at, !s.Present
	}
	_, won, _ = m.end(c)
	return won
}

// keepEntry carries out a Verdict that leaves the entry of a known key as it is.
func (m *Map) keepEntry(s *Sighting) {
	switch s.Verdict {
	case VerdictNone:
		// A program has written the entry's value, or has made an update that stays on this host.
		if s.Holds == HoldsEntry || (s.Holds == HoldsChange && s.Present) {
			m.Keys.Synced(s.Slot)
		}
	case VerdictEvict:
		m.Evict(s.Slot)
	case VerdictWrite:
		if !s.Waits || s.IsHeldBack() {
			m.Keys.Wait(s.Slot, m.Values.Fingerprint(s.Content))
		}
		m.Keys.Release(s.Slot, Evicted)
		if !s.Deferred {
			m.Write(s.Slot)
		}
	}
	m.Postpone(s.Slot)
}

// IsHeldBack reports whether the content differs from the entry, and does not count.
func (s *Sighting) IsHeldBack() bool {
	return s.Action == HoldBack && (s.Holds == HoldsChange || s.Holds == HoldsOlder)
}

// Evict notes that the kernel map has lost an entry, which is not written again.
func (m *Map) Evict(slot crdt.Slot) {
	m.Keys.Wait(slot, Absent)
	m.Keys.SetReason(slot, Evicted)
}

// Confirm takes the result of a lookup of Ready.Lookup, with a content for each CPU if those differ. It
// retains their memory.
//
// Usually the kernel map holds the entry. Then each known write came before the entry, and the key is
// settled without waiting for the watermark. A record that is still to come unsettles it again.
func (m *Map) Confirm(slot crdt.Slot, kernel []Content, now int64) {
	e, known := m.Store.At(slot)
	mustBeAbsent := m.backlog.inserts.Take(slot)
	isLate := m.backlog.late.Take(slot)
	if !known || (isLate && m.yieldsToWrite(slot, &e, kernel, now)) || len(kernel) > 1 {
		return
	}
	u := m.Unsettled.Find(e.Key)
	switch {
	case u == nil && mustBeAbsent:
		m.confirmInsert(slot, e.Key, kernel[0], now)
	case u == nil || u.Touched != 0:
	case m.Values.Same(kernel[0], ContentOf(e)):
		u.Lookup, u.CPUs = new(kernel[0]), nil
		m.SettleKey(e.Key, u, now, func(int64) int64 { return e.Version.Time.Wall })
	default:
		m.confirmOlder(slot, u, kernel[0])
	}
}

// confirmInsert writes an entry of CheckInsert, unless a program has inserted its key meanwhile.
func (m *Map) confirmInsert(slot crdt.Slot, key []byte, kernel Content, now int64) {
	switch isDue := m.Keys.IsQueued(slot) || m.Keys.Is(slot, Refused); {
	case !isDue || m.Keys.Base(slot) != Absent:
	case kernel.Present: // The record may be lost, or may lack the value.
		m.Keys.Unqueue(slot)
		m.Unsettled.Add(key, now)
	default:
		m.Write(slot)
	}
}

// confirmOlder notes the content of an unsettled key, if it is older than the entry. The entry is saved
// with that content, or the agent's next run would take it for a change during the downtime.
func (m *Map) confirmOlder(slot crdt.Slot, u *UnsettledKey, kernel Content) {
	f := m.Values.Fingerprint(kernel)
	wasCrossed := slices.Contains(u.crossed, f)
	u.Older, u.crossed = nil, nil // The lookup has ruled out all other contents.
	// The content of a concurrent change is not certainly older, because a program may have written it again.
	isOlder := m.IsOlder(slot, u, f)
	if isOlder {
		u.Older = &kernel
		m.Save(slot)
	}
	if isOlder || wasCrossed {
		u.crossed = []Fingerprint{f}
	}
}

// Expects reports whether a key is known to have had a content: a scan has read it, or it is the base.
func (m *Map) Expects(key []byte, kernel Content) bool {
	f := m.Values.Fingerprint(kernel)
	if u := m.Unsettled.Find(key); u != nil && u.Read == f {
		return true
	}
	slot, known := m.Store.Find(key)
	return known && m.Keys.Base(slot) == f
}
