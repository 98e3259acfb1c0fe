package reconcile

import "github.com/mapgossip/mapgossip/crdt"

// An agent without state finds connections in its maps, and cannot know which host had their packets. One that is
// in use soon gets a version of that host. For the idle ones:
//
//   - A member that got the entry from another one is not the owner. Its deletes are undone.
//   - The member that found it first may end it. The tombstone has the version of the entry, so any use wins over it.
//   - A member that found it, too, may be the owner. It refuses that tombstone, and so owns the connection.
//
// So a connection that one host had ends there, and one that several had ends when two of them have ended it.

// isFound reports whether a time is that of an element that an agent found at its start.
func isFound(t crdt.Timestamp) bool { return t.Wall == 0 && t.Logical != 0 }

// endedFound reports whether e ends what this member found, and the store cannot tell that without it: it drops such a tombstone
// at once, and goes by the floor. So the Map keeps it until then, and answers members that have missed it.
func (m *Map) endedFound(e crdt.Entry) bool {
	return e.Deleted && m.options.Deletes == FateOwn && isFound(e.Version.Time) && e.Version.Member == m.member && madeAt(e.Version) > m.Store.Progress().Floor()
}

// noteFound notes that e has replaced cur.
func (m *Map) noteFound(slot crdt.Slot, cur, e crdt.Version, now int64) {
	if m.options.Deletes == FateOwn && isFound(cur.Time) && isFound(e.Time) && cur.Member == m.member {
		m.keys.advance(foundHere, slot, now)
	}
}

// foundToo reports whether a program has ended what another member found, as the tombstone e says, and this member found the same.
func (m *Map) foundToo(slot crdt.Slot, cur, e crdt.Entry, now int64) bool {
	if m.options.Deletes != FateOwn || !m.options.connects() || !isFound(cur.Version.Time) || !isFound(e.Version.Time) || e.Version.Member == m.member {
		return false
	}
	expired := m.options.Expire > 0 && ageOf(e.Version, m.booted+now) >= m.options.Expire
	return !expired && (cur.Version.Member == m.member || m.keys.last(foundHere, slot) != 0)
}
