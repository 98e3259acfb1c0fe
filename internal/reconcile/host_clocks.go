package reconcile

import (
	"bytes"

	"github.com/mapgossip/mapgossip/crdt"
)

// When a host is suspended or its wall clock is set, its boot clock and its wall clock move against each other. The times in
// its kernel map stay as they are, but then stand for other wall times. What follows depends on who wrote the entry:
//
//   - This member: the kernel map is right, so the entry gets the new times. Its version must not win over anything that
//     another member has written since. If the new times are later, the version stays, because the value with later times wins
//     a tie. If they are earlier, the version takes the smallest step.
//   - Another member: the entry is right, so the element is written again, but only at WriteMoved. A host that was suspended
//     has missed what others wrote meanwhile: with their old times, elements in use would look idle to its programs.
//
// Fingerprints of elements stay valid, because they hash times as ticks of this host's clock (see schema.Part.Normal).
//
// HAZARD: this member's clock was ahead, and is set back before the member receives a newer write of a member whose clock was
// right. Both versions are then the smallest step after the entry, and the greater member ID wins.

// ClocksMoved notes that the times in the kernel map stand for other wall times from now on. The function reread converts the
// times of a value from their old meaning to the new one, and appends the result to dst. The caller must abandon any scan that
// began before.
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

// WriteMoved corrects elements whose times a clock change has outdated (see ClocksMoved). It schedules lookups of at most limit
// keys, and returns how many. Settling such a key queues its entry, unless a program has written the key. Call WriteMoved until
// it returns 0.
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
