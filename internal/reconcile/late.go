package reconcile

import "github.com/mapgossip/mapgossip/crdt"

// An entry is late if it is older than the agent's last read of the kernel map, as after a join, a
// restart or a partition. A program's write that this read has not seen is newer than a late entry.
// So the key goes to Ready.Lookup before the entry is written, and Map.Confirm treats a difference
// as if a scan had found it.
//
// HAZARD: a program writes the key between the lookup and the agent's write, and no hook reports
// it. The entry then wins.

// SetLastRead takes the wall time at which the latest complete full scan or change scan began.
// Other readers skip elements, so their reads do not count.
func (m *Map) SetLastRead(wall int64) { m.lastRead = wall }

// lookUpIfLate makes a lookup precede the queued write of an entry that has just arrived with the
// version v, if the entry is late.
func (m *Map) lookUpIfLate(slot crdt.Slot, v *crdt.Version) {
	if v.Time.Wall < m.lastRead && m.mayHideWrite(slot) {
		m.out.Lookup = append(m.out.Lookup, slot)
	}
}

// mayHideWrite reports whether the queued write of another member's entry could replace a change
// that only a read can find, and that a scan would replicate.
func (m *Map) mayHideWrite(slot crdt.Slot) bool {
	switch {
	case !m.keys.is(slot, flagWrite) || !m.keys.is(slot, flagFresh):
		return false
	case m.restored.replaced(), !m.Standby.TrustsRemovals():
		return false // The entry wins over the contents of a new kernel map, and over what programs did on standby.
	}
	// Hooks report each insert. But an array has all its elements from the start, and programs fill
	// them through a pointer.
	return m.NoRecords || m.array || m.keys.prior(slot) != absence
}

// yieldsToWrite takes what a lookup has read at a key, with several contents if the CPUs differ. If
// a late entry is about to replace a program's write, yieldsToWrite cancels the entry's write,
// makes the key unsettled, and returns true.
func (m *Map) yieldsToWrite(slot crdt.Slot, e *crdt.Entry, kernel []Content, now int64) bool {
	if e.Version.Time.Wall >= m.lastRead || !m.mayHideWrite(slot) {
		return false
	}
	written := -1
	older := -1
	for i, c := range kernel {
		if m.Values.fingerprint(c) == m.keys.prior(slot) {
			older = i
		} else if decide(m.lateFacts(slot, e, c)) == verdictStamp {
			written = i
		}
	}
	if written < 0 {
		return false
	}
	m.keys.unset(slot, flagWrite)
	u := m.unsettleScanned(e.Key, kernel[written], now, now)
	if older >= 0 {
		u.older = new(kernel[older]) // The agent's next run must not take this CPU's value for a change.
	}
	m.Backlog.postpone(slot)
	return true
}

// lateFacts returns what a lookup shows about the key of the late entry e, if the kernel map no
// longer holds what preceded e.
func (m *Map) lateFacts(slot crdt.Slot, e *crdt.Entry, kernel Content) facts {
	k := facts{holds: holdsChange, policy: m.policy(kernel, slot, true), waits: true}
	switch {
	case m.Values.Same(kernel, contentOf(*e)):
		k.holds = holdsEntry
	case m.Values.fingerprint(kernel) == m.keys.recent(slot).applied, m.restored.hasOlder(slot, kernel):
		k.holds = holdsOlder
	case kernel.Present:
	case m.Conns.backdatesDeletes():
		k.holds = holdsOlder // The delete of a connection has the time of its last known use, and e is a later one.
	case m.Capacity.evicts():
		k.cause = byKernel // Only a count of all elements could show that the map was too empty to evict.
	}
	return k
}
