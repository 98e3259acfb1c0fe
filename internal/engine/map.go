package engine

import (
	"hash/maphash"

	"github.com/mapgossip/mapgossip/crdt"
)

// Map reconciles one kernel map with its store. It is not safe for concurrent use.
type Map struct {
	Store     *crdt.Store
	Member    string // Member is this member's ID.
	Values    Values
	Keys      Keys
	Unsettled Unsettled
	Stamps    Stamps

	Array     bool // The elements are zeroed instead of deleted.
	Compound  bool // The kernel holds several values for a key, which one lookup cannot check.
	Closed    bool // There is no kernel map. The Map merges entries, and writes nothing.
	NoValues  bool // Records of updates lack the value.
	NoRecords bool // The kernel map has no hooks.
	ScansRest bool // Scans have been put off since the last complete read, so any value may have changed.

	on       policies
	lastRead int64 // See SetLastRead.
	backlog  backlog
	out      Ready // out is what the next Ready returns.
	last     Ready // last is what Ready has returned last. It swaps its memory with out.

	// Policies get pointers, so these values would otherwise be allocated for each event.
	sighting Sighting
	changes  []*Change // A Policy can merge during a merge, so changes is a stack.
	depth    int
	write    Write
	key      []byte
	next     [][]byte
}

// New returns a Map without policies, for a kernel map that holds the entries of the store.
func New(store *crdt.Store, member string, clock *crdt.Clock, seed maphash.Seed) *Map {
	m := &Map{Store: store, Member: member, Values: Values{seed: seed}, Stamps: NewStamps(store, member, clock)}
	m.Keys.on = &m.on
	m.Unsettled.keys = make(map[string]*UnsettledKey)
	m.Unsettled.touches = make(touchTimes)
	return m
}

// sight returns the Sighting of a content at a key. It is valid until the next call.
func (m *Map) sight(source Source, key []byte, c Content, spot crdt.Spot, at, now int64) *Sighting {
	s := &m.sighting
	*s = Sighting{Source: source, Key: key, Content: c, At: at, Now: now, Slot: spot.Slot, Known: spot.Known, spot: spot}
	s.Entry.Deleted = true
	if s.Known {
		s.Entry, _ = m.Store.At(s.Slot)
	}
	return s
}

// begin returns the Change for an entry. It is valid until the matching call of end.
func (m *Map) begin(cause Cause, e *crdt.Entry, spot crdt.Spot, now int64) *Change {
	if m.depth == len(m.changes) {
		m.changes = append(m.changes, new(Change))
	}
	c := m.changes[m.depth]
	m.depth++
	memory := c.memory
	*c = Change{}
	c.Entry, c.Cause, c.Now = *e, cause, now
	c.Slot, c.Known, c.spot, c.memory = spot.Slot, spot.Known, spot, memory
	c.Was.Deleted = true
	if !c.Known {
		return c
	}
	c.Was, _ = m.Store.At(c.Slot)
	if !c.Was.Deleted {
		c.memory = append(memory[:0], c.Was.Value...)
		c.Was.Value = c.memory
	}
	c.Base, c.Reason = m.Keys.Base(c.Slot), m.Keys.Reason(c.Slot)
	return c
}

// merge merges a Change. If it wins, it is queued to be saved and sent.
func (m *Map) merge(c *Change) (won bool) {
	c.Slot, c.Won, c.Err = m.Store.MergeAt(c.spot, &c.Entry)
	if c.Won {
		m.out.add(c.Slot, c.From)
	}
	return c.Won
}

// end finishes a Change, and returns its result.
func (m *Map) end(c *Change) (_ crdt.Slot, won bool, _ error) {
	if c.Won {
		callAll(m.on.merged, c)
	}
	m.depth--
	return c.Slot, c.Won, c.Err
}

// Merge merges an entry that a Policy has made, or that it has got from the member from. The entry is
// saved and sent, but not written to the kernel map. The error is that of crdt.Store.Merge.
func (m *Map) Merge(e crdt.Entry, from string, now int64) (_ crdt.Slot, won bool, _ error) {
	c := m.begin(ByPolicy, &e, m.Store.Locate(e.Key), now)
	c.From = from
	m.merge(c)
	return m.end(c)
}

// PrefetchKeys is how many keys Prefetch loads at most.
const PrefetchKeys = 128

// Prefetch loads the state of the next keys, key(0) to key(n-1), into the CPU's cache. The CPU then
// waits for memory once for all keys, instead of once for each.
func (m *Map) Prefetch(n int, key func(i int) []byte) {
	m.Keys.Prefetch(m.prefetchEntries(n, key))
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

// Forget releases the History of keys that have been quiet since the given time, unless a late record
// or an unsettled key may need it. It returns the first slot of each page that it has released.
func (m *Map) Forget(before, now int64) (pages []crdt.Slot) {
	for key := range m.Unsettled.keys {
		if slot, known := m.Store.Find([]byte(key)); known {
			m.Keys.remember(slot, now)
		}
	}
	return m.Keys.forget(min(before, m.Unsettled.watermark))
}

// Free forgets the key of a tombstone, so that the store can reuse its slot. It returns false instead
// if the kernel map may still have the key, or if the record of an earlier write may still arrive.
func (m *Map) Free(slot crdt.Slot) bool {
	awaitsRecord := !m.Closed && m.Keys.History(slot).Active() > m.Unsettled.watermark
	if m.Keys.Waits(slot) || awaitsRecord {
		return false
	}
	callAll(m.on.freed, slot)
	m.Keys.clear(slot)
	return true
}
