package reconcile

import (
	"math"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// Capacity knows how many elements the kernel map has and can hold. Between two scans, it counts the store's entries instead of
// the elements.
//
// The count decides why an element has vanished from an LRU map without a record. The kernel evicts nothing while the map has
// few elements. So if the count has stayed low since the key was last seen, a program must have deleted the key. A scan misses
// the inserts behind its position, so the caller checks the count against the kernel map, see Map.SuspectsDelete.
//
// HAZARD: between two scans and without records, programs fill an LRU map and empty it again. The keys that the kernel evicted
// in that time count as deleted.
type Capacity struct {
	// Private returns how many private elements the kernel map has: elements that the option "only" excludes from replication,
	// and that lookups and scans do not show. If Private is not nil, a recorded delete may concern such an element, so its key
	// is looked up before the delete counts.
	Private func() int

	options *Options
	store   *crdt.Store
	keys    *keyTable

	lru        bool   // the kernel map is an LRU map
	limit      int    // how many elements the kernel map can hold
	writable   int    // how many elements the agent's own writes can put into the kernel map
	evictsFrom int    // the number of elements from which the kernel may evict, see mapwatch.Shape.EvictsFrom
	most       [2]int // the peak number of elements since the latest scan, and between the two latest scans
}

// evicts reports whether the kernel map is an LRU map whose evictions are not replicated as deletes.
func (r *Capacity) evicts() bool { return r.lru && !r.options.EvictDeletes }

// SetSize takes the size of the kernel map from its shape. Call it when the set of inner maps changes.
func (r *Capacity) SetSize(shape mapwatch.Shape) {
	r.limit, r.writable, r.evictsFrom = shape.MaxEntries, shape.MaxEntries, shape.EvictsFrom
}

// SetLimits overrides the size from SetSize for an LRU map that has a list for each CPU, or a fallback map. The first argument
// is the total capacity, and the second is how much of it the agent's writes can fill.
func (r *Capacity) SetLimits(elements, writable int) { r.limit, r.writable = elements, writable }

// MayHaveEvicted notes that the kernel map is full enough to evict, or was in the agent's earlier run. The keys that are missing
// until two scans later then count as evicted, not as deleted.
func (r *Capacity) MayHaveEvicted() { r.had(math.MaxInt) }

// elements returns an upper bound of the number of elements in the kernel map, as far as the store knows.
func (r *Capacity) elements() int {
	entries, _ := r.store.Len()
	return entries - r.keys.lost() + r.keys.retained
}

// expects reports whether the kernel map should have an element for a key, so that Capacity.elements counts the key.
func (r *Capacity) expects(slot crdt.Slot, known bool) bool {
	if !known || r.keys.is(slot, flagEvicted) {
		return known && r.keys.is(slot, flagRetained)
	}
	e, _ := r.store.At(slot)
	return !e.Deleted
}

// had notes that the kernel map had this many elements at some moment, which may raise the peak.
func (r *Capacity) had(elements int) { r.most[0] = max(r.most[0], elements) }

// scanned notes that a scan has read the whole map. It starts a new period for measuring the peak number of elements.
func (r *Capacity) scanned() { r.most = [2]int{r.elements(), r.most[0]} }

// mostElements returns the peak number of elements since the start of the latest complete scan, or since a little earlier.
func (r *Capacity) mostElements() int { return max(r.most[0], r.most[1], r.elements()) }

// evictsNothing reports whether the kernel evicts no key while the map has at most this many replicated elements.
func (r *Capacity) evictsNothing(elements int) bool { return elements+r.private() < r.evictsFrom }

// holds reports whether the kernel map can take this many more elements without refusing or evicting one.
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

// mayHaveEvicted reports whether a missing element with a live entry counts as evicted, not as deleted. The argument waits says
// that a newer entry was about to be written.
//
// In each capture mode that has records, a program's delete has one, even if the records of updates lack the value. Without a
// record, the key counts as deleted only if the map was too empty to evict. In doubt it counts as evicted, because a missed
// delete does less harm than a false one.
func (r *Capacity) mayHaveEvicted(u *unsettledKey, waits bool) bool {
	// Only scans count the elements that are not replicated, so the map may be fuller than Capacity knows. An eviction that the
	// kernel has recorded therefore counts as one, even if the map seems too empty to evict.
	recorded := u.removedBy[byKernel] && r.Private != nil
	return !u.hasRecordedDelete() && (waits || recorded || !r.evictsNothing(max(u.had, r.mostElements())))
}

// hasRecordedDelete reports whether records show that a program has removed the key, and not the kernel.
func (u *unsettledKey) hasRecordedDelete() bool {
	return u.scan == scanDrained || (u.removedBy[byProgram] && !u.removedBy[byKernel])
}

// SuspectsDelete reports whether a key that was just passed to Unsettled.LookedUp is missing, and would count as deleted only
// because the LRU map seems too empty to evict. A flood may have filled the map since its elements were counted. So before
// Settle, the caller asks the kernel how full the map is, and calls Capacity.MayHaveEvicted if it can evict.
func (m *Map) SuspectsDelete(key string) bool {
	if !m.Capacity.evicts() {
		return false
	}
	u := m.Unsettled.keys[key]
	if u.lookup.Present || u.hasRecordedDelete() || m.Capacity.mayHaveEvicted(u, false) {
		return false
	}
	e, known := m.Store.Get([]byte(key))
	return known && !e.Deleted
}
