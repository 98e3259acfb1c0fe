package policy

import (
	"math"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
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
	fields  *Fields
	options *Options
	store   *crdt.Store
	keys    *engine.Keys

	lru        bool   // the kernel map is an LRU map
	limit      int    // how many elements the kernel map can hold
	writable   int    // how many elements the agent's own writes can put into the kernel map
	evictsFrom int    // the number of elements from which the kernel may evict, see mapwatch.Shape.EvictsFrom
	drainedAt  int64  // boot time: when Map.Drained was last called
	most       [2]int // the peak number of elements since the latest scan, and between the two latest scans
}

// Evicts reports whether the kernel map is an LRU map whose evictions are not replicated as deletes.
func (r *Capacity) Evicts() bool { return r.lru && !r.options.EvictDeletes }

// IsLRU reports whether the kernel map is an LRU map.
func (r *Capacity) IsLRU() bool { return r.lru }

// Limit returns how many elements the kernel map can hold.
func (r *Capacity) Limit() int { return r.limit }

// Free returns for how many further elements a kernel map with so many replicated ones has space.
func (r *Capacity) Free(elements int) int { return r.limit - elements - r.private() }

// IsRoomy reports whether an LRU map is so far from full that writes evict nothing.
func (r *Capacity) IsRoomy() bool { return r.Holds(r.evictsFrom / 4) }

// lost returns how many live entries wait as Evicted.
func lost(keys *engine.Keys) int { return keys.CountClass(engine.Evicted) - keys.Count(Retained) }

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

// Elements returns an upper bound of the number of elements in the kernel map, as far as the store knows.
func (r *Capacity) Elements() int {
	entries, _ := r.store.Len()
	return entries - lost(r.keys) + r.keys.Count(Retained)
}

// expects reports whether the kernel map should have an element for a key, so that Capacity.Elements counts the key.
func (r *Capacity) expects(slot crdt.Slot, known bool) bool {
	if !known || r.keys.Is(slot, engine.Evicted) {
		return known && r.keys.Reason(slot) == Retained
	}
	e, _ := r.store.At(slot)
	return !e.Deleted
}

// had notes that the kernel map had this many elements at some moment, which may raise the peak.
func (r *Capacity) had(elements int) { r.most[0] = max(r.most[0], elements) }

// Scanned notes that a scan has read the whole map. It starts a new period for measuring the peak number of elements.
func (r *Capacity) Scanned() { r.most = [2]int{r.Elements(), r.most[0]} }

// MostElements returns the peak number of elements since the start of the latest complete scan, or since a little earlier.
func (r *Capacity) MostElements() int { return max(r.most[0], r.most[1], r.Elements()) }

// EvictsNothing reports whether the kernel evicts no key while the map has at most this many replicated elements.
func (r *Capacity) EvictsNothing(elements int) bool { return elements+r.private() < r.evictsFrom }

// Holds reports whether the kernel map can take this many more elements without refusing or evicting one.
func (r *Capacity) Holds(more int) bool {
	if r.lru {
		return r.EvictsNothing(r.Elements() + more)
	}
	return r.Elements()+r.private()+more <= r.limit
}

func (r *Capacity) private() int {
	if r.fields.Private == nil {
		return 0
	}
	return r.fields.Private()
}

// mayHaveEvicted reports whether a missing element with a live entry counts as evicted, not as deleted. The argument waits says
// that a newer entry was about to be written.
//
// In each capture mode that has records, a program's delete has one, even if the records of updates lack the value. Without a
// record, the key counts as deleted only if the map was too empty to evict. In doubt it counts as evicted, because a missed
// delete does less harm than a false one.
func (r *Capacity) mayHaveEvicted(u *engine.UnsettledKey, waits bool) bool {
	// Only scans count the elements that are not replicated, so the map may be fuller than Capacity knows. An eviction that the
	// kernel has recorded therefore counts as one, even if the map seems too empty to evict.
	recorded := u.Removed.ByKernel && r.fields.Private != nil
	return !hasRecordedDelete(u) && (waits || recorded || !r.EvictsNothing(max(noteOf[lruNote](u).had, r.MostElements())))
}

// hasRecordedDelete reports whether records show that a program has removed the key, and not the kernel.
func hasRecordedDelete(u *engine.UnsettledKey) bool {
	return noteOf[lruNote](u).drained || (u.Removed.ByProgram && !u.Removed.ByKernel)
}

// SuspectsDelete reports whether a key that was just passed to Unsettled.LookedUp is missing, and would count as deleted only
// because the LRU map seems too empty to evict. A flood may have filled the map since its elements were counted. So before
// Settle, the caller asks the kernel how full the map is, and calls Capacity.MayHaveEvicted if it can evict.
func (m *Map) SuspectsDelete(key string, u *engine.UnsettledKey) bool {
	if !m.Capacity.Evicts() {
		return false
	}
	if u.Lookup.Present || hasRecordedDelete(u) || m.Capacity.mayHaveEvicted(u, false) {
		return false
	}
	e, known := m.Store.Get([]byte(key))
	return known && !e.Deleted
}

// Drained notes that many keys have been deleted at once, without a record of which ones. A key that a
// scan misses then counts as deleted, not as evicted, also if that scan is already running.
func (m *Map) Drained(now int64) {
	m.Capacity.drainedAt = now
	for _, u := range m.Unsettled.All() {
		if u.Differed && m.Capacity.lru {
			engine.MakeNote[lruNote](u).drained = true
		}
	}
}
