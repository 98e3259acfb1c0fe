package reconcile

import "github.com/mapgossip/mapgossip/crdt"

// A reload of the configuration that leaves the kernel map in place is like a restart with state:
// the differences that the next scan finds are changes of programs. The exception is a kind of
// change that the old options did not replicate, such as deletes that stayed on this host. A change
// of that kind can be of any age, so the stored entry overwrites it.

// Reconfigured prepares the Map to compare the same kernel map with the store anew after a reload,
// as the first scan after a start does. Call it after SetOptions. The argument was holds the
// options before the reload, and imported says whether the previous first scan had finished.
func (m *Map) Reconfigured(was Options, imported bool, now int64) {
	if imported {
		m.BeginRestore(true, m.Store.Progress().Floor())
	}
	if r := m.restored; r.stayed() {
		updatesWereLocal := was.Updates.isLocal() && was.Updates != m.options.Updates
		deletesWereLocal := was.Deletes.isLocal() && was.Deletes != m.options.Deletes
		r.staleValues = r.staleValues || updatesWereLocal
		r.staleDeletes = r.staleDeletes || deletesWereLocal
		// Cancel the pending lookups: under the new options, they would replicate old differences
		// as new changes.
		if r.staleValues || r.staleDeletes {
			m.Unsettled.clear()
			m.Conns.lookupsCleared()
		}
		if (was.Refresh > 0) != (m.options.Refresh > 0) {
			m.forgetFingerprints()
		}
	}
	if !m.restored.replaced() && !m.options.SendOnly {
		m.queueWaiting(now)
	}
}

// Reopened undoes Unbind, for a kernel map that is the same as before.
func (m *Map) Reopened() { m.unbound = false }

// forgetFingerprints discards the remembered hashes of elements, and makes the next scan read anew
// which elements are older than their entries. Options.Refresh decides whether such a hash covers
// the time fields, so the old hashes are useless once it is turned on or off.
func (m *Map) forgetFingerprints() {
	for slot := range m.Store.Slots() {
		m.keys.see(slot, 0)
		if m.Values.steady != nil && m.keys.prior(slot)&presence != 0 {
			m.restored.keys[slot] = Standing{Waiting: true}
			m.keys.endWait(slot)
		}
	}
}

// queueWaiting queues the entries that the old options kept out of the kernel map. A lookup
// precedes each overwrite.
func (m *Map) queueWaiting(now int64) {
	var missing []crdt.Slot
	for slot := range m.keys.all() {
		if m.options.EvictDeletes && !m.options.Apart && !m.keys.is(slot, flagRetained) {
			m.keys.unset(slot, flagEvicted)
		}
		switch e, _ := m.Store.At(slot); {
		case !m.Backlog.mayRetry(slot) || m.keys.moved(slot) != 0 || m.Unsettled.find(e.Key) != nil:
		case m.keys.prior(slot) == absence && !e.Deleted:
			missing = append(missing, slot)
		default:
			m.Unsettled.add(e.Key, now).removedBy[onStandby] = !m.Standby.TrustsRemovals()
		}
	}
	m.Backlog.Fill(missing)
}
