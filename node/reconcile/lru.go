package reconcile

import (
	"bytes"

	"github.com/mapgossip/mapgossip/crdt"
)

// An LRU map evicts keys to make room for others. That does not make the entry invalid: the
// host that inserted it may still need it. So it stays in the store and on the other
// members. This member does not write it again, because that would evict another key, until
// a newer entry of the key comes. cache.go has the exception, and drop.go the end of such entries.

// evict notes that the kernel evicted a key's entry.
func (m *Map) evict(slot crdt.Slot) {
	m.Room.had(m.Room.elements())
	m.Backlog.evict(slot)
	m.Cache.evicted(slot)
	m.Deadlines.evicted(slot)
}

// mergeDrop is Receive for a drop.
func (m *Map) mergeDrop(e crdt.Entry, from string, now int64) (slot crdt.Slot, won bool, err error) {
	kernel := absence
	var value []byte
	if slot, known := m.Store.Find(e.Key); known && !m.unbound {
		cur, _ := m.Store.At(slot)
		if kernel = m.keys.prior(slot); kernel == 0 {
			kernel = m.Values.fingerprint(contentOf(cur))
		}
		if m.options.Apart && !cur.Deleted {
			value = bytes.Clone(cur.Value)
		}
	}
	if slot, won, err = m.mergeChange(e, now); !won {
		return slot, false, err
	}
	if value != nil {
		m.out.Dropped = append(m.out.Dropped, crdt.Entry{Key: bytes.Clone(e.Key), Value: value})
	}
	m.changed(slot, from)
	m.keys.wait(slot, kernel)
	m.Backlog.keep(slot)
	return slot, true, nil
}

// readmits reports whether an entry of an unknown key may have been dropped, and goes to the store alone. A member
// that returns brings many, and they would push the elements in use out of a full kernel map.
func (m *Map) readmits(e crdt.Entry) bool {
	c, t := &m.Cache, e.Version.Time
	if e.Deleted || !c.mayHaveDropped(e) || t.Wall > m.Store.Progress().Floor() {
		return false
	}
	entries, _ := m.Store.Len()
	return c.peers.Earlier || entries >= m.Room.limit && t.Wall != 0 && !saysInUse(t) && !m.Standby.now && !c.leftTo(e.Version.Member)
}

// readmit takes such an entry back. Beside a member of an earlier release it never returns crdt.ErrDeleted: at the
// answer, that member would delete its element.
func (m *Map) readmit(e crdt.Entry, from string) (slot crdt.Slot, won bool, err error) {
	merge := m.Store.Merge
	if m.Cache.peers.Earlier {
		merge = m.Store.Readmit
	}
	if slot, won, err = merge(e); won {
		m.changed(slot, from)
		m.Backlog.evict(slot)
		m.keys.position(slot).state = staysOut
	}
	return slot, won, err
}

// answersForDrop reports whether the tombstone e may be what a member of an earlier release answers to cur
// after it has forgotten a drop.
func (m *Map) answersForDrop(cur, e crdt.Entry) bool {
	return e.Deleted && !cur.Deleted && e.Version == cur.Version && m.Cache.peers.Earlier && m.Cache.Horizon() > 0 && m.options.Expire == 0
}

// reinsertCopy schedules the write of another member's entry, if the kernel has evicted its copy.
func reinsertCopy(m *Map, slot crdt.Slot, now int64) {
	e, _ := m.Store.At(slot)
	if !e.Deleted && e.Version.Member != m.member && !m.keys.is(slot, flagLapsed) && m.keys.unset(slot, flagEvicted) {
		m.Unsettled.add(e.Key, now)
		m.Backlog.postpone(slot)
	}
}
