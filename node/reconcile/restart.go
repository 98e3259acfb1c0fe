package reconcile

import (
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
)

// Standing says what the kernel holds in place of an entry, as far as the next run must
// know it. The zero value: the entry, or it is about to be written.
type Standing struct {
	Waiting  bool      // the kernel refused the entry, or this member never writes to the kernel map
	Outlived bool      // the kernel holds something older, because writes crossed; or it keeps the element of a drop; or see keyTable.alsoPreexisting
	Older    []Content // what the kernel may hold instead of the entry
}

// Standing returns the Standing of e, the entry in slot.
func (b *Backlog) Standing(slot crdt.Slot, e crdt.Entry) Standing {
	if b.keys.is(slot, flagFailed) || b.options.SendOnly && b.keys.waits(slot) {
		return Standing{Waiting: true}
	}
	if b.keys.is(slot, flagRetained) {
		return Standing{Outlived: true} // with Waiting or Older, an earlier release would delete the element
	}
	if u := b.unsettled.find(e.Key); u != nil && u.older != nil {
		return Standing{Outlived: true, Older: []Content{*u.older}}
	}
	return Standing{Outlived: b.keys.alsoPreexisting(slot) && !b.keys.waits(slot)} // without Older, earlier releases ignore it
}

// restored is what an earlier run left, until the first scan of the kernel map is over. Then it is nil, and
// all methods return false.
type restored struct {
	store  *crdt.Store
	values *Values
	member string // this one

	floor int64                  // of the run's Progress
	same  bool                   // the kernel map is still the one of that run; else the age of its contents is unknown
	keys  map[crdt.Slot]Standing // entries that the kernel may not hold

	moved []func(dst, value []byte) []byte // see BeginRestore

	staleValues, staleDeletes bool // differences of this kind are older than their entries, see reload.go

	behind *Behind // behind is nil if the state is complete.

	began   int64                       // boot: when this run began, see replay.go
	written map[crdt.Slot][]fingerprint // by replayed key: unsettledKey.written; nil: there is no replay
}

// stayed reports whether the kernel map is still the one of the earlier run.
func (r *restored) stayed() bool { return r != nil && r.same }

// replaced reports whether the kernel map is another one.
func (r *restored) replaced() bool { return r != nil && !r.same }

// obsolete reports whether e is a tombstone that the store would collect at once. The journal of a busy
// map has more of these than the store ever held, and the store would keep their memory.
func (r *restored) obsolete(e crdt.Entry, s Standing) bool {
	applied := r.same && !s.Waiting && len(s.Older) == 0
	return applied && e.Deleted && !Dropped(e) && r.floor > 0 && e.Version.Time.Wall <= r.floor
}

// doubts reports whether the last run may not have written an entry to the kernel.
func (r *restored) mayBeUnwritten(slot crdt.Slot) bool {
	if r == nil {
		return false
	}
	_, mayBeUnwritten := r.keys[slot]
	return mayBeUnwritten
}

// hasOlder reports whether the kernel map still has what was there before an entry of the earlier run.
// Otherwise a program has written the key since.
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

// hasMoved reports whether the kernel map has another member's entry, with times from before the clocks
// moved.
func (r *restored) hasMoved(slot crdt.Slot, kernel Content) bool {
	if r == nil {
		return false
	}
	e, known := r.store.At(slot)
	return known && e.Version.Member != r.member && r.holdsMoved(kernel, contentOf(e))
}

// holdsMoved reports whether the kernel map has c, with times from before the clocks moved.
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

// BeginRestore announces entries of an earlier run. same means that the kernel map is still
// the one of that run. floor is the floor of that run's Progress. moved has the reread
// of each ClocksMoved since when entries may wait for WriteMoved, the latest last.
func (m *Map) BeginRestore(same bool, floor int64, moved ...func(dst, value []byte) []byte) {
	m.restored = &restored{
		store: m.Store, values: &m.Values, member: m.member,
		floor: floor, same: same, keys: make(map[crdt.Slot]Standing), moved: moved,
	}
}

// Restore merges one entry of an earlier run. The Map keeps s. The error wraps
// crdt.ErrShape if the entry does not fit the map.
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
		s.Waiting = s.Waiting || s.Outlived // whatever the element holds, it is no change
	}
	// What this member stamped was in the kernel already, unless an older write overtook it.
	// A tombstone at or below the floor may have come from others, even if it has the version of
	// an entry that this member had stamped. Of several copies, only one had it.
	learned := e.Deleted && e.Version.Time.Wall <= m.restored.floor
	ours := e.Version.Member == m.member && !learned && !s.Outlived && !m.options.Copies
	m.Conns.restored(slot, &e, ours, s.Outlived)
	if m.restored.same && (s.Waiting || len(s.Older) > 0 && !ours) {
		m.restored.keys[slot] = s
	}
	return nil
}

// EndRestore ends what BeginRestore began: Restore was given every entry.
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

// Unbind notes that there is no kernel map.
func (m *Map) Unbind() { m.unbound = true }

// Rebind replaces the kernel map by another one, whose contents only a scan can tell. t is
// as for Stamps.SetImportTime.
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

// assumeEmpty makes every live entry wait, as if the kernel map were empty. The first scan
// corrects that. Without a kernel map, it assumes that the next one holds these values.
// If a key is deleted before that is scanned, its tombstone stays until then, so that the old
// value cannot return.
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

// overwrite queues an entry, to be written over what the first scan read.
func (m *Map) overwrite(slot crdt.Slot, kernel Content, now int64) {
	if m.options.Copies && !m.restored.stayed() {
		m.Backlog.writeCopies(slot, m.Values.fingerprint(kernel))
		return
	}
	if !m.options.SendOnly && m.restored.hasMoved(slot, kernel) {
		m.keys.waitMoved(slot, m.Values.fingerprint(kernel), m.Values.heldFingerprint(kernel)) // until WriteMoved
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
	if m.options.SendOnly { // it will never be written, and the next run must know
		m.out.Save = append(m.out.Save, slot)
	}
}
