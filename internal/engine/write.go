package engine

import (
	"errors"
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine/slots"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// Ready is what the caller must do, in the order of the fields. A slot can occur several times.
//
// The memory is valid until the next event. But while the caller writes to the kernel, it may pass
// entries to Receive whose keys do not wait, if no Policy then touches other keys.
type Ready struct {
	Lookup []crdt.Slot   // Look these keys up, and pass each to Confirm. The other fields are then empty.
	Save   []crdt.Slot   // Write these entries to disk.
	Spread []crdt.Slot   // Send these entries to all members but From.
	From   string        // From is the member that sent the entries, or empty.
	Write  []mapwatch.Op // Write these to the kernel map, and call Written.
}

func (r *Ready) add(slot crdt.Slot, from string) {
	if len(r.Spread) > 0 && from != r.From { // Entries of several senders go to all members.
		from = ""
	}
	r.Save, r.Spread, r.From = append(r.Save, slot), append(r.Spread, slot), from
}

// Order says how Ready sorts writes. One system call takes many updates, or many deletes.
type Order uint8

const (
	DeletesLast  Order = iota // A rule of a firewall stays until its replacement is there.
	DeletesFirst              // Deletes make space.
	AsQueued
)

// backlog has the entries that are on their way to the kernel map.
type backlog struct {
	writes   crdt.Queue
	retries  crdt.Queue  // These keys are looked up before their entries are queued again.
	inserts  slots.Set   // See CheckInsert.
	late     slots.Set   // These writes wait for a lookup, see Change.Late.
	resaves  []crdt.Slot // See Resave.
	writing  []crdt.Slot // writing has the slots of Ready.Write.
	refusal  error       // The kernel has last refused a write with this error.
	attempts int         // The kernel is likely to accept this many refused writes now.

	laterOps   []mapwatch.Op // These buffers collect the second group of an Order.
	laterSlots []crdt.Slot
}

// Write queues the write of an entry that waits.
func (m *Map) Write(slot crdt.Slot) {
	if allAgree(m.on.queue, slot) && m.Keys.mark(slot, inWrites, true) {
		m.Keys.Release(slot, Held)
		m.backlog.writes.Push(slot)
	}
}

// Save adds an entry to Ready.Save.
func (m *Map) Save(slot crdt.Slot) { m.out.Save = append(m.out.Save, slot) }

// Resave saves an entry once no write is queued. The caller saves with each entry what the kernel map
// holds in its place, which is not known before.
func (m *Map) Resave(slot crdt.Slot) { m.backlog.resaves = append(m.backlog.resaves, slot) }

// Check adds a key to Ready.Lookup.
func (m *Map) Check(slot crdt.Slot) { m.out.Lookup = append(m.out.Lookup, slot) }

// CheckInsert is Check for a queued or refused insert, which goes ahead only if the key is still absent.
func (m *Map) CheckInsert(slot crdt.Slot) {
	m.backlog.inserts.Add(slot)
	m.Check(slot)
}

// Queued returns about how many writes are queued.
func (m *Map) Queued() int { return m.backlog.writes.Len() }

// Checking reports whether the next Ready has lookups.
func (m *Map) Checking() bool { return len(m.out.Lookup) > 0 }

// Ready returns what the caller must do, with at most limit writes, or false if there is nothing to do.
// The caller carries that out before the next event, and calls Ready until it returns false.
func (m *Map) Ready(limit int, order Order) (_ Ready, more bool) {
	b := &m.backlog
	if b.writes.Len()+len(m.out.Lookup)+len(m.out.Save)+len(b.resaves) == 0 {
		return Ready{}, false
	}
	lookup := m.out.Lookup
	m.out.Lookup, m.out.Write = lookup[:0], m.out.Write[:0]
	if !m.Closed {
		if len(lookup) > 0 {
			slices.Sort(lookup)
			return Ready{Lookup: slices.Compact(lookup)}, true
		}
		m.takeWrites(limit, order)
	}
	m.takeResaves()
	r := m.out
	m.out.Save, m.out.Spread, m.out.From = m.last.Save[:0], m.last.Spread[:0], ""
	m.last = r
	return r, len(r.Save)+len(r.Write) > 0
}

// takeWrites moves at most limit queued writes to Ready.Write.
func (m *Map) takeWrites(limit int, order Order) {
	b := &m.backlog
	ops := m.out.Write
	b.writing, b.laterOps, b.laterSlots = b.writing[:0], b.laterOps[:0], b.laterSlots[:0]
	for b.writes.Len() > 0 && len(ops)+len(b.laterOps) < limit {
		slot := b.writes.Pop()
		if !m.Keys.Unqueue(slot) {
			continue
		}
		e, _ := m.Store.At(slot)
		ops = append(ops, mapwatch.Op{})
		op := &ops[len(ops)-1] // Filling an Op in place is faster than copying one.
		op.Key, op.Value, op.Delete = e.Key, e.Value, e.Deleted
		switch {
		case m.isHeld(slot, op):
			ops = ops[:len(ops)-1]
		case order != AsQueued && op.Delete != (order == DeletesFirst):
			b.laterOps, b.laterSlots = append(b.laterOps, *op), append(b.laterSlots, slot)
			ops = ops[:len(ops)-1]
		default:
			b.writing = append(b.writing, slot)
		}
	}
	m.out.Write, b.writing = append(ops, b.laterOps...), append(b.writing, b.laterSlots...)
}

func (m *Map) isHeld(slot crdt.Slot, op *mapwatch.Op) bool {
	for _, hold := range m.on.hold {
		if hold(slot, op) {
			return true
		}
	}
	return false
}

// takeResaves adds the entries of Resave to Ready.Save, if it is their turn.
func (m *Map) takeResaves() {
	b := &m.backlog
	if len(m.out.Write)+b.writes.Len() == 0 {
		m.out.Save = append(m.out.Save, b.resaves...)
		b.resaves = b.resaves[:0]
	}
	if len(m.out.Save) == 0 {
		return
	}
	// A save tells the next run that the kernel has taken all earlier writes, except those saved as refused.
	for _, slot := range b.resaves {
		if m.Keys.Is(slot, Refused) {
			m.Save(slot)
		}
	}
}

// Written takes the results of Ready.Write, which ran from start to end. wall is end as wall time. The
// caller has set Op.Err of each failed write, and Op.Value if the element has kept some of its bytes.
func (m *Map) Written(start, end, wall int64) {
	w := &m.write
	for i, slot := range m.backlog.writing {
		op := &m.out.Write[i]
		*w = Write{Slot: slot, Op: op, Base: m.Keys.Base(slot), Fresh: m.Keys.IsFresh(slot), End: end, Wall: wall}
		switch {
		case op.Err == nil:
			m.applied(w, start)
		case op.IfAbsent && errors.Is(op.Err, mapwatch.ErrExists), op.IfPresent && errors.Is(op.Err, mapwatch.ErrNotFound):
			m.Unsettled.Again(op.Key, end) // A program has inserted or deleted the key.
			m.Unsettled.Add(op.Key, end)
		default:
			w.Reason = m.Refuse(slot, op.Err)
		}
		callAll(m.on.written, w)
	}
}

// applied notes that the kernel has accepted a write, which began at start.
func (m *Map) applied(w *Write, start int64) {
	op := w.Op
	if op.Delete && !m.Array && w.Base != Absent {
		m.GainCapacity(1)
	}
	if m.Keys.Is(w.Slot, Refused) { // The kernel will probably accept more.
		m.GainCapacity(2)
	}
	if u := m.Unsettled.Find(op.Key); u != nil && u.Older != nil {
		u.Older = nil
		m.Resave(w.Slot)
	}
	m.Keys.Synced(w.Slot)
	m.Keys.remember(w.Slot, w.End)
	*m.Keys.writes.Edit(w.Slot) = LastWrite{m.Values.Fingerprint(Content{!op.Delete, op.Value}), start, w.End}
	if w.Fresh {
		*m.Keys.since.Edit(w.Slot) = start
	}
	m.Unsettled.Again(op.Key, w.End)
}
