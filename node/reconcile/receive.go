package reconcile

import (
	"errors"

	"github.com/mapgossip/mapgossip/crdt"
)

// Receive merges an entry that another member has sent, whose ID is from. It returns the entry's
// slot, and whether the entry won. It does not retain the memory of e. The argument joining says
// that the sender has not completed a sync of this map since it started.
//
// The error is crdt.ErrDeleted if the key was deleted after the entry's version. A joining sender
// also gets ErrDeleted for a pre-existing element of its own whose key the store lacks, if the
// members had stopped waiting for that sender. The members may have deleted the key and collected
// its tombstone meanwhile. Any other error means that e does not fit the map.
func (m *Map) Receive(e crdt.Entry, from string, joining bool, now int64) (slot crdt.Slot, won bool, err error) {
	if m.totals != nil {
		return m.totals.receive(e, from)
	}
	if m.Capacity.lru && Dropped(e) {
		return m.LRU.mergeDrop(e, from, now)
	}
	slot, known := m.Store.Find(e.Key)
	if !known && m.LRU.readmits(e) {
		return m.LRU.readmit(e, from)
	}
	if !known && joining && m.mayHaveMissedDelete(&e, from) {
		return 0, false, crdt.ErrDeleted
	}
	waiting := false
	same := e.Deleted
	prior := absence
	isNew := !e.Deleted
	var in arrival
	if known {
		cur, _ := m.Store.At(slot)
		if m.Conns.rejects(slot, &cur, &e, from, joining, now) {
			return slot, false, nil
		}
		if m.LRU.answersForDrop(cur, e) {
			return m.LRU.mergeDrop(dropOf(e), from, now)
		}
		in = m.Conns.replacing(slot, &cur, &e, now)
		waiting = m.keys.waits(slot)
		same = m.Values.holds(contentOf(cur), contentOf(e))
		isNew = isNew && cur.Deleted
		// The fingerprint is needed only if e wins, and the kernel map has the entry that e replaces.
		if !waiting && e.Compare(cur) > 0 {
			prior = m.Values.fingerprint(contentOf(cur))
		}
	}
	k := facts{holds: holdsOlder}
	var older *Content // If the write must wait, older is what the kernel may hold until then.
	u := m.Unsettled.find(e.Key)
	if u != nil && (u.scanned != nil || u.touched != 0) {
		k.holds = holdsUnknown
	}
	if k.holds == holdsUnknown || in.savesOlder {
		older = &Content{}
		if known {
			cur, _ := m.Store.At(slot)
			*older = contentOf(cur).Clone()
		}
	}
	if same && !waiting && m.options.sendsAll() && !in.mustWrite { // Without sendsAll, the kernel may hold a change that was not replicated.
		k.holds = holdsEntry
	}
	slot, won, err = m.mergeChange(e, now)
	if errors.Is(err, crdt.ErrDeleted) && m.LRU.toleratesDeleted(&e) {
		err = nil
	}
	if err != nil || !won {
		return slot, false, err
	}
	m.Conns.received(slot, &e, from, known, same, now)
	if m.Conns.isExpiry(in.how, from) {
		m.Counters.Expired++
	} else {
		m.Counters.Remote++
	}
	m.changed(slot, from)
	if isNew {
		m.noteRecent(slot, Received)
	}
	if in.mustWrite && same {
		m.Conns.ownerChanged(slot, &e, now)
	}
	verdict := decide(k)
	if verdict == verdictInSync {
		return slot, true, nil
	}
	if !waiting {
		m.keys.wait(slot, prior)
	}
	lapsed := m.Conns.isLapsed(slot)
	m.keys.unset(slot, flagEvicted)
	// The tombstone of an expiry, or of a delete in the owner's name, does not have the time of the
	// delete. So it must not be measured as replication lag.
	if in.isBackdated() {
		m.keys.unset(slot, flagFresh)
	} else {
		m.keys.set(slot, flagFresh)
	}
	if in.needsLookup() {
		m.Conns.postponeDelete(slot, e.Key, in, waiting, older, now)
		return slot, true, nil
	}
	// The agent never writes this map, so the entry's arrival stands in for the time at which the
	// kernel got it.
	if m.options.SendOnly {
		m.keys.setSince(slot, now, now)
	}
	if verdict == verdictLookup {
		// A scan or a hook has shown a local write whose value no lookup has confirmed yet. That
		// write may be newer than e. If the write turns out to be older, settling the key queues e
		// for the kernel map.
		if u.older == nil && !waiting {
			u.older = older
		}
		m.Unsettled.backdateAfterStall(now)
		m.Backlog.postpone(slot)
		return slot, true, nil
	}
	if lapsed && m.Conns.defersLapsed(slot, &e, same, now) {
		return slot, true, nil
	}
	m.Backlog.writeUnlessTaken(slot)
	// The version of an expiry or of a connection's tombstone does not say whether it is late. Conns
	// has its own lookup for these.
	if in.how == endDeleted && !(e.Deleted && m.Conns.backdatesDeletes()) {
		m.lookUpIfLate(slot, &e.Version)
	}
	m.Unsettled.again(e.Key, now)
	return slot, true, nil
}

// mayHaveMissedDelete reports whether e is a pre-existing element of its sender, from, whose key
// the members may have deleted and forgotten while they did not wait for that sender.
func (m *Map) mayHaveMissedDelete(e *crdt.Entry, from string) bool {
	return e.Version.Time.Wall == 0 && e.Version.Member == from && m.Store.Progress().MissedDeletes(from)
}
