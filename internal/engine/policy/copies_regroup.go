package policy

import (
	"errors"
	"iter"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// The set of kernel maps that hold the copies can change while some of them stay. The caller then
// makes each new map hold what the others had when the Map last compared them, and calls Regroup.
// Every difference that a scan finds afterwards is a program's change, as it was before.

// CheckRegroup returns an error if the options rule Regroup out. adds says whether there is a new map.
func (m *Map) CheckRegroup(adds bool) error {
	switch {
	case m.Options.SendOnly && adds:
		return errors.New("the agent does not write to the map")
	case m.Options.Apart && m.Options.EvictDeletes:
		return errors.New("the elements of a removed map would count as deleted")
	}
	return nil
}

// FillWrites returns the writes of the entries that a new map must get. With Options.Apart there
// are none, because programs find the entries in the fallback map. The memory belongs to the store.
func (m *Map) FillWrites() iter.Seq[mapwatch.Op] {
	return func(yield func(mapwatch.Op) bool) {
		if m.Options.Apart {
			return
		}
		for slot := range m.Store.Slots() {
			if e, _ := m.Store.At(slot); m.isWritten(slot) && !yield(mapwatch.Op{Key: e.Key, Value: e.Value}) {
				return
			}
		}
	}
}

// Correction returns the write that an element of a new map needs besides FillWrites, if any. The
// element is deleted if its entry is a tombstone, or has yet to be written to all maps. The memory
// belongs to the store.
func (m *Map) Correction(key []byte) (mapwatch.Op, bool) {
	slot, known := m.Store.Find(key)
	if !known {
		return mapwatch.Op{}, false
	}
	e, _ := m.Store.At(slot)
	if m.Options.Apart && !e.Deleted && !m.Backlog.HoldsBack(slot) {
		return mapwatch.Op{Key: e.Key, Value: e.Value}, true
	}
	return mapwatch.Op{Key: e.Key, Delete: true}, !m.isWritten(slot)
}

// isWritten reports whether the entry in slot is live, and the kernel has had it.
func (m *Map) isWritten(slot crdt.Slot) bool {
	e, known := m.Store.At(slot)
	if !known || e.Deleted {
		return false
	}
	l, levels := m.cpus.levellings[slot]
	stemsFromCopy := levels && l.version == e.Version
	return stemsFromCopy || !m.Keys.Waits(slot)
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
		case m.Keys.Waits(slot) || !m.isWritten(slot):
		case len(indexes) == 1: // With a single map, Map.copied is not kept.
			m.copied.Add(slot)
		case m.Capacity.lru && !m.hasAllCopies(slot): // The only copy may have left with its map.
			m.Capacity.MayHaveEvicted()
		}
	}
}
