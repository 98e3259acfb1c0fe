package reconcile

import "github.com/mapgossip/mapgossip/crdt"

// Receive merges an entry that another member has sent. It returns the entry's slot, and whether
// the entry won. It does not retain the memory of e. The argument from is the sender's ID, and
// joining says that the sender has not completed a sync of this map since it started.
//
// The error is crdt.ErrDeleted if the key was deleted after the entry's version. A joining sender
// also gets ErrDeleted for a pre-existing element of its own whose key the store lacks, if the
// members have collected tombstones without waiting until that sender had them. One of those may
// have deleted the key. Any other error means that e does not fit the map.
func (m *Map) Receive(e crdt.Entry, from string, joining bool, now int64) (slot crdt.Slot, won bool, err error) {
	if m.totals != nil { // This Map stores the entries of a Counts, which no kernel map gets.
		return m.totals.receive(e, from)
	}
	if m.Capacity.lru && e.IsDrop() {
		return m.LRU.mergeDrop(e, from, now)
	}
	slot, known := m.Store.Find(e.Key)
	if !known && m.LRU.readmits(e) {
		return m.LRU.readmit(e, from)
	}
	if !known && joining && m.mayHaveMissedDelete(&e, from) {
		return 0, false, crdt.ErrDeleted
	}
	// These values hold for a key that the store lacks. Such a key counts as absent, so a tombstone
	// leaves its content the same.
	r := receipt{known: known, same: e.Deleted, isNew: !e.Deleted, prior: absence}
	if known {
		cur, _ := m.Store.At(slot)
		if m.outranksInitial(cur, e, now) || m.Conns.rejects(slot, &cur, &e, from, joining, now) {
			return slot, false, nil
		}
		m.compareWithStore(&r, slot, &cur, &e, now)
	}
	m.compareWithKernel(&r, slot, e.Key)

	slot, won, err = m.mergeChange(e, now)
	if err != nil || !won {
		return slot, false, err
	}

	m.noteReceived(&r, slot, &e, from, now)
	if v := decide(facts{holds: r.holds}); v != verdictInSync {
		m.queueReceived(&r, slot, &e, v, now)
	}
	return slot, true, nil
}

// A receipt is what Receive learns about a key before the store merges the received entry, and so
// forgets the earlier one.
type receipt struct {
	known   bool        // the store had the key
	same    bool        // the received entry has the same content as the earlier one
	isNew   bool        // the received entry is live, and the store had no live entry
	waiting bool        // the earlier entry has not reached the kernel map
	holds   holding     // how the kernel map's content compares with the received entry
	prior   fingerprint // the earlier entry's content; valid only if the received entry wins and waiting is not set
	// older is the earlier entry's content in full, which is saved to disk while the kernel map may
	// still hold it. It is nil unless a lookup may delay the write.
	older     *Content
	unsettled *unsettledKey // the key's pending lookup, or nil
	arrival   arrival       // what Conns has decided
	held      heldElement   // See listUses.replacing.
}

// compareWithStore notes in r how the received entry e differs from cur, the entry in slot.
func (m *Map) compareWithStore(r *receipt, slot crdt.Slot, cur, e *crdt.Entry, now int64) {
	r.arrival = m.Conns.replacing(slot, cur, e, now)
	r.held = m.uses.replacing(slot, cur, e)
	r.waiting = m.keys.waits(slot)
	r.same = m.Values.holds(contentOf(*cur), contentOf(*e))
	r.isNew = !e.Deleted && cur.Deleted
	// The fingerprint is needed only if e wins, and the kernel map has the entry that e replaces.
	if !r.waiting && e.Compare(*cur) > 0 {
		r.prior = m.Values.fingerprint(contentOf(*cur))
	}
}

// compareWithKernel notes in r what the kernel map holds under the key of the received entry. slot
// is valid only if r.known is set.
func (m *Map) compareWithKernel(r *receipt, slot crdt.Slot, key []byte) {
	r.holds = holdsOlder
	u := m.Unsettled.find(key)
	r.unsettled = u
	hasUnconfirmedWrite := u != nil && (u.scanned != nil || u.touched != 0)
	if hasUnconfirmedWrite {
		r.holds = holdsUnknown
	}
	if hasUnconfirmedWrite || r.arrival.savesOlder {
		r.older = &Content{}
		if r.known {
			cur, _ := m.Store.At(slot)
			*r.older = contentOf(cur).Clone()
		}
	}
	// The kernel map has got this content already, so the entry needs no write. That holds even
	// after an unconfirmed write: the key stays unsettled, and its lookup decides. Without sendsAll,
	// the kernel may hold a change that was not replicated.
	kernelGotValue := r.same && !r.waiting && m.options.sendsAll()
	if kernelGotValue && !r.arrival.mustWrite {
		r.holds = holdsEntry
	}
}

// noteReceived counts the entry e, which the store has accepted, and has it saved and passed on.
func (m *Map) noteReceived(r *receipt, slot crdt.Slot, e *crdt.Entry, from string, now int64) {
	m.Conns.received(slot, e, from, r.known, r.same, now)
	if m.Conns.isExpiry(r.arrival.how, from) {
		m.Counters.Expired++
	} else {
		m.Counters.Remote++
	}
	m.changed(slot, from)
	if r.isNew {
		m.noteRecent(slot, Received)
	}
	// mustWrite is set only if e moves an element of this member to another owner.
	onlyOwnerChanged := r.arrival.mustWrite && r.same
	if onlyOwnerChanged {
		m.Conns.ownerChanged(slot, e, now)
	}
}

// queueReceived notes that the kernel map lacks the accepted entry e, and queues its write, or the
// lookup that must come first. v is verdictWrite or verdictLookup.
func (m *Map) queueReceived(r *receipt, slot crdt.Slot, e *crdt.Entry, v verdict, now int64) {
	if !r.waiting {
		m.keys.wait(slot, r.prior)
	}
	m.uses.waiting(slot, r.held)
	// A lapsed entry was left out of the kernel map because its connection was over. Unsetting
	// flagEvicted clears that state, so it is read first.
	lapsed := m.Conns.isLapsed(slot)
	m.keys.unset(slot, flagEvicted)
	// The tombstone of an expiry, or of a delete by proxy (in the name of an absent owner), does not
	// have the time of the delete. So it must not be measured as replication lag.
	if r.arrival.isBackdated() {
		m.keys.unset(slot, flagFresh)
	} else {
		m.keys.set(slot, flagFresh)
	}
	if r.arrival.needsLookup() {
		m.Conns.postponeDelete(slot, e.Key, r.arrival, r.waiting, r.older, now)
		return
	}
	// The agent never writes this map, so the entry's arrival stands in for the time at which the
	// kernel got it.
	if m.options.SendOnly {
		m.keys.setSince(slot, now, now)
	}
	if v == verdictLookup {
		// A scan or a hook has shown a local write whose value no lookup has confirmed yet. That
		// write may be newer than e. If the write turns out to be older, settling the key queues e
		// for the kernel map.
		if r.unsettled.older == nil && !r.waiting {
			r.unsettled.older = r.older
		}
		m.Unsettled.backdateAfterStall(now)
		m.Backlog.postpone(slot)
		return
	}
	if lapsed && m.Conns.defersLapsed(slot, e, r.same, now) {
		return
	}
	m.Backlog.writeUnlessTaken(slot)
	// The version of an expiry or of a connection's tombstone does not say whether it is late. Conns
	// has its own lookup for these.
	ordinary := r.arrival.how == endDeleted // endDeleted is the zero value, so updates have it, too.
	versionShowsTime := ordinary && !(e.Deleted && m.Conns.backdatesDeletes())
	if versionShowsTime {
		m.lookUpIfLate(slot, &e.Version)
	}
	m.Unsettled.again(e.Key, now) // If the key is unsettled, the write outdates its lookup.
}

// mayHaveMissedDelete reports whether e is a pre-existing element of its sender, from, whose key
// the members may have deleted. They may have collected the tombstone before that sender got it.
func (m *Map) mayHaveMissedDelete(e *crdt.Entry, from string) bool {
	hasUnknownAge := e.Version.Time.IsFound() // Only a pre-existing element has no wall time.
	return hasUnknownAge && e.Version.Member == from && m.Store.Progress().MissedDeletes(from)
}
