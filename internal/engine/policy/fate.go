package policy

import (
	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
)

// Fate is what becomes of a change that a program makes on this host. Agents save the numbers.
type Fate uint8

const (
	FateSpread Fate = iota // The change gets a version, and is replicated.
	FateStay               // The change stays on this host.
	FateUndo               // The agent writes the entry back over the change.
	FateOwn                // Only in Options: FateSpread if this member wrote the entry last, and otherwise FateUndo.
)

// IsLocal reports whether a change with this Fate is never replicated.
func (f Fate) IsLocal() bool { return f == FateStay || f == FateUndo }

func (m *Map) fatePolicy() engine.Policy {
	actions := [...]engine.Action{FateSpread: engine.Publish, FateStay: engine.Ignore, FateUndo: engine.Undo}
	return engine.Policy{
		Judge: func(s *engine.Sighting) { s.Action = actions[m.FateOf(s.Content, s.Slot, s.Known)] },
		Admit: func(c *engine.Change) bool {
			// The kernel map may hold a change that was not replicated.
			c.MustWrite = c.MustWrite || !m.Options.SendsAll()
			return true
		},
	}
}

// FateOf returns the Fate of a local change to the content c, which is never FateOwn. slot is valid
// only if the store knows the key.
func (m *Map) FateOf(c engine.Content, slot crdt.Slot, known bool) Fate {
	switch deletes := m.Options.Deletes; {
	case known && m.changesOnlyInitial(c, slot):
		return FateStay
	case c.Present:
		return m.Options.Updates
	// A standby replicates only the deletes of its own entries. That matters if a handover to this host
	// was undone, and the records of its deletes arrive late.
	case deletes == FateOwn, deletes == FateSpread && m.Standby.now:
		return m.fateOfOwned(slot, known)
	default:
		return deletes
	}
}

// fateOfOwned returns the Fate of a delete that only the entry's owner may make. Anybody may once the
// owner has left, was removed or is forgotten.
func (m *Map) fateOfOwned(slot crdt.Slot, known bool) Fate {
	if !known {
		return FateUndo
	}
	e, _ := m.Store.At(slot)
	isOwnerless := !e.Deleted && m.Members.Presence(e.Version.Member).Gone
	if isOwnerless || e.Version.Member == m.Member {
		return FateSpread
	}
	return FateUndo
}

// UndoesDelete reports whether the Verdict of a lookup is to restore an element that a program has deleted.
func UndoesDelete(s *engine.Sighting) bool {
	isUndone := s.Source == engine.FromLookup && s.Action == engine.Undo && s.Holds == engine.HoldsChange
	return isUndone && !s.Waits && !s.Present
}
