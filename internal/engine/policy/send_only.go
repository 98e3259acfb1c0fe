package policy

import (
	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// With Options.SendOnly, the entries of other members wait for good, and their arrival stands in for
// the time at which the kernel map got them.
func (m *Map) sendOnlyPolicy() engine.Policy {
	return engine.Policy{
		Judge: m.judgeSendOnly,
		Stamp: func(c *engine.Change) bool {
			if c.Known && c.Sighting.Source == engine.FromRecord && c.At >= m.Keys.History(c.Slot).Since {
				c.After = c.Was.Version.Time
				m.Restamp(c)
			}
			return true
		},
		Observer: engine.Observer{Merged: func(c *engine.Change) {
			if c.Cause == engine.ByMember && !c.Deferred && m.Keys.Waits(c.Slot) {
				m.Keys.SetSince(c.Slot, c.Now, c.Now)
			}
		}},
	}
}

// noWrites keeps each entry out of the kernel map.
func noWrites() engine.Policy {
	return engine.Policy{
		Queue: func(crdt.Slot) bool { return false },
		Hold:  func(crdt.Slot, *mapwatch.Op) bool { return true },
	}
}

func (m *Map) judgeSendOnly(s *engine.Sighting) {
	switch {
	case s.Holds == engine.HoldsOutdated:
		s.Holds = engine.HoldsEntry
	case s.Source != engine.FromScan || !s.Known:
	case !s.Present: // An outdated element stays until a program deletes it, which is a change.
		if m.Keys.IsPending(s.Slot) && m.Keys.Base(s.Slot) != engine.Absent && m.IsQuiet(s.Slot) {
			s.Holds = engine.HoldsUnknown
		}
	case s.Entry.Deleted && s.Action != engine.Publish && !m.Keys.Waits(s.Slot):
		s.Holds = engine.HoldsKnown
	}
}

// IsQuiet reports whether nobody has written a key since the running scan began.
func (m *Map) IsQuiet(slot crdt.Slot) bool { return m.Keys.History(slot).Active() < m.Scan.Began }
