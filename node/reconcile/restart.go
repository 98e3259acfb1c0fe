package reconcile

import (
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
)

// Standing is saved with an entry, and tells the agent's next run what the kernel holds in its place. The zero value means that
// the kernel has the entry, or is about to get it.
type Standing struct {
	Waiting  bool      // the kernel refused the entry, or this member never writes to the kernel map
	Outlived bool      // the kernel holds older content after concurrent writes, or the element of a drop, or see keyTable.alsoPreexisting
	Older    []Content // what the kernel may hold instead of the entry
}

// Standing returns the Standing of e, the entry in slot.
func (b *Backlog) Standing(slot crdt.Slot, e crdt.Entry) Standing {
	if b.keys.is(slot, flagFailed) || b.options.SendOnly && b.keys.waits(slot) {
		return Standing{Waiting: true}
	}
	if b.keys.is(slot, flagRetained) {
		return Standing{Outlived: true} // With Waiting or Older, an earlier release would delete the element.
	}
	if u := b.unsettled.find(e.Key); u != nil && u.older != nil {
		return Standing{Outlived: true, Older: []Content{*u.older}}
	}
	return Standing{Outlived: b.keys.alsoPreexisting(slot) && !b.keys.waits(slot)} // Earlier releases ignore Outlived without Older.
}

// restored is the state that the agent's earlier run has left. Once the first scan of the kernel map is over, Map.restored is
// nil, and its methods return false.
type restored struct {
	store  *crdt.Store
	values *Values
	member string // this member's ID

	floor int64                  // the floor of the earlier run: tombstones up to this wall time are collected
	same  bool                   // the kernel map is still that of the earlier run; otherwise the age of its contents is unknown
	keys  map[crdt.Slot]Standing // entries that the kernel may not hold

	moved []func(dst, value []byte) []byte // one function for each clock change whose outdated times may still be in the kernel map, see BeginRestore

	staleValues, staleDeletes bool // differences of these kinds are older than their entries, see restart_reload.go

	behind *Behind // behind is nil if the state is complete.

	began   int64                       // boot time: when this run began, see restart_replay.go
	written map[crdt.Slot][]fingerprint // the unsettledKey.written of each replayed key; nil: there is no replay
}

// stayed reports whether the kernel map is still the one of the earlier run.
func (r *restored) stayed() bool { return r != nil && r.same }

// replaced reports whether the kernel map is another one than that of the earlier run.
func (r *restored) replaced() bool { return r != nil && !r.same }

// obsolete reports whether e is a tombstone that the store would collect at once. The journal of a busy
// map has more of these than the store ever held, and the store would keep their memory.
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

// hasOlder reports whether a scanned content is what the kernel map held before a restored entry. If not, a program has written
// the key since.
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

// hasMoved reports whether a scanned content is another member's entry with the times from before a clock change.
func (r *restored) hasMoved(slot crdt.Slot, kernel Content) bool {
	if r == nil {
		return false
	}
	e, known := r.store.At(slot)
	return known && e.Version.Member != r.member && r.holdsMoved(kernel, contentOf(e))
}

// holdsMoved reports whether a scanned content equals c, except that its times are from before a clock change.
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

// BeginRestore announces that Restore is about to get the entries of an earlier run. same means that the kernel map is still
// that of the earlier run. floor is the floor of that run's Progress. moved has the argument reread of each call of ClocksMoved
// whose entries may still wait for WriteMoved, the latest last.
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
	if m.restored.obsolete(e, s) {
		return nil
	}
	slot, won, err := m.Store.Merge(e)
	if err != nil || !won {
		return err
	}
	m.LRU.restored(slot, &e)
	if Dropped(e) {
		s.Waiting = s.Waiting || s.Outlived // Whatever the element of a drop holds, it is no change.
	}
	// An entry that this member stamped came from the kernel map, unless an older write overtook it. There are two more
	// exceptions. A tombstone at or below the floor may have come from other members, even if it has a version of this member.
	// And of several copies, only one had the entry.
	learned := e.Deleted && e.Version.Time.Wall <= m.restored.floor
	ours := e.Version.Member == m.member && !learned && !s.Outlived && !m.options.Copies
	m.Conns.restored(slot, &e, ours, s.Outlived)
	if m.restored.same && (s.Waiting || len(s.Older) > 0 && !ours) {
		m.restored.keys[slot] = s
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
	m.restored = nil
	m.LRU.imported()
	m.Conns.imported()
}

// Unbind notes that there is no kernel map. The Map goes on merging entries, but writes nothing.
func (m *Map) Unbind() { m.unbound = true }

// Rebind switches to another kernel map, whose contents are unknown until its first scan. t is as for Stamps.SetImportTime.
func (m *Map) Rebind(t crdt.Timestamp) {
	m.Backlog.clear()
	m.Conns.rebound()
	m.LRU.rebound()
	m.Unsettled.clear()
	m.out.Lookup = m.out.Lookup[:0]
	m.Stamps.SetImportTime(t)
	m.unbound = false
	m.BeginRestore(false, m.Store.Progress().Floor())
	m.assumeEmpty()
}

// assumeEmpty makes every live entry wait, as if the kernel map were empty. The first scan corrects that. While there is no
// kernel map, it assumes instead that the next one holds the present values. So if a key is deleted before the first scan, its
// tombstone stays until then, and the old value cannot return.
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
		m.Backlog.writeCopies(slot, m.Values.fingerprint(kernel))
		return
	}
	if !m.options.SendOnly && m.restored.hasMoved(slot, kernel) {
		m.keys.waitMoved(slot, m.Values.fingerprint(kernel), m.Values.heldFingerprint(kernel)) // Backlog.WriteMoved queues the entry later.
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
