package policy

import (
	"bytes"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/slots"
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

// clockMoves is what a Map remembers of the changes of its host's clocks.
type clockMoves struct {
	at   int64                            // ClocksMoved was last called at this boot time.
	held slots.Column[engine.Fingerprint] // See Moved.
}

// MovedAt returns the boot time at which ClocksMoved was last called, or 0.
func (m *Map) MovedAt() int64 { return m.clocks.at }

// Moved returns the HeldFingerprint of an element whose times a clock change has outdated. It returns 0
// for any other element.
func (m *Map) Moved(slot crdt.Slot) engine.Fingerprint {
	if !m.Keys.IsOutdated(slot) {
		return 0
	}
	return m.clocks.held.At(slot)
}

// WaitMoved notes that a clock change has outdated the times of an element, which now has this content.
func (m *Map) WaitMoved(slot crdt.Slot, element engine.Content) {
	m.Keys.WaitOutdated(slot, m.Values.Fingerprint(element))
	*m.clocks.held.Edit(slot) = m.Values.HeldFingerprint(element)
}

// ClocksMoved notes that the times in the kernel map stand for other wall times from now on. The function reread converts the
// times of a value from their old meaning to the new one, and appends the result to dst. The caller must abandon any scan that
// began before.
func (m *Map) ClocksMoved(reread func(dst, value []byte) []byte, now int64) {
	m.clocks.at = now
	var value []byte
	for slot := range m.Store.Slots() {
		e, known := m.Store.At(slot)
		if !known || e.Deleted {
			continue
		}
		if value = reread(value[:0], e.Value); bytes.Equal(value, e.Value) {
			continue
		}
		if e.Version.Member != m.Member || m.FateOf(engine.ContentOf(e), slot, true) != FateSpread {
			if !m.Keys.Waits(slot) {
				m.WaitMoved(slot, engine.Element(value))
			}
			continue
		}
		moved := crdt.Entry{Key: e.Key, Value: value, Version: e.Version}
		if moved.Compare(e) < 0 {
			moved.Version.Time = e.Version.Time.Next()
		}
		if _, won, _ := m.Merge(moved, "", now); won { // The sizes fit.
			m.Out.Announce(slot)
		}
	}
	for key, u := range m.Unsettled.All() {
		m.Unsettled.Schedule(u, now+engine.LookupDelay)
		if u.Older != nil && u.Older.Present {
			u.Older.Value = reread(nil, u.Older.Value)
			if slot, known := m.Store.Find([]byte(key)); known {
				m.Save(slot)
			}
		}
	}
}

// WriteMoved corrects elements whose times a clock change has outdated (see ClocksMoved). It schedules lookups of at most limit
// keys, and returns how many. Settling such a key queues its entry, unless a program has written the key. Call WriteMoved until
// it returns 0.
func (m *Map) WriteMoved(limit int, now int64) (left int) {
	if m.Options.SendOnly {
		return 0
	}
	for slot := range m.Keys.All() {
		if left == limit {
			break
		}
		isScheduled := m.Keys.IsQueued(slot) || m.IsPostponed(slot)
		if m.Keys.Reason(slot) == engine.Due && !isScheduled && !m.Backlog.HoldsBack(slot) {
			e, _ := m.Store.At(slot)
			m.Unsettled.Add(e.Key, now)
			left++
		}
	}
	return left
}
