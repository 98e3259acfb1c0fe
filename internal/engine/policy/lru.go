package policy

import (
	"bytes"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// An LRU map evicts keys to make space for others. That does not make the entry invalid: the host that
// inserted it may still need it. So the entry stays in the store and on the other members. This member
// does not write it again until the key has a newer entry, because that would evict another key.
// lru_cache.go has the exception, and lru_drop.go says how such entries leave the store.

// LRU decides which entries an LRU map should hold, and which old entries the store drops.
type LRU struct {
	Cache Cache // ranks the entries
	// Evicted gets the eviction of each entry's element. It may be nil or be called twice for one
	// eviction, and must not retain the memory of its argument.
	Evicted func(Eviction)
	// Counted returns the latest version among an element's counts. It is nil in a map without sums.
	Counted func(key []byte) crdt.Version

	m *Map
}

// Eviction says that the kernel has evicted an element. Only a hook knows more than the key.
type Eviction struct {
	Key      []byte
	At, Wall int64  // These are its boot time and its wall time, or 0.
	Value    []byte // Value is what the element held, in host form, or nil.
}

// lruNote is what an LRU map notes about an unsettled key.
type lruNote struct {
	rewrite bool // The entry is written even if the kernel map has it, see lru_rewrite.go.
	drained bool // A scan has missed the key after many keys were deleted at once.
	// had is an upper bound of how many elements the kernel map has held since a scan last read the key.
	// It shows whether the kernel can have evicted the key, and is 0 unless a scan has missed the key.
	had int
}

func (l *LRU) policy() engine.Policy {
	return engine.Policy{Judge: l.judge, Admit: l.admit, Queue: l.queue, Observer: engine.Observer{
		Decided: l.decided,
		Merged:  l.merged,
		Written: l.written,
		Freed:   l.Cache.freed,
	}}
}

// judge tells an eviction from a delete. With Options.EvictDeletes, an eviction counts as a delete.
func (l *LRU) judge(s *engine.Sighting) {
	m := l.m
	switch s.Source {
	case engine.FromRecord:
		if s.Record.Kind == mapwatch.Evicted {
			l.judgeEviction(s)
		}
	case engine.FromScan:
		if !s.Present && m.Keys.Reason(s.Slot) == Retained && m.IsQuiet(s.Slot) {
			s.Holds = engine.HoldsUnknown
		}
	case engine.FromCheck:
		if !s.Present && m.Capacity.Evicts() { // Only a count of all elements could show that the map was too empty to evict.
			s.Action = engine.Evict
		}
	case engine.FromLookup:
		l.judgeLookup(s)
	}
}

func (l *LRU) judgeEviction(s *engine.Sighting) {
	m := l.m
	if m.Capacity.Evicts() {
		s.Action = engine.Evict
	}
	if !s.Known {
		return
	}
	l.recorded(&s.Record, s.Slot, s.Wall)
	if m.Standby.Outgoing() {
		l.Cache.left(s.Slot)
	}
}

func (l *LRU) judgeLookup(s *engine.Sighting) {
	m := l.m
	isLost := m.Capacity.Evicts() && !s.Entry.Deleted && !s.Present
	switch {
	case s.Holds == engine.HoldsEntry && s.Present && l.wantsRewrite(s):
		s.Holds = engine.HoldsOutdated
	case !isLost:
	case m.Keys.Is(s.Slot, engine.Evicted):
		s.Holds = engine.HoldsKnown
	case s.Holds == engine.HoldsChange && m.Capacity.mayHaveEvicted(s.Unsettled, s.Waits && !m.Options.SendOnly):
		s.Action = engine.Evict
	}
}

// wantsRewrite reports whether another member's entry is written again although the kernel map has
// it. The write saves the element from eviction, see lru_rewrite.go.
func (l *LRU) wantsRewrite(s *engine.Sighting) bool {
	m := l.m
	due := noteOf[lruNote](s.Unsettled).rewrite && s.Entry.Version.Member != m.Member && !m.Standby.now
	return due && m.Values.Holds(s.Content, engine.ContentOf(s.Entry))
}

func (l *LRU) decided(s *engine.Sighting) {
	m := l.m
	if s.Verdict == engine.VerdictEvict {
		l.evicted(s.Slot)
	}
	switch {
	case s.Source == engine.FromScan && !s.Present:
		note := engine.MakeNote[lruNote](s.Unsettled)
		note.had = max(note.had, m.Scan.MostElements, m.Capacity.MostElements())
		note.drained = m.Scan.Drained || m.Capacity.drainedAt >= m.Scan.Began
	case s.Source == engine.FromLookup && s.Known && s.Verdict != engine.VerdictPublish:
		if m.Standby.Outgoing() && s.IsHeldBack() && !s.Present {
			l.Cache.left(s.Slot)
		}
		if noteOf[lruNote](s.Unsettled).rewrite { // The kernel may have evicted the copy just before the lookup.
			l.reinsertCopy(s.Slot, s.Now)
		}
	}
}

// admit keeps drops, and entries that may have been dropped earlier, out of the kernel map.
func (l *LRU) admit(c *engine.Change) bool {
	switch {
	case c.IsDrop():
		c.Slot, c.Won, c.Err = l.mergeDrop(c.Entry, c.From, c.Now)
	case !c.Known && l.readmits(c.Entry):
		c.Slot, c.Won, c.Err = l.readmit(c.Entry, c.From, c.Now)
	default:
		return true
	}
	return false
}

// queue never lets a drop be written, so its element stays in the kernel map.
func (l *LRU) queue(slot crdt.Slot) bool {
	if e, _ := l.m.Store.At(slot); !e.IsDrop() {
		return true
	}
	l.retain(slot)
	l.m.Resave(slot)
	return false
}

func (l *LRU) merged(c *engine.Change) {
	m := l.m
	if c.Deleted {
		m.Capacity.had(m.Capacity.Elements() + 1)
	}
	l.Cache.changed(c.Slot, c.Entry, c.Version.Member == m.Member)
	if c.Cause == engine.ByProgram {
		l.Cache.wrote(c.Slot, c.Sighting.Content)
	}
}

func (l *LRU) written(w *engine.Write) {
	if w.Op.Err == nil {
		l.Cache.wrote(w.Slot, engine.Content{Present: !w.Op.Delete})
	}
}

// Restored updates the Cache for e, an entry that the agent's earlier run has saved. If e is a drop, it
// does so in maps of every type.
func (l *LRU) Restored(slot crdt.Slot, e *crdt.Entry) {
	m := l.m
	if e.IsDrop() {
		l.Cache.noteDrop(*e)
	} else if !e.Deleted && m.Capacity.lru {
		l.Cache.noteValue(slot, *e, e.Version.Member == m.Member)
	}
}

// Imported notes that the first scan is over, so that the entries must be ranked.
func (l *LRU) Imported() { l.Cache.stale = true }

// recorded passes on an eviction, even if the record's order to other events is unclear.
func (l *LRU) recorded(c *mapwatch.Change, slot crdt.Slot, wall int64) {
	if l.Evicted == nil {
		return
	}
	eviction := Eviction{Key: c.Key, At: c.Captured, Wall: wall}
	if e, _ := l.m.Store.At(slot); !e.Deleted { // An element has shares only while it has an entry.
		eviction.Value = c.LastValue
	}
	l.Evicted(eviction)
}

// evict marks the entry in a slot as evicted.
func (l *LRU) evict(slot crdt.Slot) {
	l.m.Evict(slot)
	l.evicted(slot)
}

// evicted notes that the entry in a slot has just become Evicted.
func (l *LRU) evicted(slot crdt.Slot) {
	m := l.m
	m.Capacity.had(m.Capacity.Elements() + 1)
	l.Cache.evicted(slot)
	if l.Evicted != nil {
		e, _ := m.Store.At(slot)
		l.Evicted(Eviction{Key: e.Key})
	}
}

// mergeDrop is Map.Receive for a drop, a tombstone that only frees space in the store. The key's
// element stays in the kernel map.
func (l *LRU) mergeDrop(e crdt.Entry, from string, now int64) (slot crdt.Slot, won bool, err error) {
	m := l.m
	kernel := engine.Absent
	var value []byte
	if slot, known := m.Store.Find(e.Key); known && !m.Closed {
		cur, _ := m.Store.At(slot)
		kernel = m.Keys.Base(slot)
		if kernel == 0 {
			kernel = m.Values.Fingerprint(engine.ContentOf(cur))
		}
		if m.Options.Apart && !cur.Deleted {
			value = bytes.Clone(cur.Value)
		}
	}
	slot, won, err = m.Merge(e, from, now)
	if !won {
		return slot, false, err
	}
	if value != nil {
		m.Out.Dropped = append(m.Out.Dropped, crdt.Entry{Key: bytes.Clone(e.Key), Value: value})
	}
	m.Keys.Wait(slot, kernel)
	l.retain(slot)
	return slot, true, nil
}

// readmits reports whether an entry with an unknown key may have been dropped from the store
// earlier, to free space. Such an entry goes to the store but not to the kernel map: a returning
// member brings many of them, which would push the elements in use out of a full kernel map.
func (l *LRU) readmits(e crdt.Entry) bool {
	m := l.m
	c := &l.Cache
	t := e.Version.Time
	if e.Deleted || !c.MayHaveDropped(e) || t.Wall > m.Store.Progress().Floor() {
		return false
	}
	entries, _ := m.Store.Len()
	full := entries >= m.Capacity.limit
	if !full || m.Standby.now {
		return false
	}
	idle := !t.IsFound() && !t.IsInUse()
	return idle && !c.leftTo(e.Version.Member)
}

// readmit takes an entry that may have been dropped earlier back into the store. It marks the entry
// as evicted, so that it is not written to the kernel map.
func (l *LRU) readmit(e crdt.Entry, from string, now int64) (slot crdt.Slot, won bool, err error) {
	m := l.m
	slot, won, err = m.Merge(e, from, now)
	if won {
		m.Evict(slot)
		l.Cache.position(slot).state = staysOut
	}
	return slot, won, err
}

// reinsertCopy schedules another write of the entry in a slot, if the entry is another member's and
// the kernel has evicted its element.
func (l *LRU) reinsertCopy(slot crdt.Slot, now int64) {
	m := l.m
	e, _ := m.Store.At(slot)
	liveRemote := !e.Deleted && e.Version.Member != m.Member
	if !liveRemote || m.Keys.Reason(slot) == Lapsed {
		return
	}
	wasEvicted := m.Keys.Release(slot, engine.Evicted)
	if wasEvicted {
		m.Unsettled.Add(e.Key, now)
		m.Postpone(slot)
	}
}
