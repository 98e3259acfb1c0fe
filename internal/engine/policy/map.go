package policy

import (
	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/slots"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// Engine gives the embedded engine a name of its own.
type Engine = engine.Map

// Map is an engine with the state of its policies.
type Map struct {
	*Engine
	Options  Options // Options are those in force, see SetOptions.
	Values   Values  // Values extends those of the engine.
	Backlog  Backlog
	Capacity Capacity
	Standby  Standby
	LRU      LRU
	Grants   Grants
	Members  Members
	Rechecks Rechecks
	Counters Counters
	Out      Out

	Phase Phase
	Scan  *Scan // Scan is the scan whose elements the engine is judging, or nil.
	// ImportTime is the time that the first scan gives to the elements for which the store has no entry.
	ImportTime crdt.Timestamp
	// FullCopies is how many copies each key has once its entry is written. It is 0 with Options.Apart.
	FullCopies int
	Access     Access // Access may be set at any time.
	// NearConnections means that this host also replicates a table of connections.
	NearConnections bool

	cpus      cpuNotes
	copied    slots.Set // See hasAllCopies.
	rewritten slots.Set // These entries stem from a rewrite of an equal value, see repeats.go.
	clocks    clockMoves
}

// Phase says what a map's past proves about its kernel map, until the first scan is over.
type Phase uint8

const (
	Running   Phase = iota // The first scan is over, or the past has no entries.
	Resuming               // The kernel map had the entries of the past.
	Refilling              // The kernel map is another one, whose contents have an unknown age.
)

// New returns the Map of a kernel map with the given shape. The caller passes its Policies to the engine.
func New(e *engine.Map, shape mapwatch.Shape, options Options) *Map {
	e.Array, e.Compound = shape.IsArray(), options.Copies || options.PerCPU
	m := &Map{Engine: e}
	m.Values.Values = &e.Values
	m.Backlog, m.Standby, m.Grants = Backlog{m}, Standby{m: m}, Grants{m: m}
	m.Members = Members{self: e.Member}
	m.Capacity = Capacity{options: &m.Options, store: e.Store, keys: &e.Keys, fields: &m.Values.Fields, lru: shape.Evicts()}
	m.Capacity.SetSize(shape)
	m.LRU = LRU{m: m, Cache: Cache{options: &m.Options, store: e.Store, keys: &e.Keys, capacity: &m.Capacity}}
	m.SetOptions(options)
	return m
}

// Policies returns what the map's options, type and fields call for. A hash map without options has
// none. The caller puts its own policies between the two results, because the last ones must see the
// final version of a change, and the final verdict on a missing element.
func (m *Map) Policies() (first, last []engine.Policy) {
	o := &m.Options
	hasRoles := o.Pair || m.Standby.isUsed
	add := func(all *[]engine.Policy, applies bool, p engine.Policy) {
		if applies {
			*all = append(*all, p)
		}
	}
	add(&first, o.PerCPU, m.cpuPolicy())
	add(&first, o.Copies, m.copiesPolicy())
	add(&first, o.Updates != FateSpread || o.Deletes != FateSpread || hasRoles || m.fillsInitial(), m.fatePolicy())
	add(&first, o.SendOnly, m.sendOnlyPolicy())
	add(&first, m.Values.Private != nil, privatePolicy())
	add(&first, m.Values.Names != nil, m.namesPolicy())
	add(&first, m.Capacity.lru, m.LRU.policy())
	add(&first, hasRoles, m.Standby.policy())
	add(&first, m.fillsInitial(), engine.Policy{Judge: m.judgeInitial})

	add(&last, m.fillsInitial(), engine.Policy{Stamp: m.stampInitial})
	add(&last, m.Values.Steady != nil, m.Grants.policy())
	add(&last, o.Copies, engine.Policy{Judge: m.judgeMissingCopy, Stamp: m.stampCopy})
	add(&last, o.SendOnly, noWrites())
	return first, last
}

// Free is that of the engine, for a map with policies.
func (m *Map) Free(slot crdt.Slot) bool { return !m.fillsInitial() && m.Engine.Free(slot) }

// Search schedules a lookup of a key that a program may have inserted without a record. The first
// scan must be over.
func (m *Map) Search(key []byte, now int64) {
	if slot, known := m.Store.Find(key); m.Options.Updates == FateSpread && !(known && m.Keys.Waits(slot)) {
		m.Unsettled.Add(key, now)
	}
}

// Forget is that of the engine, for a map with policies.
func (m *Map) Forget(before, now int64) {
	for _, first := range m.Engine.Forget(before, now) {
		m.cpus.replaced.ResetPage(first)
	}
	if m.Keys.Len() == 0 {
		m.clocks.held = nil
	}
}

// Scan is an engine.Scan with what policies note about it.
type Scan struct {
	engine.Scan
	First bool // No scan has read this kernel map before.
	// Drained says that many keys were deleted at once before the scan, so that a missing key counts as
	// deleted, not as evicted.
	Drained bool
	// MostElements is an upper bound of the kernel map's number of elements, before and during the scan.
	MostElements int

	copies []uint32 // With Map.FullCopies, the scan has read this many copies of each key.
}

// CountScanned takes the result of the engine's Scanned.
func (m *Map) CountScanned(s *Scan, spots []crdt.Spot) {
	if !m.Capacity.lru && m.FullCopies <= 1 {
		return
	}
	for _, spot := range spots {
		if m.Capacity.lru && !m.Capacity.expects(spot.Slot, spot.Known) {
			s.MostElements++
		}
		if spot.Known && spot.Slot < s.Slots && !m.sawCopy(s, spot.Slot) {
			s.Seen.Remove(spot.Slot)
		}
	}
}

// noteOf returns a copy of the note of type T that an unsettled key has, or the zero value.
func noteOf[T any](u *engine.UnsettledKey) (note T) {
	if found := engine.Note[T](u); found != nil {
		return *found
	}
	return note
}
