package reconcile

import (
	"hash/maphash"
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/conn"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/internal/restore"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// Map is one replicated map. Each method takes one event, and Ready returns what the caller must do
// about it. No method blocks. A Map is not safe for concurrent use.
type Map struct {
	*policy.Map
	Start  *restore.Start
	Conns  *conn.Conns
	List   List
	Fights Fights
	Lags   Lags

	isPlain  bool // The map has no policy of its own, see IsPlain.
	hasConns bool // The policies of Conns stay once they have applied, because they have state.

	scan    *Scan // scan is the one whose elements the engine is judging, or nil.
	spots   []crdt.Spot
	blindAt int64 // A change scan of this boot time has ignored deletes. A later full scan resets it.
	found   found
	due     []*engine.UnsettledKey // due has the keys of the latest DueLookups.
	recent  []RecentKey
	last    Ready // last is what Ready has returned last. Its memory is used again.
}

// New is Open for a kernel map without a past.
func New(shape mapwatch.Shape, options policy.Options, member string, clock *crdt.Clock, seed maphash.Seed) *Map {
	return Open(shape, options, member, clock, seed, restore.Past{}, restore.Opening{})
}

// NewStore returns an empty store for a kernel map of the given shape.
func NewStore(shape mapwatch.Shape) *crdt.Store {
	store := crdt.NewStore(shape.KeyBytes, shape.ValueBytes)
	store.Expect(shape.MaxEntries)
	return store
}

// Open returns the Map that continues a past, and takes over its memory. The kernel map needs a first
// scan. member is this member's ID. Start.Close ends the Map.
func Open(shape mapwatch.Shape, options policy.Options, member string, clock *crdt.Clock, seed maphash.Seed, past restore.Past, how restore.Opening) *Map {
	store := past.Store
	if store == nil {
		store = NewStore(shape)
	}
	m := &Map{Map: policy.New(engine.New(store, member, clock, seed), shape, options), Lags: Lags{from: lagOff}}
	m.Start = restore.Begin(m.Map, past, how)
	m.Conns = conn.New(m.Map, m.Start)
	m.List = List{m: m, maxLasting: how.MaxLasting}
	m.Fights = Fights{options: &m.Options, values: &m.Values, member: member}
	m.choosePolicies()
	return m
}

// choosePolicies gives the engine the policies that the map needs. The engine asks them in this order.
func (m *Map) choosePolicies() {
	first, last := m.Policies()
	m.hasConns = m.hasConns || m.Conns.Applies()
	hasOptions := m.Options != policy.Options{Static: m.Options.Static}
	m.isPlain = len(first)+len(last) == 0 && !m.hasConns && !hasOptions && !m.Array && m.Values.Normal == nil
	if m.hasConns {
		m.SetPolicies(slices.Concat(first, []engine.Policy{m.Conns.Versions(), m.common(), m.Conns.Policy()}, last)...)
	} else {
		m.SetPolicies(slices.Concat(first, []engine.Policy{m.common()}, last)...)
	}
}

// common returns what each map needs around the engine: its beginning, its scans and its reports.
func (m *Map) common() engine.Policy {
	return engine.Policy{
		Judge: m.judge,
		Stamp: m.Start.Stamp,
		Admit: m.admit,
		Observer: engine.Observer{
			Decided: m.decided,
			Merged:  m.merged,
			Written: m.written,
			Arrived: m.Start.Arrived,
			Freed:   m.freed,
		},
	}
}

func (m *Map) judge(s *engine.Sighting) {
	switch s.Source {
	case engine.FromRecord:
		m.JudgeRepeat(s)
	case engine.FromScan:
		m.judgeScanned(s)
	default:
		m.Start.Judge(s)
	}
}

func (m *Map) admit(c *engine.Change) bool {
	c.Late = c.Late && m.Phase != policy.Refilling // The entry wins over the contents of a new kernel map.
	return m.Conns.Contest(c)
}

func (m *Map) decided(s *engine.Sighting) {
	m.Start.Decided(s)
	switch s.Source {
	case engine.FromRecord:
		m.reportRecord(s)
	case engine.FromLookup:
		m.recheck(s)
		m.reportLookup(s)
	case engine.FromScan:
		m.suspected(s)
	}
}

func (m *Map) merged(c *engine.Change) {
	m.Rechecks.Touch(c.Slot)
	m.NoteRewrite(c)
	m.Start.Merged(c)
	m.Conns.NoteWriter(c)
	m.noteRecent(c)
	m.reportChange(c)
}

func (m *Map) written(w *engine.Write) {
	m.Rechecks.Touch(w.Slot)
	m.Start.Written(w)
	m.reportWrite(w)
}

func (m *Map) freed(slot crdt.Slot) {
	m.Start.Freed(slot)
	m.Rechecks.Freed(m.Store, slot)
}

// IsPlain reports whether the map is a hash map without options and fields, whose first scan is over.
// An event then concerns only its own key.
func (m *Map) IsPlain() bool {
	return m.isPlain && m.Phase == policy.Running && !m.Closed && !m.NoValues
}

// SetOptions is that of policy.Map.
func (m *Map) SetOptions(o policy.Options) {
	m.Conns.OptionsChanging(&o)
	m.Map.SetOptions(o)
	m.choosePolicies()
}

// SetFields describes the values. Call it before the first event.
func (m *Map) SetFields(f policy.Fields) {
	m.Values.SetFields(f)
	m.choosePolicies()
}

// StandBy puts the map on standby. wall is now as wall time.
func (m *Map) StandBy(now, wall int64) {
	m.Standby.Begin(now, wall)
	m.choosePolicies()
}

// TakeOver is that of conn.Conns. wall is now as wall time.
func (m *Map) TakeOver(now, wall int64) []crdt.Slot {
	if m.Standby.On() {
		m.Lags.restart(wall)
	}
	return m.Conns.TakeOver(now)
}

// Record is that of the engine. With Options.Copies, c.Map is the index of the copy.
func (m *Map) Record(c *mapwatch.Change, wall, now int64) (_ crdt.Slot, won bool) {
	if m.Start.Overrules(c) {
		return 0, false
	}
	return m.Engine.Record(c, wall, now)
}

// Newest is that of policy.Map.
func (m *Map) Newest(key []byte, copies []engine.Content) engine.Content {
	return m.Map.Newest(key, copies, m.Conns.LastLookups.Unused(key))
}

// Busy reports whether the tombstone in a slot must stay in the store, because the kernel map may still have the key or be
// about to get it. If not, the Map forgets the key, and the store may reuse the slot.
func (m *Map) Busy(slot crdt.Slot) bool {
	if neverWrites := m.Options.SendOnly || m.Closed; neverWrites && m.Keys.Base(slot) == engine.Absent {
		m.Keys.Synced(slot) // The kernel has nothing to delete.
	}
	awaitsFirstScan := (m.Phase == policy.Refilling && !m.Closed) || m.Start.MayBeUnwritten(slot)
	return awaitsFirstScan || m.Conns.NeedsTombstone(slot) || !m.Free(slot)
}
