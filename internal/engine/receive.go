package engine

import "github.com/mapgossip/mapgossip/crdt"

// A program may have written a key although the engine does not know that yet. A received entry
// treats such a write in one of three ways:
//
//   - A scan or a record without a value has shown the write, so the key is unsettled. The entry waits
//     for the lookup. The write then gets the time at which it was seen, and the later version wins.
//   - Nothing has shown the write, and the entry is late: older than the last complete read of the kernel
//     map, as after a partition. The write followed that read, so it is newer. A lookup precedes the
//     entry's write, and a difference makes the key unsettled. With hooks, an insert needs no lookup.
//   - Nothing has shown the write, and the entry is recent. The two are concurrent, and the entry is
//     written. If a record of the write arrives afterwards, the later version wins. Without a record, the
//     write is lost. A Policy that knows better sets Change.Late.
//
// HAZARD: a program writes the key between that lookup and the agent's write, and no hook reports it.
// The late entry then wins.

// SetLastRead takes the wall time at which the latest complete read of the kernel map began.
func (m *Map) SetLastRead(wall int64) { m.lastRead = wall }

// LastRead returns the argument of SetLastRead.
func (m *Map) LastRead() int64 { return m.lastRead }

// Receive merges an entry that the member from has sent, and queues its write. joining is as in Change.
// The error is crdt.ErrDeleted if the key was deleted after the entry's version. Any other error means
// that e does not fit the map. Receive does not retain the memory of e.
func (m *Map) Receive(e *crdt.Entry, from string, joining bool, now int64) (_ crdt.Slot, won bool, _ error) {
	c := m.begin(ByMember, e, m.Store.Locate(e.Key), now)
	c.From, c.Joining = from, joining
	c.Same = m.Values.Holds(ContentOf(c.Was), ContentOf(*e))
	c.Late = e.Version.Time.Wall < m.lastRead
	if !allAgree(m.on.admit, c) {
		m.depth--
		return c.Slot, c.Won, c.Err
	}
	if !m.merge(c) {
		return m.end(c)
	}
	kernelHasValue := c.Same && c.Base == 0 && !m.ScansRest
	if !kernelHasValue || c.MustWrite {
		m.queueReceived(c)
	}
	return m.end(c)
}

// queueReceived queues the write of a received entry, or the lookup that must come first.
func (m *Map) queueReceived(c *Change) {
	m.waitFor(c)
	if c.Deferred {
		return
	}
	if u := m.Unsettled.Find(c.Key); u.HidesWrite() {
		if u.Older == nil && c.Base == 0 {
			u.Older = new(ContentOf(c.Was).Clone())
		}
		m.Unsettled.backdateAfterStall(c.Now)
		m.Postpone(c.Slot)
		return
	}
	m.Write(c.Slot)
	if c.Late && m.mayHideWrite(c.Slot) {
		m.backlog.late.Add(c.Slot)
		m.Check(c.Slot)
	}
	m.Unsettled.Again(c.Key, c.Now) // The write outdates an earlier lookup.
}

// waitFor notes that the kernel map lacks an entry that has come from outside.
func (m *Map) waitFor(c *Change) {
	if c.Base == 0 {
		m.Keys.Wait(c.Slot, m.Values.Fingerprint(ContentOf(c.Was)))
	}
	if c.Reason.Class() == Evicted {
		m.Keys.SetReason(c.Slot, Due)
	}
	m.Keys.mark(c.Slot, fresh, !c.Backdated)
}

// Put is Receive for an operator's entry, which must be newer than that of its key. No Policy can
// reject it. Even an unchanged value is written, because a program may have changed the element.
func (m *Map) Put(e crdt.Entry, now int64) (crdt.Slot, error) {
	c := m.begin(ByOperator, &e, m.Store.Locate(e.Key), now)
	if m.merge(c) {
		m.waitFor(c)
		m.Keys.Release(c.Slot, Held)
		m.Write(c.Slot)
		m.Unsettled.Again(e.Key, now)
	}
	slot, _, err := m.end(c)
	return slot, err
}

// mayHideWrite reports whether the queued write of a received entry could replace a change that only
// a read can find.
func (m *Map) mayHideWrite(slot crdt.Slot) bool {
	// Hooks report each insert. But an array has all its elements from the start, and programs fill
	// them through a pointer.
	mayBeUnseen := m.NoRecords || m.Array || m.Keys.Base(slot) != Absent
	return m.Keys.IsQueued(slot) && m.Keys.IsFresh(slot) && mayBeUnseen
}

// yieldsToWrite takes what Confirm has got. If a late entry is about to replace a program's write, it
// cancels the entry's write, makes the key unsettled, and returns true.
func (m *Map) yieldsToWrite(slot crdt.Slot, e *crdt.Entry, kernel []Content, now int64) bool {
	if !m.mayHideWrite(slot) {
		return false
	}
	spot := crdt.Spot{Slot: slot, Known: true}
	var written, older *Content
	for i, c := range kernel {
		switch f := m.Values.Fingerprint(c); {
		case f == m.Keys.Base(slot):
			older = &kernel[i]
		case f == m.Keys.History(slot).Applied, m.Values.Same(c, ContentOf(*e)):
		case m.isNewWrite(m.sight(FromCheck, e.Key, c, spot, now, now)):
			written = &kernel[i]
		}
	}
	if written == nil {
		return false
	}
	m.Keys.Unqueue(slot)
	s := m.sight(FromCheck, e.Key, *written, spot, now, now)
	m.unsettleRead(s)
	if older != nil { // The agent's next run must not take this CPU's value for a change.
		s.Unsettled.Older = new(*older)
	}
	m.Postpone(slot)
	return true
}

// isNewWrite reports whether the policies would publish a content that is neither entry nor base.
func (m *Map) isNewWrite(s *Sighting) bool {
	s.Holds, s.Waits = HoldsChange, true
	callAll(m.on.judge, s)
	return s.Decide() == VerdictPublish
}
