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
//   - In hash maps, a missing copy is a delete, see Map.FullCopies.
//   - In LRU maps, a missing copy is a delete only if a record says so. Otherwise an element is
//     evicted or deleted once no copy is left.
//   - The kernel refused a write: copies of several ages may be left. The entry wins over all of
//     them until the kernel takes it. Only records count as changes.
//   - The first scan of another kernel map cannot tell the age of copies. The first one that it
//     reads becomes the entry if the store does not know the key, and is written over the others.
//
// With Options.Apart, entries of other members are written to the fallback map, and to copies of the
// key that are there already. No scan compares the fallback map, so that map cannot bring back a value.
// Such an entry counts as evicted from the watched map.
//
// HAZARD: a program deletes one copy in an LRU map, and no record shows that. It looks like an eviction, so the key stays.
//
// HAZARD: a program updates a copy, and changes it in place before the agent has written the update to all copies. That write
// undoes the change. Only the write that follows an insert spares changed copies, see Map.Levels.
//
// HAZARD: between two scans, and without records, programs write two copies of a key. One of the
// two wins, not always the later one. Likewise, a copy that no scan has read yet can win over an entry
// that arrives meanwhile.

// Newest returns the copy that counts as the key's content, out of those that a lookup has read. copies must not be empty.
// The result is absent if a program has deleted a copy, and no other copy has changed.
func (m *Map) Newest(key []byte, copies []Content) Content {
	lacksCopy := len(copies) < max(m.FullCopies, m.LRUCopies)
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
	return slices.MaxFunc(copies, func(a, b Content) int {
		byTime := cmp.Compare(m.Values.latest(a.Value), m.Values.latest(b.Value))
		return cmp.Or(cmp.Compare(rank(a), rank(b)), byTime)
	})
}

// deletedCopy reports whether a program has deleted the copy that the key in slot lacks. u is nil
// for a settled key.
func (m *Map) deletedCopy(slot crdt.Slot, u *unsettledKey) bool {
	if m.LRUCopies == 0 {
		return m.keys.copied.has(slot)
	}
	recorded := u != nil && u.removedBy[byProgram]
	return recorded && !m.keys.waits(slot)
}

// countsAsAbsent reports whether the key in slot is settled, and deleted or evicted. With
// Options.Apart, the watched maps can still have copies of the entry, but no older ones.
func (m *Map) countsAsAbsent(slot crdt.Slot, key []byte) bool {
	if m.restored != nil || m.keys.pending(slot) || m.Unsettled.find(key) != nil {
		return false
	}
	e, _ := m.Store.At(slot)
	return e.Deleted || m.keys.is(slot, flagEvicted)
}

// sawCopy counts a copy of the key in slot, and reports whether the scan has now read all copies that the key should have.
func (s *Scan) sawCopy(slot crdt.Slot, want int) bool {
	if want <= 1 {
		return true
	}
	if s.copies == nil {
		s.copies = make([]uint32, s.slots)
	}
	s.copies[slot]++
	return int(s.copies[slot]) >= want
}

// completeCopies handles a key of which a scan has missed a copy. If nothing shows that all maps have had the entry, the missing
// copy is no delete. completeCopies then queues the entry for all maps, and returns true.
func (m *Map) completeCopies(s *Scan, slot crdt.Slot) bool {
	if s.copies == nil || s.copies[slot] == 0 || m.keys.copied.has(slot) {
		return false
	}
	if e, _ := m.Store.At(slot); m.Unsettled.find(e.Key) == nil && !m.options.SendOnly {
		m.Backlog.writeCopies(slot, absence)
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
// has queues a write of the entry over the other copies.
func (b *Backlog) has(slot crdt.Slot, before fingerprint) {
	if b.options.Copies {
		b.writeCopies(slot, before)
	} else {
		b.keys.synced(slot)
	}
}
