package policy

import (
	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
)

// An element of an array always exists, and counts as absent while it has only zeros. With
// Values.HasInitial, an element can also have only initial bytes: local bytes that other hosts start
// with. Its entry brings them to those hosts. But they still belong to one host, so they must never
// change a replicated byte, or undo a delete:
//
//   - A program's change of only those bytes gets an entry only if the store does not know the key.
//   - Initial bytes outlast a delete. So the tombstone is never collected, which the size of the
//     array bounds.
//   - Such an entry loses to one with replicated bytes, whatever their versions are, unless it is a
//     zeroing: a program has set the replicated bytes to zero, or an operator has written the entry.
//     Only the version of a zeroing is exact.
//
// HAZARD: a zeroing that the agent publishes again is not exact. A host that has missed the
// zeroing until then brings the earlier replicated bytes back.

// fillsInitial reports whether the rules of this file apply.
func (m *Map) fillsInitial() bool { return m.Array && m.Values.HasInitial }

// IsBare reports whether these rules apply, and a content has no replicated byte other than zero.
func (m *Map) IsBare(c engine.Content) bool {
	if !m.fillsInitial() {
		return false
	}
	return !c.Present || IsZeros(m.Values.Reduce(m.Values.Stored, c, 0))
}

// changesOnlyInitial reports whether a change to the content c leaves the replicated bytes of a known
// key at zero.
func (m *Map) changesOnlyInitial(c engine.Content, slot crdt.Slot) bool {
	if !m.IsBare(c) {
		return false
	}
	e, _ := m.Store.At(slot)
	prior := m.Keys.Base(slot) // The kernel map may not have got the entry yet.
	return m.IsBare(engine.ContentOf(e)) || prior == engine.Absent || prior == m.Values.Fingerprint(c)
}

// judgeInitial spares a scan the lookup of an element whose initial bytes alone differ from the entry.
func (m *Map) judgeInitial(s *engine.Sighting) {
	isRead := s.Source == engine.FromScan && s.Present && s.Holds == engine.HoldsUnknown
	if isRead && s.Known && !m.Keys.Waits(s.Slot) && m.changesOnlyInitial(s.Content, s.Slot) {
		s.Holds = engine.HoldsKnown
	}
}

func (m *Map) stampInitial(c *engine.Change) bool {
	c.Version = m.MarkInitial(c.Entry)
	return true
}

// MarkInitial returns the version for e, which a program of this host has written.
func (m *Map) MarkInitial(e crdt.Entry) crdt.Version {
	if e.Deleted || !m.IsBare(engine.ContentOf(e)) {
		return e.Version
	}
	if cur, known := m.Store.Get(e.Key); known && !m.IsBare(engine.ContentOf(cur)) {
		return m.AsZeroing(e.Version)
	}
	if e.Version.Time.IsExact() {
		e.Version.Time = e.Version.Time.Next()
	}
	return e.Version
}

// AsZeroing returns the earliest version from v on that marks a zeroing.
func (m *Map) AsZeroing(v crdt.Version) crdt.Version {
	if v.Time.IsExact() {
		return v
	}
	return m.Stamps.Version(v.Time.Wall+1, v.Time)
}

// OutranksInitial reports whether the received entry e has only initial bytes, is no zeroing, and would
// replace the replicated bytes of cur. The caller must then give cur a later version than e.
func (m *Map) OutranksInitial(cur, e *crdt.Entry) bool {
	onlyInitial := m.fillsInitial() && !e.Deleted && !e.Version.Time.IsExact() && m.IsBare(engine.ContentOf(*e))
	return onlyInitial && !m.IsBare(engine.ContentOf(*cur)) && e.Compare(*cur) > 0
}
