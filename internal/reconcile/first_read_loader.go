package reconcile

import (
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// LoaderKeys follows which keys this host's loader has written, to find the keys that it wrote into the
// previous kernel map but omits from the present one. The agent restores those keys like all others,
// because a slow loader and a revocation look the same.
//
// The loader's keys are those that the first scan of a new kernel map finds, and those that programs
// write until EndStart. Versions cannot name them: if every host's loader writes a key, its entry has
// the version of only one host, and an operator's edit has a version of the same kind.
type LoaderKeys struct {
	m        *Map
	ignored  bool    // See Ignore.
	starting bool    // A write by a program counts as the loader's.
	omitted  slotSet // omitted has the loader's keys of the previous kernel map that no program has written since.
	loaderSets
}

// loaderSets is the part of LoaderKeys that passes from one Map to the next.
type loaderSets struct {
	keys    slotSet // keys has the loader's keys. Until EndStart, it includes the omitted ones.
	unsaved slotSet // These slots have entered or left keys since TakeUnsaved.
}

// Ignore notes that the elements are no rules of a loader, although the Options do not show that.
func (l *LoaderKeys) Ignore() { l.ignored = true }

func (l *LoaderKeys) applies() bool {
	o := &l.m.options
	return !l.ignored && l.m.FirstRead.applies() && !o.Connections && !o.SendOnly && !o.Copies
}

// begin takes the loader's keys of the Past. same says whether the kernel map has stayed, so that it
// has the keys of all hosts.
func (l *LoaderKeys) begin(sets loaderSets, same bool) {
	l.loaderSets = sets
	l.starting = !same
	if l.starting {
		l.omitted = slices.Clone(l.keys)
	}
}

// Starting reports whether EndStart is still due for the present kernel map.
func (l *LoaderKeys) Starting() bool { return l.starting }

// EndStart notes that the loader has had the time to write its keys.
func (l *LoaderKeys) EndStart() {
	l.starting = false
	if l.omitted.len() == 0 {
		l.omitted = nil
	}
	for slot := range l.omitted.all() {
		l.remove(slot)
	}
}

// Omitted returns how many keys of the previous kernel map the loader has not written again, and at
// most limit of them. A key that is deleted, or that an operator writes on this host, stops counting.
// The keys are valid until the next event.
func (l *LoaderKeys) Omitted(limit int) (n int, keys [][]byte) {
	if !l.applies() {
		return 0, nil
	}
	for slot := range l.omitted.all() {
		if len(keys) == limit {
			break
		}
		e, _ := l.m.Store.At(slot)
		keys = append(keys, e.Key)
	}
	return l.omitted.len(), keys
}

// Has reports whether the key in a slot is one of the loader's.
func (l *LoaderKeys) Has(slot crdt.Slot) bool { return l.keys.has(slot) }

// TakeUnsaved returns at most limit slots for which Has may have changed since they were last returned.
func (l *LoaderKeys) TakeUnsaved(limit int) (slots []crdt.Slot) {
	for slot := range l.unsaved.all() {
		if len(slots) == limit {
			return slots
		}
		l.unsaved.remove(slot)
		slots = append(slots, slot)
	}
	l.unsaved = nil
	return slots
}

// isLive reports whether the entry in a slot has a value that somebody has written.
func (l *LoaderKeys) isLive(slot crdt.Slot) bool {
	e, known := l.m.Store.At(slot)
	return known && !e.Deleted && !l.m.FirstRead.isBlank(e.Value)
}

// found notes an element of unknown age whose key the store knows.
func (l *LoaderKeys) found(slot crdt.Slot, kernel Content) {
	// An entry that has stopped waiting may have arrived, and been written, during the first scan.
	mayBeAgents := l.m.restored.replaced() && !l.m.keys.waits(slot)
	if !mayBeAgents && !l.m.FirstRead.isBlank(kernel.Value) {
		l.wrote(slot)
	}
}

// recorded notes a record, which counts as a write even if it gets no version.
func (l *LoaderKeys) recorded(c *mapwatch.Change) {
	isWrite := c.Kind == mapwatch.Updated || c.Kind == mapwatch.Touched
	isFollowing := (l.starting || len(l.omitted) > 0) && l.applies()
	if !isWrite || !isFollowing {
		return
	}
	slot, known := l.m.Store.Find(c.Key)
	if !known {
		return
	}
	r := l.m.keys.recent(slot)
	mayBeEcho := c.Context == mapwatch.ContextUnknown && r.applyStart <= c.Captured && c.Captured <= r.applyEnd
	if !mayBeEcho {
		l.wrote(slot)
	}
}

// wrote notes that a program has written the key in a slot.
func (l *LoaderKeys) wrote(slot crdt.Slot) {
	isLoaders := l.starting || l.omitted.has(slot)
	if !isLoaders {
		return
	}
	l.omitted.remove(slot)
	if !l.keys.has(slot) && l.applies() && l.isLive(slot) {
		l.keys.add(slot)
		l.unsaved.add(slot)
	}
}

// changed notes that the slot has a new entry, which may be a tombstone.
func (l *LoaderKeys) changed(slot crdt.Slot) {
	isFollowed := l.keys.has(slot) || l.omitted.has(slot)
	if isFollowed && !l.isLive(slot) {
		l.forget(slot)
	}
}

// forget notes that the key in a slot is gone, or is an operator's now.
func (l *LoaderKeys) forget(slot crdt.Slot) {
	l.omitted.remove(slot)
	l.remove(slot)
}

func (l *LoaderKeys) remove(slot crdt.Slot) {
	if l.keys.has(slot) {
		l.keys.remove(slot)
		l.unsaved.add(slot)
	}
}
