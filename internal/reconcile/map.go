package reconcile

import (
	"hash/maphash"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// Map compares one kernel map with its store. Each method takes one event, and Ready returns what the caller must do about it.
//
// No method blocks, reads a clock or makes a system call. A boot time is a value of mapwatch.Kernel.Now, and a wall time counts
// nanoseconds since 1970. A parameter named now is the present boot time. A Map is not safe for concurrent use.
type Map struct {
	Store     *crdt.Store // the replicated entries; only the Map merges into it
	Values    Values      // which bytes of a value count as a change
	Unsettled Unsettled   // the keys that must be looked up in the kernel
	Backlog   Backlog     // the entries that the kernel map lacks
	Rechecks  Rechecks    // the keys that the next change scan must compare
	Capacity  Capacity    // how many elements the kernel map has, and can hold
	Conns     Conns       // the lifetime of connections
	LRU       LRU         // what an LRU map needs beyond a hash map
	Numbers   Numbers     // handles fields that are valid on one host only, such as interface indexes
	List      List        // what a blocklist needs beyond a plain map
	Fights    Fights      // detects hosts that keep undoing each other
	FirstRead FirstRead   // what becomes of the elements that a loader has written
	Loader    LoaderKeys  // what this host's loader has written
	Standby   Standby
	Stamps    Stamps // makes the versions of local changes
	Counters  Counters
	Lags      Lags
	NoValues  bool // records of updates lack the value, so a recorded delete needs a lookup, too
	NoRecords bool // the kernel map has no hooks, so no record can be on its way
	// FullCopies is how many copies each key has once its entry is written. It is 0 with Options.Apart.
	FullCopies int
	Access     Access // Access may be set at any time.
	// NearConnections means that this host also replicates a table of connections.
	NearConnections bool

	restored *restored // what the Past says about the kernel map; nil once the first scan is over
	member   string
	options  Options
	totals   *Counts // set if this Map stores the counter totals of a Counts instead of a kernel map's entries

	hasOptions bool  // the options are not plain; comparing them would be too slow for each key
	array      bool  // the kernel map is an array, whose elements are zeroed instead of deleted
	unbound    bool  // there is no kernel map, see Opening.Closed
	movedAt    int64 // boot time: when ClocksMoved was last called
	lastRead   int64 // wall time: entries with an earlier time are late, see late.go

	keys      keyTable
	cpus      cpuNotes
	rewritten slotSet // These entries stem from a rewrite of an equal value, see record_repeats.go.

	uses  listUses
	found found // differences that are looked up at once, see plain_found.go

	out  Ready       // what the next Ready returns
	last Ready       // what Ready returned last; out and last swap their memory
	next [][]byte    // a buffer that Prefetch reuses
	read []crdt.Slot // the slots of the keys that Scanned got last, so that Conns.Age need not search for them
}

// Counters count the events of a Map, and never decrease. The JSON names are a contract.
type Counters struct {
	Local        uint64 `json:"local"`         // local changes that became versions
	Remote       uint64 `json:"remote"`        // entries of other members that won the merge
	Applied      uint64 `json:"applied"`       // writes that the kernel took
	ApplyErrors  uint64 `json:"apply_errors"`  // writes that the kernel refused
	Echoes       uint64 `json:"echoes"`        // records of this member's own writes, recognised by their content
	Settled      uint64 `json:"settled"`       // unsettled keys that were looked up and settled
	SettleWrites uint64 `json:"settle_writes"` // settled keys whose entry was written over an older element
	SettleStamps uint64 `json:"settle_stamps"` // local changes that a lookup found and no record had reported
	Undeleted    uint64 `json:"undeleted"`     // local deletes that the agent undid by writing the entry again
	Refreshed    uint64 `json:"refreshed"`     // new versions that were made only because a program uses the element
	Expired      uint64 `json:"expired"`       // entries deleted because no member had written or refreshed them
	Scans        uint64 `json:"scans"`         // scans of the whole map
	ScanFound    uint64 `json:"scan_found"`    // keys that differed in a scan and in the lookup that followed
	Evicted      uint64 `json:"evictions"`     // keys that the kernel evicted
	FutureTimes  uint64 `json:"future_times"`  // entries of other members refused because their time is too far ahead
}

// New is Open for a kernel map without a Past.
func New(shape mapwatch.Shape, options Options, member string, clock *crdt.Clock, seed maphash.Seed) *Map {
	return Open(shape, options, member, clock, seed, Past{}, Opening{})
}

// NewStore returns an empty store for a kernel map of the given shape.
func NewStore(shape mapwatch.Shape) *crdt.Store {
	store := crdt.NewStore(shape.KeyBytes, shape.ValueBytes)
	store.Expect(shape.MaxEntries)
	return store
}

// assemble connects the parts of a Map.
func assemble(store *crdt.Store, shape mapwatch.Shape, options Options, member string, clock *crdt.Clock, seed maphash.Seed) *Map {
	m := &Map{
		Store:  store,
		Lags:   Lags{from: lagOff},
		Values: Values{seed: seed},
		member: member,
		array:  shape.IsArray(),
	}
	m.Stamps = Stamps{clock: clock, progress: store.Progress(), member: member, options: &m.options, values: &m.Values}
	m.Numbers, m.FirstRead = Numbers{m: m}, FirstRead{m: m}
	m.Loader = LoaderKeys{m: m}
	m.uses = listUses{m: m}
	m.List = List{options: &m.options, store: store, values: &m.Values, capacity: &m.Capacity, conns: &m.Conns, fixed: m.array}
	m.Fights = Fights{options: &m.options, store: store, values: &m.Values, member: member}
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

// mergeChange merges an entry into the store. Use it for each version that a program may have caused, here or on another host.
func (m *Map) mergeChange(e crdt.Entry, now int64) (slot crdt.Slot, won bool, err error) {
	m.Conns.merging(&e, now)
	m.Loader.merging(&e)
	if m.unbound && m.restored.stayed() {
		slot, won, err = m.mergeUnwritten(e)
	} else {
		slot, won, err = m.Store.Merge(e)
	}
	if won {
		m.Conns.merged(slot, e.Deleted)
	}
	return slot, won, err
}

// mergeLocal is mergeChange for a change by a program of this host. Expiry and the edits of operators bypass it.
func (m *Map) mergeLocal(e crdt.Entry, now int64) (slot crdt.Slot, won bool, err error) {
	e.Version = m.versionOfChange(e)
	slot, known := m.Store.Find(e.Key)
	if known {
		if use, isUse := m.uses.of(slot, &e); isUse {
			return m.mergeChange(use, now)
		}
		m.Fights.note(slot, &e, now)
	}
	return m.mergeChange(e, now)
}

// changed queues the new entry in a slot to be saved and sent. from is the member that sent the entry, or empty for a local
// change.
func (m *Map) changed(slot crdt.Slot, from string) {
	m.out.changed(slot, from)
	m.Rechecks.touch(slot)
	m.rewritten.remove(slot)
	m.Loader.changed(slot)
	m.uses.forget(slot)
	m.Conns.changed(slot)
	if m.Capacity.lru {
		m.LRU.changed(slot)
	}
}

// PrefetchKeys is how many keys Prefetch loads at most.
const PrefetchKeys = 128

// Prefetch loads the memory of the next keys, key(0) to key(n-1), into the CPU's cache, for at most PrefetchKeys keys. The CPU
// then waits for memory once for all keys, instead of once for each.
func (m *Map) Prefetch(n int, key func(i int) []byte) {
	m.keys.prefetch(m.prefetchEntries(n, key))
	if m.totals != nil {
		m.totals.prefetch(n, key)
	}
}

// prefetchEntries is Prefetch for the store alone. It returns the result of crdt.Store.Prefetch.
func (m *Map) prefetchEntries(n int, key func(i int) []byte) []crdt.Slot {
	m.next = m.next[:0]
	for i := range min(n, PrefetchKeys) {
		m.next = append(m.next, key(i))
	}
	defer clear(m.next)
	return m.Store.Prefetch(m.next)
}

// renew gives e the new version v although no program has changed the element, and reports whether v has won. If so, renew queues
// the entry to be saved and sent, and increments Counters.Refreshed.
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
