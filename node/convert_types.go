package node

import (
	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// An entry means the same in hash maps, LRU maps and arrays, but a missing entry does not. This file
// has what a conversion to another type of map does about that.

// takes reports whether a former entry may go into the store of b. A drop only frees space in the
// store of an LRU map, and would delete the key on each host that has another type of map.
func (b *binding) takes(e crdt.Entry) bool { return b.Shape.Evicts() || !reconcile.Dropped(e) }

// entriesFor returns the entries of f as the type of b needs them.
func (cv *converter) entriesFor(b *binding, f *formerMap) formerStore {
	was := mapwatch.Shape{Type: f.Conversion.MapType}
	if was.IsArray() && !b.Shape.IsArray() && f.Counts != nil {
		cv.addCountedElements(f)
	}
	entries := f.formerStore
	// The Progress of a store that has dropped entries would claim that these are deleted. So b begins
	// its own, as a new host does.
	if !b.Shape.Evicts() && f.Conversion.Horizon > 0 {
		entries.Progress = b.State.Store.Progress().Report()
	}
	return entries
}

// addCountedElements gives each element of an array that has only counts an entry of zeros, because
// a hash map has no element without an entry. The entry loses to each later write of any host.
func (cv *converter) addCountedElements(f *formerMap) {
	zeros := make([]byte, f.ValueBytes)
	found := crdt.Version{Time: crdt.Found(cv.clock.time().UnixNano()), Member: cv.self}
	for share := range f.Counts.store.All() {
		element, _, _ := reconcile.SplitCounts(share)
		e, known := f.store.Get(element)
		if share.Deleted || (known && !e.Deleted) {
			continue
		}
		version := found
		if known {
			version = crdt.Version{Time: e.Version.Time.Next(), Member: e.Version.Member}
		}
		_, _, _ = f.store.Merge(crdt.Entry{Key: element, Value: zeros, Version: version}) // It has the store's sizes.
	}
}
