package policy

import (
	"cmp"
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
)

// Some programs have a map for each CPU, and look up the flows of other hosts in a further map, the fallback map. A Map treats
// all of these as one kernel map, in which a key can have several copies (Options.Copies). An outdated copy must never count as
// a change. One rule ensures that:
//
//	A program wrote a copy that differs from the entry, unless the copy is older than the entry.
//
// Which copy is older is known without a clock. Each change that the Map learns of, also one that a
// program made to one copy, becomes the entry and is written to all others. Until the kernel has
// taken that write, the key waits, and its base is what the copies held before. After it,
// all copies are equal, and nothing older is left. So a scan or a lookup can treat any difference as a new change:
//
//   - Records are in the order of their times. No lookup decides between them, because each
//     copy holds what was written there last.
//   - Of several copies that a lookup reads, Newest chooses.
//   - The write of a program's change spares the copies that have changed again, see SelectCopies.
//   - A missing copy is a delete, if all maps have had the entry (hasAllCopies).
//   - An LRU map that is full enough may have evicted the copy instead. The copy then counts as deleted
//     only if a record says so. Otherwise an element is evicted or deleted once no copy is left.
//   - The kernel refused a write: copies of several ages may be left. The entry wins over all of
//     them until the kernel takes it. Only records count as changes.
//   - The first scan of another kernel map cannot tell the age of copies. The first one that it
//     reads becomes the entry if the store does not know the key, and is written over the others.
//     A set of maps of which some stay needs no first scan, see copies_regroup.go.
//
// With Options.Apart, entries of other members are written to the fallback map, and to copies of the
// key that are there already. No scan compares the fallback map, so that map cannot bring back a value.
// Such an entry counts as evicted from the watched map.
//
// HAZARD: a program changes a copy between the agent's read and write of that copy, while another copy has the entry. The
// write undoes the change.
//
// HAZARD: between two scans, and without records, programs write two copies of a key. One of the
// two wins, not always the later one. Likewise, a copy that no scan has read yet can win over an entry
// that arrives meanwhile.

// copiesNote is what a map with copies, or with a value for each CPU, notes about an unsettled key.
type copiesNote struct {
	cpu uint32 // This CPU ran the latest write whose value the hook could not report.
	// past has the contents that recorded changes have replaced in a per-CPU map. With copies, it has
	// those that have lost in Newest.
	past      []engine.Fingerprint
	firstRead bool // The first scan of the kernel map has found the difference.
}

func (m *Map) copiesPolicy() engine.Policy {
	return engine.Policy{Judge: m.judgeCopy, Observer: engine.Observer{
		Merged:  m.mergedCopy,
		Written: m.wroteCopies,
		Arrived: func(slot crdt.Slot) { m.copied.Remove(slot) },
		Freed:   func(slot crdt.Slot) { m.copied.Remove(slot) },
	}}
}

func (m *Map) judgeCopy(s *engine.Sighting) {
	s.Partial = true
	if s.Source != engine.FromLookup || !s.Known || s.Holds == engine.HoldsUnknown {
		return
	}
	delete(m.cpus.levellings, s.Slot)
	if m.Keys.Is(s.Slot, engine.Refused) && s.Unsettled.Touched == 0 { // The write may have left copies of several ages.
		s.Holds = engine.HoldsOlder
	}
}

// judgeMissingCopy explains why a scan has not read all copies of a key, if it can.
func (m *Map) judgeMissingCopy(s *engine.Sighting) {
	if s.Source != engine.FromScan || s.Present || s.Holds != engine.HoldsUnknown {
		return
	}
	if m.explainsMissingCopy(m.Scan, s.Slot) {
		s.Holds = engine.HoldsKnown
	} else if m.Options.Apart && s.Entry.Version.Member != m.Member && !s.Entry.Deleted {
		m.LRU.evict(s.Slot) // The fallback map has the element.
		s.Holds = engine.HoldsKnown
	}
}

// stampCopy has the entry written over a recorded change that is about to lose.
func (m *Map) stampCopy(c *engine.Change) bool {
	if s := c.Sighting; s.Source == engine.FromRecord && c.Known && c.Entry.Compare(c.Was) <= 0 {
		delete(m.cpus.levellings, c.Slot)
		m.WriteCopies(c.Slot, m.Values.Fingerprint(s.Content))
	}
	return true
}

// mergedCopy passes a program's change on to the other copies.
func (m *Map) mergedCopy(c *engine.Change) {
	if c.Cause != engine.ByProgram {
		return
	}
	s := c.Sighting
	before := m.Values.Fingerprint(engine.ContentOf(c.Was))
	if s.Source == engine.FromRecord {
		m.copyRecord(c.Slot, s.Record.Map, before, m.Keys.History(c.Slot).Applied)
		return
	}
	m.Level(c.Slot, before, noteOf[copiesNote](s.Unsettled).past...)
	m.WriteOthers(c.Slot, s)
}

func (m *Map) wroteCopies(w *engine.Write) {
	if w.Op.Err != nil {
		return
	}
	delete(m.cpus.levellings, w.Slot)
	if m.FullCopies > 1 {
		m.copied.Add(w.Slot)
	}
	if m.Options.Apart && !w.Op.Delete && m.Store.VersionAt(w.Slot).Member != m.Member {
		m.LRU.evict(w.Slot)
	}
}

// hasAllCopies reports whether all maps have had an entry, and no write or eviction is known to have followed.
func (m *Map) hasAllCopies(slot crdt.Slot) bool { return m.copied.Has(slot) && !m.Keys.Waits(slot) }

// AssumeAllCopies notes that all maps have had an entry in the agent's earlier run.
func (m *Map) AssumeAllCopies(slot crdt.Slot) { m.copied.Add(slot) }

// Newest returns the copy that counts as the key's content, out of those that a lookup has read. copies must not be empty.
// The result is absent if a program has deleted a copy, and no other copy has changed. unused is the HeldFingerprint of an
// unused element whose delete waits for this lookup, or 0.
func (m *Map) Newest(key []byte, copies []engine.Content, unused engine.Fingerprint) engine.Content {
	lacksCopy := len(copies) < m.FullCopies
	if len(copies) == 1 && !lacksCopy {
		return copies[0]
	}
	var entry engine.Content
	u := m.Unsettled.Find(key)
	slot, known := m.Store.Find(key)
	if known {
		e, _ := m.Store.At(slot)
		entry = engine.ContentOf(e)
		inNoUse := !slices.ContainsFunc(copies, func(c engine.Content) bool { return !m.Values.Holds(c, entry) })
		if lacksCopy && inNoUse && m.deletedCopy(slot, u) {
			return engine.Content{}
		}
	}
	rank := func(c engine.Content) int {
		switch {
		case unused != 0 && m.Values.HeldFingerprint(c) != unused:
			return 4 // A program uses this copy, although its entry is deleted.
		case m.Values.Same(c, entry):
			if m.Values.Holds(c, entry) {
				return 0
			}
			return 1
		case known && m.IsOlder(slot, u, m.Values.Fingerprint(c)):
			return 2 // The copy is older than the entry, which must overwrite it.
		}
		return 3
	}
	// An entry that lacked the latest time would make that copy look newly used, and never expire.
	newest := slices.MaxFunc(copies, func(a, b engine.Content) int {
		byTime := cmp.Compare(m.Values.Latest(a.Value), m.Values.Latest(b.Value))
		return cmp.Or(cmp.Compare(rank(a), rank(b)), byTime)
	})
	if u != nil {
		note := engine.MakeNote[copiesNote](u)
		note.past = nil
		for _, c := range copies {
			if !m.Values.Same(c, newest) {
				note.past = append(note.past, m.Values.Fingerprint(c))
			}
		}
	}
	return newest
}

// deletedCopy reports whether a program has deleted the copy that the key in slot lacks. u is nil
// for a settled key.
func (m *Map) deletedCopy(slot crdt.Slot, u *engine.UnsettledKey) bool {
	if !m.Capacity.lru {
		return m.hasAllCopies(slot)
	}
	if u == nil {
		return false
	}
	if u.Removed.ByProgram {
		return !m.Keys.Waits(slot)
	}
	if u.Removed.ByKernel {
		m.copied.Remove(slot)
	}
	return u.Differed && m.copyCannotBeEvicted(slot, noteOf[lruNote](u).had)
}

// copyCannotBeEvicted reports whether all LRU maps have had the key in slot, and have been too empty to
// evict since. had is an upper bound of their elements. If the kernel can have evicted a copy, the key
// must not count as deleted later, when the maps are emptier.
func (m *Map) copyCannotBeEvicted(slot crdt.Slot, had int) bool {
	if !m.Capacity.EvictsNothing(max(had, m.Capacity.MostElements())) {
		m.copied.Remove(slot)
	}
	return m.hasAllCopies(slot)
}

// sawCopy counts a copy of the key in slot, and reports whether the scan has now read all copies that the key should have.
func (m *Map) sawCopy(s *Scan, slot crdt.Slot) bool {
	if m.FullCopies <= 1 {
		return true
	}
	if s.copies == nil {
		s.copies = make([]uint32, s.Slots)
	}
	s.copies[slot]++
	complete := int(s.copies[slot]) >= m.FullCopies
	if complete && m.Capacity.lru && !m.Keys.Waits(slot) { // The saved state does not say which copies were evicted.
		m.copied.Add(slot)
	}
	return complete
}

// explainsMissingCopy reports whether a scan has read some copies of a key, and the lack of the others is no delete. If
// nothing shows that all hash maps have had the entry, it queues the entry for all maps. An evicted copy stays out.
func (m *Map) explainsMissingCopy(s *Scan, slot crdt.Slot) bool {
	switch {
	case s.copies == nil || s.copies[slot] == 0:
		return false
	case m.Capacity.lru:
		return !m.copyCannotBeEvicted(slot, s.MostElements)
	case m.hasAllCopies(slot):
		return false
	}
	if e, _ := m.Store.At(slot); m.Unsettled.Find(e.Key) == nil && !m.Options.SendOnly {
		m.Level(slot, engine.Absent)
	}
	return true
}

// WriteCopies queues a key's entry to be written over all its copies. before is what the outdated copies hold.
func (m *Map) WriteCopies(slot crdt.Slot, before engine.Fingerprint) {
	if !m.Keys.IsPending(slot) {
		m.Keys.Wait(slot, before)
	}
	m.Keys.Release(slot, engine.Evicted)
	m.Write(slot)
}

// Level notes that the kernel map already holds a key's entry, because a program wrote that value. If the key has several copies,
// Level queues a write over the others, which hold the content before, or one of the contents in read.
func (m *Map) Level(slot crdt.Slot, before engine.Fingerprint, read ...engine.Fingerprint) {
	if !m.Options.Copies {
		m.Keys.Synced(slot)
		return
	}
	complete := m.hasAllCopies(slot)
	m.WriteCopies(slot, before)
	outdated := append([]engine.Fingerprint{before, m.Keys.Base(slot)}, read...)
	m.willLevel(slot, levelling{outdated: outdated, complete: complete})
}

// OverwriteCopy queues a key's entry to be written over a copy of unknown age, which the first scan has read.
func (m *Map) OverwriteCopy(slot crdt.Slot, kernel engine.Content) {
	read := m.Values.Fingerprint(kernel)
	stemsFromCopy := m.Phase != Refilling && m.Store.VersionAt(slot) == m.ImportVersion()
	if stemsFromCopy {
		m.Level(slot, read, m.cpus.levellings[slot].outdated...)
	} else {
		m.WriteCopies(slot, read)
	}
}

// copyRecord queues the write of a key's entry after a record of the copy with the index source. before is the earlier entry's
// content. applied is what the agent may have written over the recorded change, or 0.
func (m *Map) copyRecord(slot crdt.Slot, source int, before, applied engine.Fingerprint) {
	m.WriteCopies(slot, before)
	if m.Keys.Is(slot, engine.Refused) { // The refused write may have overwritten the source.
		delete(m.cpus.levellings, slot)
		return
	}
	m.willLevel(slot, levelling{outdated: []engine.Fingerprint{applied}, recorded: true, source: source})
}

// SelectCopies returns nil unless the update of a key in Ready.Write passes a program's change on to the other copies.
// Otherwise the caller writes only the maps for whose index and content the result returns true. copies is what the maps hold
// now, with an absent content for a map that lacks the key.
//
// The source is the copy that the program has changed. The program may have changed or deleted it again, so the write spares
// it. The next scan or record shows that change.
func (m *Map) SelectCopies(key []byte, copies []engine.Content) func(index int, c engine.Content) bool {
	isOutdated := m.Levels(key)
	if isOutdated == nil {
		return nil
	}
	slot, _ := m.Store.Find(key)
	e, _ := m.Store.At(slot)
	l := m.cpus.levellings[slot]
	isEntry := func(c engine.Content) bool { return m.Values.Same(c, engine.ContentOf(e)) }
	if l.recorded { // No lookup has read the other copies, so a difference there is probably older than the record.
		return func(index int, c engine.Content) bool { return isOutdated(c) || (index != l.source && !isEntry(c)) }
	}

	// A lookup does not say which copy is the source.
	mayBeSource := func(c engine.Content) bool { return c.Present && (isEntry(c) || !isOutdated(c)) }
	existing := slices.DeleteFunc(slices.Clone(copies), func(c engine.Content) bool { return !c.Present })
	switch {
	case slices.ContainsFunc(copies, mayBeSource):
		return func(_ int, c engine.Content) bool { return !c.Present || isOutdated(c) }
	case len(existing) == 0 || (l.complete && len(existing) < len(copies)): // The source is deleted.
		return func(_ int, c engine.Content) bool { return c.Present }
	case m.Values.count(existing, m.Values.Fingerprint(existing[0])) == len(existing): // The source has its earlier value again.
		return func(_ int, c engine.Content) bool { return !c.Present }
	default: // The copies have several earlier values, and nothing shows which one is the source's.
		return nil
	}
}
