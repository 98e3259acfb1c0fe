package reconcile

import "github.com/mapgossip/mapgossip/crdt"

// Reveal takes an element that was private (Room.Private) until an entry with the version by referred to it. The partner
// of a found or recalled element is found, too: with a stamp, a standby's old copy would win over the owner's element.
func (f *Found) Reveal(key, value []byte, by crdt.Version, now int64) {
	switch _, known := f.m.Store.Find(key); {
	case !isFound(by) && (known || !isRecalled(by)):
		f.m.Unsettled.again(key, now)
		f.m.Unsettled.touch(key, now, now) // as its record would have: on standby, only that counts
	case !known && f.m.options.Updates == FateSpread:
		f.take(key, Content{true, value})
	default:
		f.m.Unsettled.add(key, now)
	}
}

// Search schedules a lookup of a key that a program may have inserted without a record. The first scan must be over.
func (f *Found) Search(key []byte, now int64) {
	m := f.m
	if slot, known := m.Store.Find(key); m.options.Updates == FateSpread && !(known && m.keys.waits(slot)) {
		m.Unsettled.add(key, now)
	}
}

// HasNoCopy reports whether the entry in a slot was refused or is held back, and the kernel map has no older copy of it.
// Of an earlier run, only a refusal is known.
func (f *Found) HasNoCopy(slot crdt.Slot) bool {
	m := f.m
	unwritten := m.keys.is(slot, flagFailed) || m.Backlog.HoldsBack(slot) && !m.restored.replaced()
	return unwritten && m.keys.prior(slot) == absence || m.restored.doubts(slot) && m.restored.keys[slot].Waiting
}

// MayHaveCopy reports whether the kernel map may still have the element that the tombstone in a slot ends or drops.
func (f *Found) MayHaveCopy(slot crdt.Slot) bool {
	return f.m.keys.pending(slot) && f.m.keys.prior(slot) != absence || f.m.keys.is(slot, flagKept) || f.m.restored.doubts(slot)
}

// IsCopy reports whether an element has a value that was there before the entry in a slot, in this run or the last one.
func (f *Found) IsCopy(slot crdt.Slot, value []byte) bool {
	m, element := f.m, Content{true, value}
	return m.keys.prior(slot) == m.Values.fingerprint(element) || m.restored.hasOlder(slot, element) && !m.restored.keys[slot].Waiting
}
