package reconcile

import "github.com/mapgossip/mapgossip/crdt"

// Standing is saved with an entry, and tells the agent's next run what the kernel holds in its
// place. The zero value means that the kernel has the entry, or is about to get it.
type Standing struct {
	Waiting bool // the kernel refused the entry, or the agent is configured never to write to the kernel map
	// Outlived has one of three meanings. With Older, the kernel holds older content after
	// concurrent writes. For an entry that was removed from the store only to save memory (see
	// Dropped), the kernel still has the element. Otherwise, the entry is another host's
	// pre-existing element, and the key pre-existed on this host, too.
	Outlived bool
	Older    []Content // what the kernel may hold instead of the entry
}

// Standing returns the Standing of e, the entry in slot.
func (b *Backlog) Standing(slot crdt.Slot, e crdt.Entry) Standing {
	if b.keys.is(slot, flagFailed) || (b.options.SendOnly && b.keys.waits(slot)) {
		return Standing{Waiting: true}
	}
	if b.keys.is(slot, flagRetained) {
		// The entry was dropped from the store to save memory, and its element must stay in the
		// kernel map.
		return Standing{Outlived: true}
	}
	if u := b.unsettled.find(e.Key); u != nil && u.older != nil {
		return Standing{Outlived: true, Older: []Content{*u.older}}
	}
	return Standing{Outlived: b.keys.alsoPreexisting(slot) && !b.keys.waits(slot)}
}

// isPlain reports whether the kernel has the entry, as far as the Standing says.
func (s Standing) isPlain() bool { return !s.Waiting && !s.Outlived }

// savedStandings keeps the Standings on disk from getting out of date. An outdated one does harm: if
// the disk says that an entry waits although the kernel has it, the next run overwrites what programs
// wrote while the agent was down.
type savedStandings struct {
	// noted has the entries whose Standing on disk may not be plain.
	noted slotSet
	// restated has the entries whose Standing has changed. They are saved again once nothing is left
	// to write.
	restated []crdt.Slot
}

// restate schedules an entry to be saved again.
func (s *savedStandings) restate(slot crdt.Slot) { s.restated = append(s.restated, slot) }

// arrived notes that an entry no longer waits.
func (s *savedStandings) arrived(slot crdt.Slot) {
	if s.noted.has(slot) {
		s.restate(slot)
	}
}

// JournalStanding returns the Standing that the caller must append to the journal with e, the entry
// in a slot of Ready.Save.
func (m *Map) JournalStanding(slot crdt.Slot, e crdt.Entry) Standing {
	s := m.Backlog.Standing(slot, e)
	if s.isPlain() {
		m.keys.saved.noted.remove(slot)
	} else {
		m.keys.saved.noted.add(slot)
	}
	return s
}

// SnapshotStanding returns the Standing that the caller must write into a snapshot with e, the entry
// in slot. imported says whether the first scan of the kernel map is over.
func (m *Map) SnapshotStanding(slot crdt.Slot, e crdt.Entry, imported bool) Standing {
	s := m.Backlog.Standing(slot, e)
	pending, _ := m.Backlog.Lacks(slot)
	switch {
	case !imported && m.restored.mayBeUnwritten(slot) && !Dropped(e):
		s = m.restored.keys[slot]
	case !imported:
		// Every entry may wait until the first scan, which is not worth saving. A tombstone that only
		// trims an LRU map's store leaves the element in the kernel map.
		s = Standing{Waiting: m.keys.is(slot, flagFailed), Outlived: Dropped(e)}
	case pending && !s.Outlived:
		s = Standing{Waiting: true}
	}
	// A snapshot can fail, so a plain Standing in it does not take an entry out of the set.
	if !s.isPlain() {
		m.keys.saved.noted.add(slot)
	}
	return s
}

// restateImported saves the entries again whose Standing the first scan has made plain. The Standing
// on disk may be that of an earlier run, or of another kernel map.
func (m *Map) restateImported() {
	for slot := range m.keys.saved.noted.all() {
		e, known := m.Store.At(slot)
		if known && !m.keys.waits(slot) && m.Backlog.Standing(slot, e).isPlain() {
			m.keys.saved.restate(slot)
		}
	}
}
