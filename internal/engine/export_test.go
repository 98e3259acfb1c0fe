package engine

import (
	"fmt"
	"reflect"
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine/slots"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// The tests of this package run the engine with its policies, so they are in a package of their own.

func (k *Keys) Forget(before int64) { k.forget(before) }

// NewKeys returns a table that belongs to no Map.
func NewKeys() *Keys { return &Keys{on: new(policies)} }

// Queues returns how often each slot is in the queue of writes, and in that of retries.
func (m *Map) Queues() (writes, retries map[crdt.Slot]int) {
	writes, retries = map[crdt.Slot]int{}, map[crdt.Slot]int{}
	for q := m.backlog.writes; q.Len() > 0; { // q is a copy, so the loop leaves the queue as it is.
		writes[q.Pop()]++
	}
	for q := m.backlog.retries; q.Len() > 0; {
		retries[q.Pop()]++
	}
	return writes, retries
}

// KeepOnlyStore releases all that the Map holds for its keys besides their entries.
func (m *Map) KeepOnlyStore() { m.Keys, m.backlog, m.out, m.last = Keys{}, backlog{}, Ready{}, Ready{} }

// TakeChecks returns the next Ready.Lookup, and leaves the rest of that Ready due.
func (m *Map) TakeChecks() []crdt.Slot {
	checks := m.out.Lookup
	m.out.Lookup = nil
	return checks
}

// SetWriting makes one write the latest Ready.Write.
func (m *Map) SetWriting(slot crdt.Slot, op mapwatch.Op) {
	m.out.Write, m.backlog.writing = []mapwatch.Op{op}, []crdt.Slot{slot}
}

func (m *Map) IsRefusedInsert(slot crdt.Slot) bool { return m.isRefusedInsert(slot) }

// MissOnly makes Unseen handle just one slot.
func (s *Scan) MissOnly(slot crdt.Slot) {
	s.Slots, s.next = slot+1, int(slot/64)
	s.Seen = make(slots.Set, s.next+1)
	s.Seen[s.next] = ^(1 << (slot % 64))
}

func (s *Unsettled) SetWatermark(watermark int64) { s.watermark = watermark }

func (h History) Context() mapwatch.Context { return h.context }

// Copy gives a key all that the table remembers of another key.
func (k *Keys) Copy(from, to crdt.Slot) {
	h := k.History(from)
	k.SetSince(to, h.Since, 0)
	*k.writes.Edit(to), *k.changes.Edit(to) = h.LastWrite, h.lastChange
	if k.Waits(from) {
		k.Wait(to, k.Base(from))
		k.SetReason(to, k.Reason(from))
		*k.cells.Edit(to) = k.cells.At(from)
	}
}

// Copy makes a key unsettled in the same way as u. It queues no lookup.
func (s *Unsettled) Copy(u *UnsettledKey, key string) {
	copied := *u
	copied.key, copied.notes = key, nil
	copied.crossed, copied.Bases = slices.Clone(u.crossed), slices.Clone(u.Bases)
	for _, note := range u.notes {
		own := reflect.New(reflect.TypeOf(note).Elem())
		own.Elem().Set(reflect.ValueOf(note).Elem())
		for _, field := range own.Elem().Fields() {
			if field.Kind() == reflect.Slice {
				list := Unlock(field)
				list.Set(reflect.AppendSlice(reflect.Zero(list.Type()), list))
			}
		}
		copied.notes = append(copied.notes, own.Interface())
	}
	s.keys[key] = &copied
	s.touches.count(copied.Touched, 1)
}

// Contents describes the contents that the engine and the policies have noted with the key.
func (u *UnsettledKey) Contents() string {
	all := fmt.Sprint(u.crossed, u.Bases)
	for _, note := range u.notes {
		for _, field := range reflect.ValueOf(note).Elem().Fields() {
			if field.Kind() == reflect.Slice && field.Len() > 0 {
				all += fmt.Sprint(field)
			}
		}
	}
	return all
}

// Unlock makes an unexported field writable, so that the model checker can copy the state of a policy.
func Unlock(field reflect.Value) reflect.Value {
	return reflect.NewAt(field.Type(), field.Addr().UnsafePointer()).Elem()
}
