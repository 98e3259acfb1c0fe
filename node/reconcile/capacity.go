package reconcile

import (
	"math"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// Room tells whether an LRU map can have evicted a key: it evicts nothing while it has few
// elements. Between two scans, the number of elements is known from the entries of the store. What
// a removal without a record means depends on the most that there can have been since the key was
// last known to be there.
//
// HAZARD: between two scans and without records, programs fill an LRU map and empty it again. What
// it evicted in that time counts as deleted.
type Capacity struct {
	// Private returns how many further elements the kernel map has, which lookups and scans do not show. If it is
	// not nil, the record of a delete may be that of such an element, so its key is looked up.
	Private func() int

	options *Options
	store   *crdt.Store
	keys    *keyTable

	lru        bool   // the kernel evicts keys
	limit      int    // how many elements the kernel map can hold
	writable   int    // how many of them this member can insert
	evictsFrom int    // see mapwatch.Shape.EvictsFrom
	most       [2]int // elements since the last scan, and between that and the one before
}

// evicts reports whether the kernel evicts keys, and an eviction is not a delete.
func (r *Capacity) evicts() bool { return r.lru && !r.options.EvictDeletes }

// SetSize notes how many elements the kernel map can have. Call it when there is another one.
func (r *Capacity) SetSize(shape mapwatch.Shape) {
	r.limit, r.writable, r.evictsFrom = shape.MaxEntries, shape.MaxEntries, shape.EvictsFrom
}

// SetCapacity corrects SetSize for an LRU map with a list for each CPU, or with a fallback map: it holds so many elements, and
// this member can insert so many of them.
func (r *Capacity) SetLimits(elements, writable int) { r.limit, r.writable = elements, writable }

// MayHaveEvicted notes that an earlier run did not know each key that the kernel map has evicted.
// What the first scan misses then counts as evicted.
func (r *Capacity) MayHaveEvicted() { r.had(math.MaxInt) }

// elements returns how many elements the kernel map has, as far as the store knows, at most.
func (r *Capacity) elements() int {
	entries, _ := r.store.Len()
	return entries - r.keys.lost() + r.keys.retained
}

// expects reports whether elements counts a key.
func (r *Capacity) expects(slot crdt.Slot, known bool) bool {
	if !known || r.keys.is(slot, flagEvicted) {
		return known && r.keys.is(slot, flagRetained)
	}
	e, _ := r.store.At(slot)
	return !e.Deleted
}

// had notes that the kernel map had so many elements.
func (r *Capacity) had(elements int) { r.most[0] = max(r.most[0], elements) }

// scanned notes that a scan has read the whole map.
func (r *Capacity) scanned() { r.most = [2]int{r.elements(), r.most[0]} }

// mostElements returns how many elements the kernel map can have had since any key was read that
// the last scan has read.
func (r *Capacity) mostElements() int { return max(r.most[0], r.most[1], r.elements()) }

// evictsNothing reports whether a map with so many elements, or fewer, evicts none.
func (r *Capacity) evictsNothing(elements int) bool { return elements+r.private() < r.evictsFrom }

// holds reports whether the kernel map has capacity for so many more elements than the store has entries.
func (r *Capacity) holds(more int) bool {
	if r.lru {
		return r.evictsNothing(r.elements() + more)
	}
	return r.elements()+r.private()+more <= r.limit
}

func (r *Capacity) private() int {
	if r.Private == nil {
		return 0
	}
	return r.Private()
}

// mayHaveEvicted reports whether the kernel evicted a key whose entry is a value. waits means that
// the key was to get a newer one.
//
// Every delete has a record in all capture modes that have records; mapwatch.Touched stands
// for updates only. Without a record, the key was deleted if the map cannot have evicted any:
// see Room. Otherwise it counts as evicted: one delete too few does less harm than one too many.
func (r *Capacity) mayHaveEvicted(u *unsettledKey, waits bool) bool {
	deleted := u.scan == scanDrained || u.removedBy[byProgram] && !u.removedBy[byKernel]
	recorded := u.removedBy[byKernel] && r.Private != nil // only scans count the private elements
	return !deleted && (waits || recorded || !r.evictsNothing(max(u.had, r.mostElements())))
}
