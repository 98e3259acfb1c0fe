package reconcile

import (
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
)

// restored is what the Past of a Map says about the kernel map. Once the first scan of the kernel map is over,
// Map.restored is nil, and its methods return false.
type restored struct {
	store  *crdt.Store
	values *Values
	uses   *listUses
	member string // this member's ID

	same   bool      // See Opening.Proved. Otherwise the age of the kernel map's contents is unknown.
	keys   standings // The kernel map may not hold these entries.
	lacked slotSet   // The kernel map lacked these keys when mergeUnwritten got their entries.

	// moved has one function for each clock change whose outdated times may still be in the kernel map. Given an entry's value,
	// it returns what a scan reads from an element that was written before that change.
	moved []func(dst, value []byte) []byte

	// staleValues says that a stored entry overwrites a differing value in the kernel map, and staleDeletes that it restores a
	// missing element. They are set if such a difference is not a new change of a program, for example because the options before
	// a reload did not replicate such changes.
	staleValues, staleDeletes bool
	otherPolicies             bool // One of the two is set because of Opening.Was.

	behind *Behind // nil unless the disk had stalled, so that the saved state lacks recent changes
	// watched is the wall time until which an agent watched the kernel map, or 0 if that is unknown.
	watched int64

	began int64 // boot time: when this run began, see ExpectReplay
	// written has, for each key whose records are replayed, the contents that the earlier run may have left in the kernel map.
	// It is nil if no records are replayed.
	written map[crdt.Slot][]fingerprint
}

// stayed reports whether the Past proves what the kernel map had.
func (r *restored) stayed() bool { return r != nil && r.same }

// replaced reports whether the Past has entries, and proves nothing about the kernel map.
func (r *restored) replaced() bool { return r != nil && !r.same }

// mayBeUnwritten reports whether the earlier run may have failed to write the entry in a slot to the kernel map.
func (r *restored) mayBeUnwritten(slot crdt.Slot) bool {
	return r != nil && r.keys.unwritten.has(slot)
}

// hasOlder reports whether kernel, the content that a scan has read, is older than the restored entry in slot. If not, a program
// has written the key since the entry was made.
func (r *restored) hasOlder(slot crdt.Slot, kernel Content) bool {
	if r == nil {
		return false
	}
	if kernel.Present && r.staleValues || !kernel.Present && r.staleDeletes {
		return true
	}
	s := r.keys.at(slot)
	holds := func(older Content) bool {
		return r.values.holds(kernel, older) || r.holdsMoved(kernel, older) || r.uses.isUse(older, kernel)
	}
	return s.Waiting || slices.ContainsFunc(s.Older, holds) || r.hasMoved(slot, kernel)
}

// hasMoved reports whether the entry in slot is another member's, and the scanned content kernel differs from it only in time
// fields that were written before a clock change.
func (r *restored) hasMoved(slot crdt.Slot, kernel Content) bool {
	if r == nil {
		return false
	}
	e, known := r.store.At(slot)
	return known && e.Version.Member != r.member && r.holdsMoved(kernel, contentOf(e))
}

// holdsMoved reports whether the scanned content kernel differs from c only in time fields that were written before a clock
// change.
func (r *restored) holdsMoved(kernel, c Content) bool {
	if !kernel.Present || !c.Present {
		return false
	}
	var value []byte
	for _, reread := range slices.Backward(r.moved) {
		if value = reread(value[:0], c.Value); r.values.holds(kernel, Content{true, value}) {
			return true
		}
	}
	return false
}

// restore prepares the first scan of a Map whose Past has entries.
func (m *Map) restore(past *Past, how Opening) {
	r := &restored{store: m.Store, values: &m.Values, uses: &m.uses, member: m.member, same: how.Proved, moved: how.Moved}
	m.restored = r
	if r.same {
		r.keys = past.standings
		r.behind = past.Behind
		r.watched = m.lastWatched()
		r.overrule(how.Was, m.Policies())
	}
	if r.isBehind() && r.behind.TookOver {
		r.staleDeletes = true
	}
	for slot := range m.Store.Slots() {
		e, known := m.Store.At(slot)
		if !known {
			continue
		}
		m.LRU.restored(slot, &e)
		if r.same {
			m.resumeStanding(slot, &e)
		} else if !e.Deleted {
			m.assumeUnwritten(slot, &e)
		}
	}
}

// lastWatched returns the wall time at which this member last took part in the map. It has announced no
// later watermark.
func (m *Map) lastWatched() int64 {
	p := m.Store.Progress()
	return max(p.Seen(m.member), p.Has(m.member))
}

// overrule makes the entries win over the differences that the earlier policies did not replicate.
// Such a difference, like a delete that stayed on this host, can be of any age.
func (r *restored) overrule(was *Policies, is Policies) {
	if was == nil {
		return
	}
	deletesWereLocal := was.Deletes.isLocal() && was.Deletes != is.Deletes
	evictionsWereLocal := is.EvictDeletes && !was.EvictDeletes
	r.staleValues = was.Updates.isLocal() && was.Updates != is.Updates
	r.staleDeletes = deletesWereLocal || evictionsWereLocal
	r.otherPolicies = r.staleValues || r.staleDeletes
}

// resumeStanding reduces the Standing of an entry to what the first scan needs.
func (m *Map) resumeStanding(slot crdt.Slot, e *crdt.Entry) {
	r := m.restored
	isPlain := !r.keys.unwritten.has(slot) && !r.keys.outlived.has(slot)
	if isPlain && !m.options.Copies && (m.Conns.Stale.resumed || e.Version.Member != m.member) { // Most entries end here.
		return
	}
	s := r.keys.at(slot)
	if r.isBehind() && r.behind.TookOver {
		s.Waiting = false
	}
	if e.IsDrop() {
		// The entry was dropped from the store to save memory, and its element stayed in the kernel map. The element's content
		// must not count as a new change.
		s.Waiting = s.Waiting || s.Outlived
	}
	// An entry with this member's version came from the kernel map, so the kernel has had it. There are three exceptions. A
	// concurrent older write may have replaced it in the kernel. A tombstone that is old enough to be collected may have come
	// from another member, even in this member's name. And if the kernel map has several copies of a key, only one of them had
	// the entry.
	learned := e.Deleted && e.Version.Time.Wall <= m.Store.Progress().Floor()
	ours := e.Version.Member == m.member && !learned && !s.Outlived && !m.options.Copies
	m.Conns.restored(slot, e, ours, s.Outlived)
	if s.Waiting || (len(s.Older) > 0 && !ours) {
		r.keys.set(slot, s)
		return
	}
	r.keys.remove(slot)
	if m.options.Copies && !m.Capacity.lru && !r.isBehind() {
		m.keys.copied.add(slot)
	}
}

// assumeUnwritten marks a live entry as not yet written, until the first scan shows what the kernel map really holds.
//
// If there is no kernel map yet, the map to come may hold the entry's present value. The tombstone of a key
// that is deleted meanwhile is then kept until the first scan, so that the old value cannot return.
func (m *Map) assumeUnwritten(slot crdt.Slot, e *crdt.Entry) {
	prior := absence
	if m.unbound {
		prior = m.Values.fingerprint(contentOf(*e))
	}
	m.keys.wait(slot, prior)
}

// mergeUnwritten merges an entry into a closed Map whose kernel map may return. The entry then wins over
// its element, because a program's change there is of unknown age, and may be only a packet's timestamp.
func (m *Map) mergeUnwritten(e crdt.Entry) (slot crdt.Slot, won bool, err error) {
	cur, known := m.Store.Get(e.Key)
	slot, won, err = m.Store.Merge(e)
	if !won {
		return slot, false, err
	}
	r := m.restored
	if !r.mayBeUnwritten(slot) {
		r.lacked.put(slot, !known || cur.Deleted)
	}
	// A key that comes and goes meanwhile must not keep its tombstone.
	r.keys.set(slot, Standing{Waiting: !e.Deleted || !r.lacked.has(slot)})
	return slot, true, nil
}

// Imported notes that the first scan of the kernel map is over.
func (m *Map) Imported() {
	m.Conns.importEnding()
	m.restored = nil
	m.Loader.imported()
	m.LRU.imported()
	m.Conns.imported()
	m.FirstRead.earlier = nil
	m.FirstRead.converted = Converted{}
	m.restateImported()
}

// overwrite queues an entry to be written over the older content that the first scan has read.
func (m *Map) overwrite(slot crdt.Slot, kernel Content, now int64) {
	if m.options.Copies && !m.restored.stayed() {
		m.overwriteCopy(slot, kernel)
		return
	}
	if !m.options.SendOnly && m.restored.hasMoved(slot, kernel) {
		// The element differs from its entry only in times from before a clock change. Backlog.WriteMoved rewrites it later.
		m.keys.waitMoved(slot, m.Values.fingerprint(kernel), m.Values.heldFingerprint(kernel))
		return
	}
	m.keys.wait(slot, m.Values.fingerprint(kernel))
	if m.Conns.postponesRestoredDelete(slot, kernel, now) {
		return
	}
	m.writeRestored(slot)
}

// writeRestored queues an entry of an earlier run to be written to the kernel.
func (m *Map) writeRestored(slot crdt.Slot) {
	if m.Conns.isLapsed(slot) && m.keys.prior(slot) == absence {
		return
	}
	m.Backlog.write(slot)
	if m.options.SendOnly { // The entry will never be written, and the next run must know that.
		m.out.Save = append(m.out.Save, slot)
	}
}
