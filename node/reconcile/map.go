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
	Room      Room        // for elements in an LRU map
	Cache     Cache       // which entries an LRU map should have
	Uses      Uses        // of elements by programs of this host
	Signs     Signs       // of use, on any host
	Owners    Owners      // of the entries, and which of them are absent
	Remnants  Remnants    // entries that no program will end
	Undone    Undone      // deletes
	Endings   Endings     // elements that wait for a last lookup
	Young     Young       // keys that are read between two scans
	Removed   Removed     // kept elements that a new connection may need
	Found     Found       // elements from before the agents ran
	Leftovers Leftovers   // of connections that may have ended
	Deadlines Deadlines   // after which connections are not restored
	Numbers   Numbers     // of this host
	List      List        // what can empty a list, or undo its deletes
	Operator  Operator    // writes through the agent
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
	booted  int64 // wall: when boot was 0, as of the last Age; 0: not known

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
	m.Found, m.Leftovers, m.Numbers, m.Removed = Found{m: m}, Leftovers{m: m}, Numbers{m: m}, Removed{m: m}
	m.Endings, m.Young, m.List = Endings{m: m}, Young{m}, List{m: m}
	m.Operator, m.Deadlines = Operator{m}, Deadlines{m: m}
	m.Standby = Standby{store: store, keys: &m.keys, member: member}
	m.Backlog = Backlog{options: &m.options, store: store, keys: &m.keys, room: &m.Room, standby: &m.Standby, unsettled: &m.Unsettled, leftovers: &m.Leftovers, out: &m.out}
	m.Signs = Signs{options: &m.options, values: &m.Values}
	m.Uses = Uses{options: &m.options, values: &m.Values, keys: &m.keys, signs: &m.Signs}
	m.Owners = Owners{options: &m.options, store: store, keys: &m.keys, values: &m.Values, standby: &m.Standby, uses: &m.Uses, found: &m.Found, member: member}
	m.Remnants = Remnants{options: &m.options, store: store, keys: &m.keys, owners: &m.Owners, uses: &m.Uses, found: &m.Found, out: &m.out, array: m.array}
	m.Undone = Undone{options: &m.options, owners: &m.Owners}
	m.Unsettled.uses = &m.Uses
	m.Unsettled.clear()
	m.Room = Room{options: &m.options, store: store, keys: &m.keys, lru: shape.Evicts()}
	m.Room.SetSize(shape)
	m.Cache = Cache{options: &m.options, store: store, keys: &m.keys, room: &m.Room}
	m.SetOptions(options)
	return m
}

// mergeChange merges a version that a program may have caused, here or on another host.
func (m *Map) mergeChange(e crdt.Entry, now int64) (slot crdt.Slot, won bool, err error) {
	if (m.options.Expire > 0 || m.options.adoptsTimers() || m.options.Beside) && m.options.Kept == 0 && len(e.Value) > 0 {
		if slot, known := m.Store.Find(e.Key); known {
			if cur, _ := m.Store.At(slot); len(e.Value) == len(cur.Value) && e.Compare(cur) > 0 {
				m.Signs.note(slot, cur, e, now)
			}
		}
	}
	m.Deadlines.merging(e, now)
	if slot, won, err = m.Store.Merge(e); won && e.Deleted {
		delete(m.Signs.changes, slot) // the next element is another connection
		m.Remnants.ended(slot)
		m.Undone.ended(slot)
	}
	if won && !e.Deleted {
		m.Removed.drop(slot)
	}
	if won && m.options.Pair {
		m.keys.reset(undoneAt, slot) // that delete was of an earlier version
	}
	return slot, won, err
}

// changed notes an entry that won. from is empty for a local change.
func (m *Map) changed(slot crdt.Slot, from string) {
	m.out.changed(slot, from)
	m.Found.changed(slot)
	m.Deadlines.changed(slot)
	if !m.Room.lru {
		return
	}
	e, _ := m.Store.At(slot)
	if e.Deleted {
		m.Room.had(m.Room.elements() + 1)
	}
	m.Cache.changed(slot, e, e.Version.Member == m.member)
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
