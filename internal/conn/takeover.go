package conn

import "github.com/mapgossip/mapgossip/crdt"

// TakeOver ends the standby, and returns the entries that are not yet written to the kernel map. The
// caller passes them to Fill, in this order and in batches, and then calls policy.Standby.Filled.
func (cs *Conns) TakeOver(now int64) []crdt.Slot {
	m := cs.m
	standby := &m.Standby
	if !standby.Alone() {
		standby.TookOver = now
	}
	if !standby.On() {
		return nil
	}
	first := standby.Idle() && !standby.HadActive
	cs.Stale.moved = !first
	if first && cs.Uses.written != 0 && cs.Preexisting.imported && cs.Stale.Applies() {
		standby.ClaimOwn()
		cs.Preexisting.reconsider(now)
	}
	// Entries arrive in any order, so only a mark phase shows which dependents have a parent.
	cs.ImpliedExpiry.wanted = m.Options.ImpliesExpiry()
	pending := make([]crdt.Slot, 0, m.Keys.Len())
	for slot := range m.Keys.All() {
		if m.Keys.IsPending(slot) { // This includes a few tombstones. Filtering them out would mean reading each entry.
			pending = append(pending, slot)
		}
	}
	m.LRU.Cache.OrderFill(pending)
	standby.End(now)
	for _, u := range m.Unsettled.All() {
		u.Removed.HeldBack = true
	}
	return pending
}

// Fill queues the writes of entries that TakeOver has returned. If a key waits for a lookup, its entry
// is queued after that lookup.
func (cs *Conns) Fill(pending []crdt.Slot) {
	m := cs.m
	hasUnsettled := m.Unsettled.Len()+m.Unsettled.Parked() > 0
	for _, slot := range pending {
		if !m.Keys.IsPending(slot) {
			continue
		}
		if hasUnsettled {
			if e, _ := m.Store.At(slot); m.Unsettled.Find(e.Key) != nil {
				m.Postpone(slot)
				continue
			}
		}
		m.Write(slot)
		cs.checkIfTaken(slot)
	}
}
