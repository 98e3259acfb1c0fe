package reconcile

import (
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
)

// restored is the state that the agent's earlier run has left. Once the first scan of the kernel map is over, Map.restored is
// nil, and its methods return false.
type restored struct {
	store  *crdt.Store
	values *Values
	member string // this member's ID

	floor int64                  // the earlier run had collected the tombstones up to this wall time
	same  bool                   // the kernel map is still that of the earlier run; otherwise the age of its contents is unknown
	keys  map[crdt.Slot]Standing // entries that the kernel may not hold

	// moved has one function for each clock change whose outdated times may still be in the kernel map. Given an entry's value,
	// it returns what a scan reads from an element that was written before that change.
	moved []func(dst, value []byte) []byte

	// staleValues says that a stored entry overwrites a differing value in the kernel map, and staleDeletes that it restores a
	// missing element. They are set if such a difference is not a new change of a program, for example because the options before
	// a reload did not replicate such changes.
	staleValues, staleDeletes bool

	behind *Behind // nil unless the disk had stalled, so that the saved state lacks recent changes

	began int64 // boot time: when this run began, see ExpectReplay
	// written has, for each key whose records are replayed, the contents that the earlier run may have left in the kernel map.
	// It is nil if no records are replayed.
	written map[crdt.Slot][]fingerprint
}

// stayed reports whether the kernel map is still the one of the earlier run.
func (r *restored) stayed() bool { return r != nil && r.same }

// replaced reports whether the kernel map is another one than that of the earlier run.
func (r *restored) replaced() bool { return r != nil && !r.same }

// obsolete reports whether e is a saved tombstone that need not be restored, because the store would collect it at once. The
// on-disk journal of a busy map has more such tombstones than the store ever held at one time, and the store would not release
// the memory that they took.
func (r *restored) obsolete(e crdt.Entry, s Standing) bool {
	applied := r.same && !s.Waiting && len(s.Older) == 0
	return applied && e.Deleted && !Dropped(e) && r.floor > 0 && e.Version.Time.Wall <= r.floor
}

// mayBeUnwritten reports whether the earlier run may have failed to write the entry in a slot to the kernel map.
func (r *restored) mayBeUnwritten(slot crdt.Slot) bool {
	if r == nil {
		return false
	}
	_, mayBeUnwritten := r.keys[slot]
	return mayBeUnwritten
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
	s := r.keys[slot]
	holds := func(older Content) bool { return r.values.holds(kernel, older) || r.holdsMoved(kernel, older) }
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

// BeginRestore announces that Restore is about to get the entries of an earlier run. same says whether the kernel map is still
// that of the earlier run. floor is the wall time up to which that run had collected tombstones. moved has one function for each
// clock change after which the kernel map may still hold outdated times, the latest last. These are the functions that were
// passed to ClocksMoved.
func (m *Map) BeginRestore(same bool, floor int64, moved ...func(dst, value []byte) []byte) {
	m.restored = &restored{
		store: m.Store, values: &m.Values, member: m.member,
		floor: floor, same: same, keys: make(map[crdt.Slot]Standing), moved: moved,
	}
}

// Restore merges one entry of an earlier run. The Map retains the memory of s. The error wraps crdt.ErrShape if the entry does
// not fit the map.
func (m *Map) Restore(e crdt.Entry, s Standing) error {
	if m.totals != nil {
		return m.totals.restore(e)
	}
	if b := m.restored.behind; b != nil {
		if b.wouldExpire(e, &m.options) {
			return nil
		}
		s.Waiting = s.Waiting && !b.TookOver
	}
	if m.restored.obsolete(e, s) && !m.fillsInitial() {
		return nil
	}
	slot, won, err := m.Store.Merge(e)
	if err != nil || !won {
		return err
	}
	if !s.isPlain() {
		m.keys.saved.noted.add(slot)
	}
	m.LRU.restored(slot, &e)
	if Dropped(e) {
		// The entry was dropped from the store to save memory, and its element stayed in the kernel map. The element's content
		// must not count as a new change.
		s.Waiting = s.Waiting || s.Outlived
	}
	// An entry with this member's version came from the kernel map, so the kernel has had it. There are three exceptions. A
	// concurrent older write may have replaced it in the kernel. A tombstone that is old enough to be collected may have come
	// from another member, even in this member's name. And if the kernel map has several copies of a key, only one of them had
	// the entry.
	learned := e.Deleted && e.Version.Time.Wall <= m.restored.floor
	ours := e.Version.Member == m.member && !learned && !s.Outlived && !m.options.Copies
	m.Conns.restored(slot, &e, ours, s.Outlived)
	if m.restored.same && (s.Waiting || len(s.Older) > 0 && !ours) {
		m.restored.keys[slot] = s
	} else if m.restored.same && m.options.Copies && !m.Capacity.lru && !m.restored.isBehind() {
		m.keys.copied.add(slot)
	}
	return nil
}

// EndRestore notes that Restore has received every entry of the earlier run.
func (m *Map) EndRestore() {
	if m.totals != nil {
		m.restored = nil
	} else if !m.restored.same {
		m.assumeEmpty()
	}
}

// Imported notes that the first scan of the kernel map is over.
func (m *Map) Imported() {
	m.Conns.importEnding()
	m.restored, m.FirstRead.earlier = nil, nil
	m.FirstRead.added = nil
	m.LRU.imported()
	m.Conns.imported()
	m.restateImported()
}

// Refilling reports whether the kernel map is another one than that of the entries, and its first scan is not over.
func (m *Map) Refilling() bool { return m.restored.replaced() }

// Unbind notes that there is no kernel map. The Map goes on merging entries, but writes nothing.
func (m *Map) Unbind() { m.unbound = true }

// Rebind switches to another kernel map, whose contents are unknown until its first scan. If that scan finds an element for which
// the store has no entry, the element's version gets the time t.
func (m *Map) Rebind(t crdt.Timestamp) {
	m.Backlog.clear()
	m.cpus = cpuNotes{}
	m.Conns.rebound()
	m.LRU.rebound()
	m.Unsettled.clear()
	m.out.Lookup = m.out.Lookup[:0]
	m.Stamps.SetImportTime(t)
	m.unbound = false
	m.BeginRestore(false, m.Store.Progress().Floor())
	m.Loader.begin()
	m.assumeEmpty()
}

// assumeEmpty marks every live entry as not yet written, until the first scan shows what the kernel map really holds.
//
// If there is no kernel map yet, assumeEmpty also notes that the map to come may hold each entry's present value. The tombstone of
// a key that is deleted meanwhile is then kept until the first scan, so that the old value cannot return.
func (m *Map) assumeEmpty() {
	prior := absence
	for slot := range m.Store.Slots() {
		if e, known := m.Store.At(slot); known && !e.Deleted {
			if m.unbound {
				prior = m.Values.fingerprint(contentOf(e))
			}
			m.keys.wait(slot, prior)
		}
	}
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
