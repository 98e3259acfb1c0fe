package reconcile

import "github.com/mapgossip/mapgossip/crdt"

// A reload that leaves the kernel map in place is like a restart with state: the differences that the next scan finds are
// changes of programs. The exception is a kind of change that the old options kept on this host, or undid. Such a change
// can be of any age, so the entry wins.

// Reconfigured prepares another first scan of the same kernel map. Call it after SetOptions. was are the earlier options, and
// imported means that the previous first scan is over.
func (m *Map) Reconfigured(was Options, imported bool, now int64) {
	if imported {
		m.BeginRestore(true, m.Store.Progress().Floor())
	}
	if r := m.restored; r.stayed() {
		r.staleValues = r.staleValues || was.Updates.isLocal() && was.Updates != m.options.Updates
		r.staleDeletes = r.staleDeletes || was.Deletes.isLocal() && was.Deletes != m.options.Deletes
		if r.staleValues || r.staleDeletes { // A lookup would apply the new options to these differences.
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

// forgetFingerprints makes the first scan read anew which elements are older than their entries, because Options.Refresh
// decides whether times count in a fingerprint.
func (m *Map) forgetFingerprints() {
	for slot := range m.Store.Slots() {
		m.keys.see(slot, 0)
		if m.Values.steady != nil && m.keys.prior(slot)&presence != 0 {
			m.restored.keys[slot] = Standing{Waiting: true}
			m.keys.synced(slot)
		}
	}
}

// queueWaiting queues the entries that the old options kept out of the kernel map. A lookup precedes each overwrite.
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
