package reconcile

import (
	"bytes"

	"github.com/mapgossip/mapgossip/crdt"
)

// When a host is suspended or its wall clock is set, its clocks move against each other. The times in its kernel map stay as
// they are, but then stand for other wall times. What follows depends on who wrote the entry:
//
//   - This member: the kernel map is right, and the entry is not. The entry gets the new times, and keeps its version: of two
//     values with one version, the one with later times wins. If the times are earlier, the version takes the smallest step. So
//     the entry wins over nothing that another member has written since.
//   - Another member: the entry is right, and the kernel map is not. The entry waits for WriteMoved. A host that was suspended
//     has missed what others wrote meanwhile: with their old times, elements in use would look idle to its programs.
//
// Fingerprints stay valid, see schema.Part.Normal.
//
// HAZARD: this member's clock was ahead, and is set back before the member receives a newer write of a member whose clock was
// right. Both versions are then the smallest step after the entry, and the greater member ID wins.

// ClocksMoved notes that the times in the kernel map stand for other wall times from now on. reread appends to dst how an
// element that had the given value reads now. The caller must abandon any scan that began before.
func (m *Map) ClocksMoved(reread func(dst, value []byte) []byte, now int64) {
	m.movedAt = now
	var value []byte
	for slot := range m.Store.Slots() {
		e, known := m.Store.At(slot)
		if !known || e.Deleted {
			continue
		}
		if value = reread(value[:0], e.Value); bytes.Equal(value, e.Value) {
			continue
		}
		if e.Version.Member != m.member || m.policy(contentOf(e), slot, true) != FateSpread {
			if !m.keys.waits(slot) {
				m.keys.waitMoved(slot, m.Values.fingerprint(Content{true, value}), m.Values.heldFingerprint(Content{true, value}))
			}
			continue
		}
		moved := crdt.Entry{Key: e.Key, Value: value, Version: e.Version}
		if moved.Compare(e) < 0 {
			moved.Version.Time = e.Version.Time.Next()
		}
		if _, won, err := m.Store.Merge(moved); err == nil && won {
			m.changed(slot, "")
			m.out.Unrecorded = append(m.out.Unrecorded, slot)
		}
	}
	for key, u := range m.Unsettled.keys {
		m.Unsettled.schedule(key, u, now+lookupDelay)
		if u.older != nil && u.older.Present {
			u.older.Value = reread(nil, u.older.Value)
			if slot, known := m.Store.Find([]byte(key)); known {
				m.out.Save = append(m.out.Save, slot)
			}
		}
	}
}

// WriteMoved schedules lookups of at most limit keys whose entries have waited since ClocksMoved, and returns how many.
// Settling such a key queues its entry, unless a program has written the key. Call WriteMoved until it returns 0.
func (b *Backlog) WriteMoved(limit int, now int64) (left int) {
	for slot := range b.keys.all() {
		if left == limit {
			break
		}
		if !b.keys.is(slot, flagWrite|flagRetry|flagFailed|flagEvicted) && !b.HoldsBack(slot) && !b.options.SendOnly {
			e, _ := b.store.At(slot)
			b.unsettled.add(e.Key, now)
			left++
		}
	}
	return left
}
