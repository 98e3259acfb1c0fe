package reconcile

import (
	"iter"

	"github.com/mapgossip/mapgossip/crdt"
)

// The set of kernel maps that hold the copies can change while some of them stay. The caller then
// makes each new map hold what the others had when the Map last compared them, and calls Regroup.
// Every difference that a scan finds afterwards is a program's change, as it was before.

// WrittenEntries returns the entries that a new map must get. Their memory belongs to the store.
func (m *Map) WrittenEntries() iter.Seq[crdt.Entry] {
	return func(yield func(crdt.Entry) bool) {
		for slot := range m.Store.Slots() {
			if e, _ := m.Store.At(slot); m.isWritten(slot) && !yield(e) {
				return
			}
		}
	}
}

// Excludes reports whether a new map must not have a key: its entry is a tombstone, or waits to be
// written to all maps.
func (m *Map) Excludes(key []byte) bool {
	slot, known := m.Store.Find(key)
	return known && !m.isWritten(slot)
}

// isWritten reports whether the entry in slot is live, and the kernel has had it.
func (m *Map) isWritten(slot crdt.Slot) bool {
	e, known := m.Store.At(slot)
	if !known || e.Deleted {
		return false
	}
	l, levels := m.cpus.levellings[slot]
	stemsFromCopy := levels && l.version == e.Version
	return stemsFromCopy || !m.keys.waits(slot)
}

// Regroup notes that the set of kernel maps has changed. indexes has an element for each earlier
// map: its index in the new set, or -1 if it has left.
func (m *Map) Regroup(indexes []int) {
	for slot, l := range m.cpus.levellings {
		if l.recorded && l.source >= 0 && l.source < len(indexes) {
			l.source = indexes[l.source]
			m.cpus.levellings[slot] = l
		}
	}
	for slot := range m.Store.Slots() {
		switch {
		case m.keys.waits(slot) || !m.isWritten(slot):
		case len(indexes) == 1: // With a single map, keyTable.copied is not kept.
			m.keys.copied.add(slot)
		case m.Capacity.lru && !m.keys.copied.has(slot): // The only copy may have left with its map.
			m.Capacity.MayHaveEvicted()
		}
	}
}
