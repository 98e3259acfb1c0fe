package reconcile

import "github.com/mapgossip/mapgossip/crdt"

// Reveal starts to replicate an element that the option "only" had excluded, because another entry
// refers to the element now. The argument by is the version of that entry. If the version is from
// before the agents ran, or from before a change of the map's fields, the element counts as
// pre-existing. Such an element may be a standby's old copy, which would win over the owner's
// element if it got the present time.
func (m *Map) Reveal(key, value []byte, by crdt.Version, now int64) {
	switch _, known := m.Store.Find(key); {
	case !by.Time.IsPreexisting() && (known || !by.Time.IsRecalled()):
		m.Unsettled.again(key, now)
		m.Unsettled.touch(key, now, now) // A standby replicates only recorded changes, so simulate a record.
	case !known && m.options.Updates == FateSpread:
		m.Conns.importElement(key, Content{true, value})
	default:
		m.Unsettled.add(key, now)
	}
}

// Search schedules a lookup of a key that a program may have inserted without a record. The first
// scan must be over.
func (m *Map) Search(key []byte, now int64) {
	if slot, known := m.Store.Find(key); m.options.Updates == FateSpread && !(known && m.keys.waits(slot)) {
		m.Unsettled.add(key, now)
	}
}

// HasNoCopy reports whether the kernel map has neither the entry in a slot nor an older element of
// its key, because the entry was refused or is held back. For an entry of the agent's earlier run,
// the saved state shows only whether it was refused.
func (m *Map) HasNoCopy(slot crdt.Slot) bool {
	unwritten := m.keys.is(slot, flagFailed) || (m.Backlog.HoldsBack(slot) && !m.restored.replaced())
	if unwritten && m.keys.prior(slot) == absence {
		return true
	}
	return m.restored.mayBeUnwritten(slot) && m.restored.keys.at(slot).Waiting
}

// MayHaveCopy reports whether the kernel map may still have the element that the tombstone in a
// slot deletes or drops.
func (m *Map) MayHaveCopy(slot crdt.Slot) bool {
	awaitsDelete := m.keys.pending(slot) && m.keys.prior(slot) != absence
	return awaitsDelete || m.keys.is(slot, flagRetained) || m.restored.mayBeUnwritten(slot)
}

// IsCopy reports whether value is the older element that the entry in a slot replaces. That element
// may be known from this run of the agent or from the saved state.
func (m *Map) IsCopy(slot crdt.Slot, value []byte) bool {
	element := Content{true, value}
	if m.keys.prior(slot) == m.Values.fingerprint(element) {
		return true
	}
	return m.restored.hasOlder(slot, element) && !m.restored.keys.at(slot).Waiting
}
