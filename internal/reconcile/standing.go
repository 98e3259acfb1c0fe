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

// isUnwritten reports whether the kernel map may hold something older than the entry.
func (s Standing) isUnwritten() bool { return s.Waiting || len(s.Older) > 0 }

// standings has a Standing for each slot. It uses sets, because all entries of a large map can wait.
type standings struct {
	unwritten, waiting, outlived slotSet
	older                        map[crdt.Slot][]Content
}

func (all *standings) at(slot crdt.Slot) Standing {
	s := Standing{Waiting: all.waiting.has(slot), Outlived: all.outlived.has(slot)}
	if all.unwritten.has(slot) {
		s.Older = all.older[slot]
	}
	return s
}

func (all *standings) set(slot crdt.Slot, s Standing) {
	all.unwritten.put(slot, s.isUnwritten())
	all.waiting.put(slot, s.Waiting)
	all.outlived.put(slot, s.Outlived)
	if len(s.Older) == 0 {
		delete(all.older, slot)
		return
	}
	if all.older == nil {
		all.older = make(map[crdt.Slot][]Content)
	}
	all.older[slot] = s.Older
}

func (all *standings) remove(slot crdt.Slot) {
	if all.unwritten.has(slot) || all.outlived.has(slot) {
		all.set(slot, Standing{})
	}
}

// addStandings adds what the Map knows of its kernel map to the standings of its Past.
func (m *Map) addStandings(all *standings) {
	add := func(slot crdt.Slot) {
		e, known := m.Store.At(slot)
		if !known || all.unwritten.has(slot) {
			return
		}
		if s := m.liveStanding(slot, e); !s.isPlain() {
			all.set(slot, s)
		}
	}
	for slot := range m.Store.Slots() {
		if (m.keys.waits(slot) && !m.unbound) || m.keys.alsoPreexisting(slot) {
			add(slot)
		}
	}
	for key := range m.Unsettled.keys {
		if slot, known := m.Store.Find([]byte(key)); known && !m.unbound {
			add(slot)
		}
	}
}

// liveStanding returns the Standing of e, the entry in slot, between two iterations. A write that is
// still pending then waits for a lookup or a retry.
func (m *Map) liveStanding(slot crdt.Slot, e crdt.Entry) Standing {
	s := m.Backlog.Standing(slot, e)
	if pending, _ := m.Backlog.Lacks(slot); pending && !s.Outlived {
		return Standing{Waiting: true}
	}
	return s
}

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
	switch {
	case m.unbound && m.restored.stayed():
		s = m.restored.keys.at(slot)
	case s.isPlain() && m.hidesAbsence(slot, e):
		s = Standing{Waiting: true}
	}
	m.keys.saved.noted.put(slot, !s.isPlain())
	return s
}

// hidesAbsence reports whether the journal would suggest that the kernel map has had a key whose write
// is still to come. The next run assumes that of this member's entries, and of a key with an earlier entry.
func (m *Map) hidesAbsence(slot crdt.Slot, e crdt.Entry) bool {
	if m.keys.prior(slot) != absence || e.Deleted || m.unbound {
		return false
	}
	isEdit := e.Version.Member == m.member && m.keys.is(slot, flagFresh)
	return isEdit || m.restored.mayBeUnwritten(slot) || m.keys.saved.noted.has(slot)
}

// SnapshotStanding returns the Standing that the caller must write into a snapshot with e, the entry
// in slot. imported says whether the first scan of the kernel map is over.
func (m *Map) SnapshotStanding(slot crdt.Slot, e crdt.Entry, imported bool) Standing {
	var s Standing
	switch {
	case imported:
		s = m.liveStanding(slot, e)
	case m.restored.mayBeUnwritten(slot) && !e.IsDrop():
		s = m.restored.keys.at(slot)
	default:
		// Every entry may wait until the first scan, which is not worth saving. A tombstone that only
		// trims an LRU map's store leaves the element in the kernel map.
		s = Standing{Waiting: m.keys.is(slot, flagFailed), Outlived: e.IsDrop()}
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
