package reconcile

import (
	"cmp"
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
)

// Some programs have a map for each CPU, and look up the flows of other hosts in a further map, the fallback map. A Map treats
// all of these as one kernel map, in which a key can have several copies (Options.Copies). An outdated copy must never count as
// a change. One rule ensures that:
//
//	A program wrote a copy that differs from the entry, unless the copy is older than the entry.
//
// Which copy is older is known without a clock. Each change that the Map learns of, also one that a
// program made to one copy, becomes the entry and is written to all others. Until the kernel has
// taken that write, the key waits, and keyTable.prior is what the copies held before. After it,
// all copies are equal, and nothing older is left. So a scan or a lookup can treat any difference as a new change:
//
//   - Records are in the order of their times. No lookup decides between them, because each
//     copy holds what was written there last.
//   - Of several copies that a lookup reads, Newest chooses.
//   - The write of a program's change spares the copies that have changed again, see SelectCopies.
//   - A missing copy is a delete, if all maps have had the entry (keyTable.copied).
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

// Newest returns the copy that counts as the key's content, out of those that a lookup has read. copies must not be empty.
// The result is absent if a program has deleted a copy, and no other copy has changed.
func (m *Map) Newest(key []byte, copies []Content) Content {
	lacksCopy := len(copies) < m.FullCopies
	if len(copies) == 1 && !lacksCopy {
		return copies[0]
	}
	var entry Content
	var older []fingerprint
	u := m.Unsettled.find(key)
	if u != nil {
		older = append(older, u.crossed...)
	}
	if slot, known := m.Store.Find(key); known {
		e, _ := m.Store.At(slot)
		entry = contentOf(e)
		older = append(older, m.keys.recent(slot).applied, m.keys.prior(slot))
		inNoUse := !slices.ContainsFunc(copies, func(c Content) bool { return !m.Values.holds(c, entry) })
		if lacksCopy && inNoUse && m.deletedCopy(slot, u) {
			return Content{}
		}
	}
	rank := func(c Content) int {
		switch {
		case u != nil && u.held != 0 && m.Values.heldFingerprint(c) != u.held:
			return 4 // A program uses this copy, although its entry is deleted.
		case m.Values.Same(c, entry):
			if m.Values.holds(c, entry) {
				return 0
			}
			return 1
		case slices.Contains(older, m.Values.fingerprint(c)):
			return 2 // The copy is older than the entry, which must overwrite it.
		}
		return 3
	}
	// An entry that lacked the latest time would make that copy look newly used, and never expire.
	newest := slices.MaxFunc(copies, func(a, b Content) int {
		byTime := cmp.Compare(m.Values.latest(a.Value), m.Values.latest(b.Value))
		return cmp.Or(cmp.Compare(rank(a), rank(b)), byTime)
	})
	if u != nil {
		u.past = u.past[:0]
		for _, c := range copies {
			if !m.Values.Same(c, newest) {
				u.past = append(u.past, m.Values.fingerprint(c))
			}
		}
	}
	return newest
}

// deletedCopy reports whether a program has deleted the copy that the key in slot lacks. u is nil
// for a settled key.
func (m *Map) deletedCopy(slot crdt.Slot, u *unsettledKey) bool {
	if !m.Capacity.lru {
		return m.keys.copied.has(slot)
	}
	if u == nil {
		return false
	}
	if u.removedBy[byProgram] {
		return !m.keys.waits(slot)
	}
	if u.removedBy[byKernel] {
		m.keys.copied.remove(slot)
	}
	return u.scan != scanNone && m.copyCannotBeEvicted(slot, u.had)
}

// copyCannotBeEvicted reports whether all LRU maps have had the key in slot, and have been too empty to
// evict since. had is an upper bound of their elements. If the kernel can have evicted a copy, the key
// must not count as deleted later, when the maps are emptier.
func (m *Map) copyCannotBeEvicted(slot crdt.Slot, had int) bool {
	if !m.Capacity.evictsNothing(max(had, m.Capacity.mostElements())) {
		m.keys.copied.remove(slot)
	}
	return m.keys.copied.has(slot)
}

// sawCopy counts a copy of the key in slot, and reports whether the scan has now read all copies that the key should have.
func (m *Map) sawCopy(s *Scan, slot crdt.Slot) bool {
	if m.FullCopies <= 1 {
		return true
	}
	if s.copies == nil {
		s.copies = make([]uint32, s.slots)
	}
	s.copies[slot]++
	complete := int(s.copies[slot]) >= m.FullCopies
	if complete && m.Capacity.lru && !m.keys.waits(slot) { // The saved state does not say which copies were evicted.
		m.keys.copied.add(slot)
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
		return !m.copyCannotBeEvicted(slot, s.had)
	case m.keys.copied.has(slot):
		return false
	}
	if e, _ := m.Store.At(slot); m.Unsettled.find(e.Key) == nil && !m.options.SendOnly {
		m.has(slot, absence)
	}
	return true
}

// writeCopies queues a key's entry to be written over all its copies. The argument before is the fingerprint of what the
// outdated copies hold.
func (b *Backlog) writeCopies(slot crdt.Slot, before fingerprint) {
	if !b.keys.pending(slot) {
		b.keys.wait(slot, before)
	}
	b.keys.unset(slot, flagEvicted)
	b.write(slot)
}

// has notes that the kernel map already holds a key's entry, because a program wrote that value. If the key has several copies,
// has queues a write over the others, which hold the content before, or one of the contents in read.
func (m *Map) has(slot crdt.Slot, before fingerprint, read ...fingerprint) {
	if !m.options.Copies {
		m.keys.synced(slot)
		return
	}
	complete := m.keys.copied.has(slot)
	m.Backlog.writeCopies(slot, before)
	outdated := append([]fingerprint{before, m.keys.prior(slot)}, read...)
	m.willLevel(slot, levelling{outdated: outdated, complete: complete})
}

// overwriteCopy queues a key's entry to be written over a copy of unknown age, which the first scan has read.
func (m *Map) overwriteCopy(slot crdt.Slot, kernel Content) {
	read := m.Values.fingerprint(kernel)
	stemsFromCopy := !m.restored.replaced() && m.Store.VersionAt(slot) == m.Conns.Preexisting.version()
	if stemsFromCopy {
		m.has(slot, read, m.cpus.levellings[slot].outdated...)
	} else {
		m.Backlog.writeCopies(slot, read)
	}
}

// copyRecord queues the write of a key's entry after a record of the copy with the index source. before is the earlier entry's
// content. applied is what the agent may have written over the recorded change, or 0.
func (m *Map) copyRecord(slot crdt.Slot, source int, before, applied fingerprint) {
	m.Backlog.writeCopies(slot, before)
	if m.keys.is(slot, flagFailed) { // The refused write may have overwritten the source.
		delete(m.cpus.levellings, slot)
		return
	}
	m.willLevel(slot, levelling{outdated: []fingerprint{applied}, recorded: true, source: source})
}

// SelectCopies returns nil unless the update of a key in Ready.Write passes a program's change on to the other copies.
// Otherwise the caller writes only the maps for whose index and content the result returns true. copies is what the maps hold
// now, with an absent content for a map that lacks the key.
//
// The source is the copy that the program has changed. The program may have changed or deleted it again, so the write spares
// it. The next scan or record shows that change.
func (m *Map) SelectCopies(key []byte, copies []Content) func(index int, c Content) bool {
	isOutdated := m.Levels(key)
	if isOutdated == nil {
		return nil
	}
	slot, _ := m.Store.Find(key)
	e, _ := m.Store.At(slot)
	l := m.cpus.levellings[slot]
	isEntry := func(c Content) bool { return m.Values.Same(c, contentOf(e)) }
	if l.recorded { // No lookup has read the other copies, so a difference there is probably older than the record.
		return func(index int, c Content) bool { return isOutdated(c) || (index != l.source && !isEntry(c)) }
	}

	// A lookup does not say which copy is the source.
	mayBeSource := func(c Content) bool { return c.Present && (isEntry(c) || !isOutdated(c)) }
	existing := slices.DeleteFunc(slices.Clone(copies), func(c Content) bool { return !c.Present })
	switch {
	case slices.ContainsFunc(copies, mayBeSource):
		return func(_ int, c Content) bool { return !c.Present || isOutdated(c) }
	case len(existing) == 0 || (l.complete && len(existing) < len(copies)): // The source is deleted.
		return func(_ int, c Content) bool { return c.Present }
	case m.Values.count(existing, m.Values.fingerprint(existing[0])) == len(existing): // The source has its earlier value again.
		return func(_ int, c Content) bool { return !c.Present }
	default: // The copies have several earlier values, and nothing shows which one is the source's.
		return nil
	}
}
