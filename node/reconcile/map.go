package reconcile

import (
	"hash/maphash"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// Map compares one kernel map with its store. Each method takes one event; Ready returns
// what must be done about it.
//
// No method blocks, reads a clock or makes a system call. Times named boot are
// mapwatch.Kernel.Now, times named wall are nanoseconds since 1970. A Map is not safe for
// concurrent use.
type Map struct {
	Store     *crdt.Store // only the Map merges into it
	Values    Values      // what counts of the values in the kernel map
	Unsettled Unsettled   // keys to look up
	Backlog   Backlog     // entries that the kernel map lacks
	Capacity  Capacity    // for elements
	Conns     Conns       // the lifetime of connections
	LRU       LRU         // what an LRU map needs beyond a hash map
	Numbers   Numbers     // of this host
	List      List        // what can empty a list, or undo its deletes
	Standby   Standby
	Stamps    Stamps // of local changes
	Counters  Counters
	Lags      Lags
	NoValues  bool // records of updates lack the value, so deletes are looked up, too

	restored *restored // what an earlier run left, until the first scan is over; else nil
	member   string
	options  Options
	totals   *Counts // whose entries these are; nil: those of a kernel map

	array   bool  // elements are zero instead of deleted
	unbound bool  // there is no kernel map
	movedAt int64 // boot: when ClocksMoved was last called

	keys keyTable

	out  Ready       // what the next Ready returns
	next [][]byte    // memory for Prefetch
	read []crdt.Slot // where the last call of Scanned found its keys: a hint for Age
}

// Counters of a Map never decrease. The JSON names are a contract.
type Counters struct {
	Local        uint64 `json:"local"`         // local changes that became versions
	Remote       uint64 `json:"remote"`        // entries of other members that won
	Applied      uint64 `json:"applied"`       // writes that the kernel took
	ApplyErrors  uint64 `json:"apply_errors"`  // writes that the kernel refused
	Echoes       uint64 `json:"echoes"`        // records of this member's own writes, recognised by their content
	Settled      uint64 `json:"settled"`       // unsettled keys that were looked up and settled
	SettleWrites uint64 `json:"settle_writes"` // of these: the kernel held something older, and the entry was written over it
	SettleStamps uint64 `json:"settle_stamps"` // of these: local changes without a record
	Undeleted    uint64 `json:"undeleted"`     // local deletes that did not count and were undone
	Refreshed    uint64 `json:"refreshed"`     // new versions only because a program uses the element
	Expired      uint64 `json:"expired"`       // entries deleted because no member had written or refreshed them
	Scans        uint64 `json:"scans"`         // scans of the whole map
	ScanFound    uint64 `json:"scan_found"`    // keys that differed in a scan and in the lookup that followed
	Evicted      uint64 `json:"evictions"`     // keys that the kernel evicted
	FutureTimes  uint64 `json:"future_times"`  // entries of other members refused because their time is too far ahead
}

// New returns the Map of a kernel map of that shape, with an empty store. member is this
// member's ID.
func New(shape mapwatch.Shape, options Options, member string, clock *crdt.Clock, seed maphash.Seed) *Map {
	store := crdt.NewStore(shape.KeyBytes, shape.ValueBytes)
	store.Expect(shape.MaxEntries)
	m := &Map{
		Store:  store,
		Lags:   Lags{from: lagOff},
		Values: Values{seed: seed},
		member: member,
		array:  shape.IsArray(),
	}
	m.Stamps = Stamps{clock: clock, progress: store.Progress(), member: member, options: &m.options, values: &m.Values}
	m.Numbers = Numbers{m: m}
	m.List = List{options: &m.options, store: store, keys: &m.keys, values: &m.Values, capacity: &m.Capacity, conns: &m.Conns, member: member, fixed: m.array}
	m.Standby = Standby{store: store, keys: &m.keys, member: member}
	m.Backlog = Backlog{options: &m.options, store: store, keys: &m.keys, capacity: &m.Capacity, standby: &m.Standby, unsettled: &m.Unsettled, conns: &m.Conns, lru: &m.LRU, out: &m.out}
	m.Unsettled.conns = &m.Conns
	m.Unsettled.clear()
	m.Capacity = Capacity{options: &m.options, store: store, keys: &m.keys, lru: shape.Evicts()}
	m.Capacity.SetSize(shape)
	m.Conns.attach(m)
	m.LRU.attach(m)
	m.SetOptions(options)
	return m
}

// mergeChange merges a version that a program may have caused, here or on another host.
func (m *Map) mergeChange(e crdt.Entry, now int64) (slot crdt.Slot, won bool, err error) {
	m.Conns.merging(&e, now)
	if slot, won, err = m.Store.Merge(e); won {
		m.Conns.merged(slot, e.Deleted)
	}
	return slot, won, err
}

// mergeLocal is mergeChange for a change by a program of this host. Expiry and the edits of operators bypass it.
func (m *Map) mergeLocal(e crdt.Entry, now int64) (slot crdt.Slot, won bool, err error) {
	counts := e.Deleted && m.List.countsDelete(e.Key)
	if slot, won, err = m.mergeChange(e, now); won && counts {
		m.List.noteDelete(now)
	}
	return slot, won, err
}

// changed notes an entry that won. from is empty for a local change.
func (m *Map) changed(slot crdt.Slot, from string) {
	m.out.changed(slot, from)
	m.Conns.changed(slot)
	if m.Capacity.lru {
		m.LRU.changed(slot)
	}
}

// PrefetchKeys is how many keys Prefetch loads at most.
const PrefetchKeys = 128

// Prefetch loads the memory that the Map needs for the next keys, key(0) to key(n-1), at
// most PrefetchKeys. The CPU then waits once for all of them, not once a key.
func (m *Map) Prefetch(n int, key func(i int) []byte) { m.keys.prefetch(m.prefetchEntries(n, key)) }

// prefetchEntries is Prefetch for the store alone. It returns what crdt.Store.Prefetch does.
func (m *Map) prefetchEntries(n int, key func(i int) []byte) []crdt.Slot {
	m.next = m.next[:0]
	for i := range min(n, PrefetchKeys) {
		m.next = append(m.next, key(i))
	}
	defer clear(m.next)
	return m.Store.Prefetch(m.next)
}

// renew gives an entry another version. It reports whether that is newer.
func (m *Map) renew(slot crdt.Slot, e crdt.Entry, v crdt.Version, now int64) bool {
	e.Version = v
	_, won, err := m.mergeChange(e, now)
	if err != nil || !won {
		return false
	}
	m.Counters.Refreshed++
	m.changed(slot, "")
	m.out.Unrecorded = append(m.out.Unrecorded, slot)
	return true
}
