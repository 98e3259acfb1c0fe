package restore

import (
	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/internal/engine/slots"
)

// Standing is saved with an entry, and tells the agent's next run what the kernel holds in its
// place. The zero value means that the kernel has the entry, or is about to get it.
type Standing struct {
	Waiting bool // the kernel refused the entry, or the agent is configured never to write to the kernel map
	// Outlived has one of three meanings. With Older, the kernel holds older content after
	// concurrent writes. For an entry that was removed from the store only to save memory (see
	// crdt.Entry.Drop), the kernel still has the element. Otherwise, the entry is another host's
	// pre-existing element, and the key pre-existed on this host, too.
	Outlived bool
	Older    []engine.Content // what the kernel may hold instead of the entry
}

// Standing returns the Standing of e, the entry in slot.
func (s *Start) Standing(slot crdt.Slot, e crdt.Entry) Standing {
	m := s.m
	if m.Keys.Is(slot, engine.Refused) || (m.Options.SendOnly && m.Keys.Waits(slot)) {
		return Standing{Waiting: true}
	}
	if m.Keys.Reason(slot) == policy.Retained {
		// The entry was dropped from the store to save memory, and its element must stay in the
		// kernel map.
		return Standing{Outlived: true}
	}
	if u := m.Unsettled.Find(e.Key); u != nil && u.Older != nil {
		return Standing{Outlived: true, Older: []engine.Content{*u.Older}}
	}
	return Standing{Outlived: s.AlsoPreexisting.Has(slot) && !m.Keys.Waits(slot)}
}

// isPlain reports whether the kernel has the entry, as far as the Standing says.
func (s Standing) isPlain() bool { return !s.Waiting && !s.Outlived }

// IsUnwritten reports whether the kernel map may hold something older than the entry.
func (s Standing) IsUnwritten() bool { return s.Waiting || len(s.Older) > 0 }

// standings has a Standing for each slot. It uses sets, because all entries of a large map can wait.
type standings struct {
	unwritten, waiting, outlived slots.Set
	older                        map[crdt.Slot][]engine.Content
}

func (all *standings) at(slot crdt.Slot) Standing {
	s := Standing{Waiting: all.waiting.Has(slot), Outlived: all.outlived.Has(slot)}
	if all.unwritten.Has(slot) {
		s.Older = all.older[slot]
	}
	return s
}

func (all *standings) set(slot crdt.Slot, s Standing) {
	all.unwritten.Put(slot, s.IsUnwritten())
	all.waiting.Put(slot, s.Waiting)
	all.outlived.Put(slot, s.Outlived)
	if len(s.Older) == 0 {
		delete(all.older, slot)
		return
	}
	if all.older == nil {
		all.older = make(map[crdt.Slot][]engine.Content)
	}
	all.older[slot] = s.Older
}

func (all *standings) remove(slot crdt.Slot) {
	if all.unwritten.Has(slot) || all.outlived.Has(slot) {
		all.set(slot, Standing{})
	}
}

// addStandings adds what the Map knows of its kernel map to the standings of its Past.
func (s *Start) addStandings(all *standings) {
	m := s.m
	add := func(slot crdt.Slot) {
		e, known := m.Store.At(slot)
		if !known || all.unwritten.Has(slot) {
			return
		}
		if standing := s.liveStanding(slot, e); !standing.isPlain() {
			all.set(slot, standing)
		}
	}
	for slot := range m.Store.Slots() {
		if (m.Keys.Waits(slot) && !m.Closed) || s.AlsoPreexisting.Has(slot) {
			add(slot)
		}
	}
	for key := range m.Unsettled.All() {
		if slot, known := m.Store.Find([]byte(key)); known && !m.Closed {
			add(slot)
		}
	}
}

// liveStanding returns the Standing of e, the entry in slot, between two iterations. A write that is
// still pending then waits for a lookup or a retry.
func (s *Start) liveStanding(slot crdt.Slot, e crdt.Entry) Standing {
	m := s.m
	standing := s.Standing(slot, e)
	if pending, _ := m.Backlog.Lacks(slot); pending && !standing.Outlived {
		return Standing{Waiting: true}
	}
	return standing
}

// JournalStanding returns the Standing that the caller must append to the journal with e, the entry
// in a slot of Ready.Save.
func (s *Start) JournalStanding(slot crdt.Slot, e crdt.Entry) Standing {
	m := s.m
	standing := s.Standing(slot, e)
	switch {
	case m.Closed && m.Phase == policy.Resuming:
		standing = s.restored.keys.at(slot)
	case standing.isPlain() && s.hidesAbsence(slot, e):
		standing = Standing{Waiting: true}
	}
	s.noted.Put(slot, !standing.isPlain())
	return standing
}

// hidesAbsence reports whether the journal would suggest that the kernel map has had a key whose write
// is still to come. The next run assumes that of this member's entries, and of a key with an earlier entry.
func (s *Start) hidesAbsence(slot crdt.Slot, e crdt.Entry) bool {
	m := s.m
	if m.Keys.Base(slot) != engine.Absent || e.Deleted || m.Closed {
		return false
	}
	isEdit := e.Version.Member == m.Member && m.Keys.IsFresh(slot)
	return isEdit || s.MayBeUnwritten(slot) || s.noted.Has(slot)
}

// SnapshotStanding returns the Standing that the caller must write into a snapshot with e, the entry
// in slot. imported says whether the first scan of the kernel map is over.
func (s *Start) SnapshotStanding(slot crdt.Slot, e crdt.Entry, imported bool) Standing {
	m := s.m
	var standing Standing
	switch {
	case imported:
		standing = s.liveStanding(slot, e)
	case s.MayBeUnwritten(slot) && !e.IsDrop():
		standing = s.restored.keys.at(slot)
	default:
		// Every entry may wait until the first scan, which is not worth saving. A tombstone that only
		// trims an LRU map's store leaves the element in the kernel map.
		standing = Standing{Waiting: m.Keys.Is(slot, engine.Refused), Outlived: e.IsDrop()}
	}
	// A snapshot can fail, so a plain Standing in it does not take an entry out of the set.
	if !standing.isPlain() {
		s.noted.Add(slot)
	}
	return standing
}

// resaveImported saves the entries again whose Standing the first scan has made plain. The Standing
// on disk may be that of an earlier run, or of another kernel map.
func (s *Start) resaveImported() {
	m := s.m
	for slot := range s.noted.All() {
		e, known := m.Store.At(slot)
		if known && !m.Keys.Waits(slot) && s.Standing(slot, e).isPlain() {
			m.Resave(slot)
		}
	}
}

// HasNoCopy reports whether the kernel map has neither the entry in a slot nor an older element of
// its key, because the entry was refused or is held back. For an entry of the agent's earlier run,
// the saved state shows only whether it was refused.
func (s *Start) HasNoCopy(slot crdt.Slot) bool {
	m := s.m
	unwritten := m.Keys.Is(slot, engine.Refused) || (m.Backlog.HoldsBack(slot) && m.Phase != policy.Refilling)
	if unwritten && m.Keys.Base(slot) == engine.Absent {
		return true
	}
	return s.MayBeUnwritten(slot) && s.restored.keys.at(slot).Waiting
}

// MayHaveCopy reports whether the kernel map may still have the element that the tombstone in a
// slot deletes or drops.
func (s *Start) MayHaveCopy(slot crdt.Slot) bool {
	keys := &s.m.Keys
	awaitsDelete := keys.IsPending(slot) && keys.Base(slot) != engine.Absent
	return awaitsDelete || keys.Reason(slot) == policy.Retained || s.MayBeUnwritten(slot)
}

// IsCopy reports whether value is the older element that the entry in a slot replaces. That element
// may be known from this run of the agent or from the saved state.
func (s *Start) IsCopy(slot crdt.Slot, value []byte) bool {
	element := engine.Element(value)
	if s.m.Keys.Base(slot) == s.m.Values.Fingerprint(element) {
		return true
	}
	return s.HasOlder(slot, element) && !s.restored.keys.at(slot).Waiting
}
