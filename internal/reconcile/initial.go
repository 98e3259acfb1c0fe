package reconcile

import (
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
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
//     Only the version of a zeroing has no logical part.
//
// HAZARD: a zeroing that the agent publishes again gets a logical part. A host that has missed the
// zeroing until then brings the earlier replicated bytes back.

// fillsInitial reports whether the rules of this file apply.
func (m *Map) fillsInitial() bool { return m.array && m.Values.HasInitial }

// isBare reports whether these rules apply, and a content has no replicated byte other than zero.
func (m *Map) isBare(c Content) bool {
	if !m.fillsInitial() {
		return false
	}
	return !c.Present || !slices.ContainsFunc(m.Values.reduce(m.Values.normal, c, 0), func(b byte) bool { return b != 0 })
}

// changesOnlyInitial reports whether a change to the content c leaves the replicated bytes of a known
// key at zero.
func (m *Map) changesOnlyInitial(c Content, slot crdt.Slot) bool {
	if !m.isBare(c) {
		return false
	}
	e, _ := m.Store.At(slot)
	prior := m.keys.prior(slot) // The kernel map may not have got the entry yet.
	return m.isBare(contentOf(e)) || prior == absence || prior == m.Values.fingerprint(c)
}

// versionOfChange returns the version for e, which a program of this host has written.
func (m *Map) versionOfChange(e crdt.Entry) crdt.Version {
	if e.Deleted || !m.isBare(contentOf(e)) {
		return e.Version
	}
	if cur, known := m.Store.Get(e.Key); known && !m.isBare(contentOf(cur)) {
		return m.asZeroing(e.Version)
	}
	if e.Version.Time.IsExact() {
		e.Version.Time = e.Version.Time.Next()
	}
	return e.Version
}

// asZeroing returns the earliest version from v on that marks a zeroing.
func (m *Map) asZeroing(v crdt.Version) crdt.Version {
	if v.Time.IsExact() {
		return v
	}
	return m.Stamps.version(v.Time.Wall+1, v.Time)
}

// outranksInitial reports whether the received entry e has only initial bytes, is no zeroing, and
// would replace the replicated bytes of cur. It then gives cur a later version than e.
func (m *Map) outranksInitial(cur, e crdt.Entry, now int64) bool {
	onlyInitial := !e.Deleted && !e.Version.Time.IsExact() && m.isBare(contentOf(e))
	if !onlyInitial || m.isBare(contentOf(cur)) || e.Compare(cur) <= 0 {
		return false
	}
	m.Conns.Preexisting.publish(cur, m.Stamps.version(0, e.Version.Time), now)
	return true
}
