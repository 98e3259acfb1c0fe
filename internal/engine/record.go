package engine

import (
	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// Records can arrive late, and in another order than their writes. Two things give an order:
//
//   - A record that arrives now is newer than each event before the watermark.
//   - A context is one thread, or the softirqs of one CPU. The records of one known context arrive in
//     the order of their writes (mapwatch.Context.Ordered).
//
// Two writes cross if neither rule orders them. A lookup then shows which one the kernel map holds.

// Record takes one change that a hook has reported. wall is r.Captured as wall time. If the change has
// become the key's entry, Record returns its slot and true. It does not retain the memory of r.
func (m *Map) Record(r *mapwatch.Change, wall, now int64) (slot crdt.Slot, won bool) {
	if r.Kind == mapwatch.Deleted && !m.Array { // An eviction frees no capacity, because an insert has caused it.
		m.GainCapacity(1)
	}
	s := m.sight(FromRecord, r.Key, Content{r.Kind == mapwatch.Updated, r.Value}, m.Store.Locate(r.Key), r.Captured, now)
	s.Record, s.Wall = *r, wall
	s.Holds = m.compareRecord(s)
	callAll(m.on.judge, s)
	crossed := m.order(s)
	s.Verdict = s.Decide()
	switch s.Verdict {
	case VerdictPublish:
		slot, won = m.publishRecord(s, crossed)
	case VerdictLookup:
		m.unsettleRecord(s)
	case VerdictWrite:
		m.restoreRecord(s)
	case VerdictEvict:
		m.Evict(s.Slot)
		m.Unsettled.Again(s.Key, now)
	case VerdictNone:
		if s.Holds == HoldsEntry {
			m.Keys.noteChange(s.Slot, lastChange{Captured: s.At, context: r.Context}, now)
			m.Unsettled.Again(s.Key, now)
		}
	}
	callAll(m.on.decided, s)
	return slot, won
}

// compareRecord returns what a record shows by itself.
func (m *Map) compareRecord(s *Sighting) Holding {
	// With NoValues, updates reach the store only through lookups, and a delete must not overtake them.
	if kind := s.Record.Kind; kind == mapwatch.Touched || (kind == mapwatch.Deleted && m.NoValues) {
		return HoldsUnread
	}
	// Without a filter, even a write of the same value is a change.
	compares := m.Values.Stored != nil && s.Present && s.Known && !m.Keys.Waits(s.Slot)
	if compares && m.Values.Same(s.Content, ContentOf(s.Entry)) {
		return HoldsEntry
	}
	return HoldsChange
}

// order corrects s.Holds by the other writes of the key. If two programs have written the key at once,
// it returns the contents that the kernel map may hold now.
func (m *Map) order(s *Sighting) (crossed []Fingerprint) {
	switch {
	case s.Holds == HoldsUnread, s.Holds == HoldsKnown:
		return nil
	case s.Action == Evict, s.Action == HoldBack:
		s.Holds = m.afterRemoval(s)
		return nil
	case !s.Known, s.Action != Publish:
		s.Holds = HoldsChange
		return nil
	}
	h := m.Keys.History(s.Slot)
	duringAgentsWrite := h.Applied != 0 && h.ApplyStart <= s.At && s.At <= h.ApplyEnd
	if s.Record.Context == mapwatch.ContextUnknown && duringAgentsWrite && m.Values.Fingerprint(s.Content) == h.Applied {
		s.Holds = HoldsEcho
		return nil
	}
	if s.Partial || !m.mayCross(&h, s) {
		return nil
	}
	// If the key is settled and the value is unchanged, both writes have the same value.
	if s.Holds != HoldsChange && m.Unsettled.Find(s.Key) == nil {
		return nil
	}
	if s.Holds == HoldsEntry {
		s.Holds = HoldsRewrite
	}
	crossed = []Fingerprint{m.Values.Fingerprint(ContentOf(s.Entry)), m.Values.Fingerprint(s.Content)}
	if m.Keys.IsPending(s.Slot) { // The base is what the other program has written.
		crossed = append(crossed, m.Keys.Base(s.Slot))
	}
	return crossed
}

// mayCross reports whether a recorded change may have preceded the key's latest one.
func (m *Map) mayCross(h *History, s *Sighting) bool {
	return h.Captured >= m.Unsettled.watermark && h.Captured != 0 && !h.context.Ordered(s.Record.Context)
}

// afterRemoval returns what the kernel map holds after a recorded removal that leaves the entry alive.
func (m *Map) afterRemoval(s *Sighting) Holding {
	if !s.Known {
		return HoldsKnown // The insert was not replicated.
	}
	h := m.Keys.History(s.Slot)
	crossesAgent := h.ApplyEnd != 0 && h.ApplyEnd >= m.Unsettled.watermark
	orderUnknown := m.mayCross(&h, s) || crossesAgent || s.At < h.Since
	// If the entry is a tombstone or still waits, the removed element was an older one.
	concernsOlder := s.Entry.Deleted || (m.Keys.Waits(s.Slot) && s.Action == Evict)
	if concernsOlder || orderUnknown || s.Partial {
		return HoldsUnknown
	}
	return HoldsChange
}

// unsettleRecord schedules a lookup for a record that does not show what the key holds now.
func (m *Map) unsettleRecord(s *Sighting) {
	if s.Holds == HoldsUnread {
		s.Unsettled = m.Unsettled.Touch(s.Key, s.At, s.Now)
		removed := &s.Unsettled.Removed
		removed.ByProgram = removed.ByProgram || s.Record.Kind == mapwatch.Deleted
		return
	}
	u := m.Unsettled.Add(s.Key, s.Now)
	s.Unsettled = u
	if s.Action == Publish {
		return
	}
	u.Removed.ByKernel = s.Action == Evict
	u.Removed.HeldBack = s.Action == HoldBack
	if u.Lookup != nil { // That lookup may have preceded the removal.
		m.Unsettled.Schedule(u, s.Now+LookupDelay)
	}
}

// restoreRecord has the entry written over a recorded change.
func (m *Map) restoreRecord(s *Sighting) {
	if s.Action == HoldBack {
		m.Keys.Wait(s.Slot, Absent)
		m.Write(s.Slot)
		m.Unsettled.Again(s.Key, s.Now)
		return
	}
	// A lookup comes first, because the program may have changed the key again.
	if !s.Present {
		m.Unsettled.Again(s.Key, s.Now)
	}
	m.Unsettled.Add(s.Key, s.Now).Removed.ByProgram = !s.Present
}

// beginLocal returns the Change that publishes the content of s, and whether all policies accept it.
func (m *Map) beginLocal(s *Sighting, at, wall int64, after crdt.Timestamp) (_ *Change, accepted bool) {
	e := crdt.Entry{Key: s.Key, Value: s.Value, Deleted: !s.Present, Version: m.Stamps.Version(wall, after)}
	c := m.begin(ByProgram, &e, s.spot, s.Now)
	c.Sighting, c.At, c.Wall, c.After = s, at, wall, after
	return c, allAgree(m.on.stamp, c)
}

// publishRecord gives a recorded change a version, and merges it. crossed is the result of order.
func (m *Map) publishRecord(s *Sighting, crossed []Fingerprint) (slot crdt.Slot, won bool) {
	// A write that followed the entry in this kernel map is newer, whatever the clocks say. Any other
	// write is concurrent, and keeps its own time.
	var after crdt.Timestamp
	if m.kernelHadEntry(s) && s.At >= m.Keys.since.At(s.Slot) {
		after = s.Entry.Version.Time
	}
	c, accepted := m.beginLocal(s, s.At, s.Wall, after)
	if accepted {
		m.merge(c)
		m.afterRecord(c, crossed)
	}
	slot, won, _ = m.end(c)
	return slot, won
}

// kernelHadEntry reports whether the kernel map has held the entry of a key.
func (m *Map) kernelHadEntry(s *Sighting) bool {
	return s.Known && (s.Entry.Version.Member == m.Member || m.Keys.HadEntry(s.Slot))
}

// afterRecord notes what the kernel map holds once a recorded change has won or lost the merge.
func (m *Map) afterRecord(c *Change, crossed []Fingerprint) {
	s := c.Sighting
	if c.Err != nil || (!c.Known && !c.Won) { // The change is older than the collected tombstones.
		m.Unsettled.Add(c.Key, c.Now)
		return
	}
	h := m.Keys.History(c.Slot)
	crossesAgent := h.Applied != 0 && h.ApplyEnd >= m.Unsettled.watermark
	if h.Applied != 0 && !crossesAgent {
		m.Keys.ClearApplied(c.Slot, c.Now)
	}
	m.Keys.noteChange(c.Slot, lastChange{s.At, !s.Present, s.Record.Context}, c.Now)
	if c.Won {
		m.Keys.SetSince(c.Slot, s.At, c.Now)
	}
	m.Unsettled.Again(c.Key, c.Now)
	if s.Partial {
		return
	}
	if c.Won {
		m.Keys.Synced(c.Slot)
	} else if m.Keys.Waits(c.Slot) {
		m.Keys.Release(c.Slot, Evicted)
		m.Keys.Wait(c.Slot, m.Values.Fingerprint(s.Content))
	}
	if isOrdered := c.Won && !crossesAgent && crossed == nil; isOrdered && !c.Verify {
		return
	}
	u := m.Unsettled.Add(c.Key, c.Now)
	// An update may have preceded the delete that it crosses. A missing element is then no eviction.
	u.Removed.ByProgram = !s.Present || (h.Deleted && h.Captured >= m.Unsettled.watermark)
	u.crossed = append(u.crossed, crossed...)
	m.Check(c.Slot) // Usually this lookup settles the key at once, and before the entry is saved.
}
