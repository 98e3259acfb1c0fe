package policy

import (
	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
)

// These are the variants of the engine's reasons why an entry waits.
const (
	Excused   = engine.Refused + 1 // This host lacks a row of a table, through no fault of its own.
	Ignorable = engine.Refused + 2 // As Excused, and no failover needs the entry.

	Missed   = engine.Evicted + 1 // The entry is so recent that a failover would miss it.
	Retained = engine.Evicted + 2 // The store has dropped the entry, but the kernel map has the element.
	Lapsed   = engine.Evicted + 3 // The entry stays out because its connection is over.
)

// IsExcused reports whether a Reason is Excused or Ignorable.
func IsExcused(r engine.Reason) bool { return r == Excused || r == Ignorable }

// Backlog reports on the entries that the kernel map lacks.
type Backlog struct{ m *Map }

// HoldsBack reports whether the entry in a slot is kept out of the kernel map on purpose: until this
// standby takes over, or because its connection may have ended.
func (b Backlog) HoldsBack(slot crdt.Slot) bool {
	m := b.m
	if !m.Standby.now || !m.Keys.Waits(slot) {
		return m.Keys.Is(slot, engine.Held)
	}
	e, known := m.Store.At(slot)
	return known && !e.Deleted
}

// Held returns for how many entries HoldsBack is true.
func (b Backlog) Held() int {
	m := b.m
	if !m.Standby.now {
		return m.Keys.Count(engine.Held)
	}
	return m.Keys.Len() - m.Keys.CountClass(engine.Evicted) - m.Keys.CountClass(engine.Refused) - m.Unsettled.Parked()
}

// Refused returns how many entries the kernel has refused and still lacks, without the Excused ones.
func (b Backlog) Refused() int { return b.m.Keys.Count(engine.Refused) }

// Excused returns how many entries cannot be written, through no fault of this host. Such an entry
// refers to a row of a per-host table, for example a backend, that this host lacks. Either no host
// is known to use the row, or the entry is this member's own and its element is still in the kernel map.
func (b Backlog) Excused() int { return b.m.Keys.Count(Excused) + b.Ignorable() }

// Ignorable returns how many of the Excused entries no failover needs.
func (b Backlog) Ignorable() int { return b.m.Keys.Count(Ignorable) }

// Evicted returns how many entries of the store the kernel has evicted. It returns 0 with
// Options.Apart, where programs still find them in the fallback map.
func (b Backlog) Evicted() int {
	if b.m.Options.Apart {
		return 0
	}
	return b.m.Keys.Count(engine.Evicted) + b.m.Keys.Count(Missed)
}

// Pending returns how many entries still wait to be written. It leaves out those that are evicted, Held
// or Excused, and deletes that wait for a check that their element is unused. If the kernel has refused
// one of the entries, reason is the latest error.
func (b Backlog) Pending() (n int, reason error) {
	m := b.m
	if m.Options.SendOnly {
		return 0, nil
	}
	return m.Keys.Len() - m.Keys.CountClass(engine.Evicted) - b.Excused() - b.Held() - m.Unsettled.Parked(), m.Refusal()
}

// Lacks reports why the kernel map does not have the entry in a slot: the entry still waits to be written,
// or the kernel has evicted it. pending is false with Options.SendOnly, and if HoldsBack is true.
func (b Backlog) Lacks(slot crdt.Slot) (pending, evicted bool) {
	m := b.m
	reason := m.Keys.Reason(slot)
	pending = !m.Options.SendOnly && m.Keys.IsPending(slot) && !b.HoldsBack(slot)
	evicted = (reason == engine.Evicted || reason == Missed) && !m.Options.Apart
	return pending, evicted
}

// ChangedSince reports whether a program or the agent has changed the element in a slot after the
// boot time at.
func (b Backlog) ChangedSince(slot crdt.Slot, at int64) bool {
	return b.m.Keys.History(slot).Active() > max(at, 0)
}

// Copy is a copy of one entry, together with its state in the kernel map. It shares no memory with
// the store.
type Copy struct {
	crdt.Entry
	Pending bool // The kernel map does not have the entry yet.
	Evicted bool // The kernel map had the entry and evicted it.
}

// Copy returns a Copy of the entry in a slot. The slot must hold an entry.
func (b Backlog) Copy(slot crdt.Slot) Copy {
	e, _ := b.m.Store.At(slot)
	return b.AppendCopy(make([]byte, 0, len(e.Key)+len(e.Value)), slot, e)
}

// AppendCopy is Copy without an allocation: it puts key and value at the end of memory, which must
// have the capacity for them.
func (b Backlog) AppendCopy(memory []byte, slot crdt.Slot, e crdt.Entry) Copy {
	memory = append(append(memory, e.Key...), e.Value...)
	at := len(memory) - len(e.Value)
	e.Key, e.Value = memory[at-len(e.Key):at:at], memory[at:len(memory):len(memory)]
	c := Copy{Entry: e}
	c.Pending, c.Evicted = b.Lacks(slot)
	return c
}
