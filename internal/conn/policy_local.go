package conn

import (
	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
)

// This file has the parts of the policy that concern the changes of this host's programs.

// date gives a program's change the version of a connection.
func (cs *Conns) date(c *engine.Change) bool {
	m, s := cs.m, c.Sighting
	if c.Known && s.Present {
		cs.noteOtherValue(c)
	}
	if s.Source == engine.FromLookup {
		cs.dateLookup(c)
		return true
	}
	if c.Deleted {
		m.Restamp(c)
	}
	// The tombstone of a connection is dated just after the deleted entry. So versions cannot show that a
	// program has deleted the key since this change.
	if h := m.Keys.History(c.Slot); c.Known && m.Options.Connects() && h.Deleted && c.At < h.Captured {
		c.Version.Time = crdt.Timestamp{}
	}
	return true
}

// noteOtherValue notes when a program gives a known key another value. In a NAT, for example, the port
// may then belong to a new connection.
func (cs *Conns) noteOtherValue(c *engine.Change) {
	m, s := cs.m, c.Sighting
	mayBeTaken := m.Options.Deadlines && m.Options.Kept > 0
	if !m.Standby.Outgoing() && !mayBeTaken {
		return
	}
	if m.Values.Same(engine.ContentOf(c.Was), s.Content) {
		return
	}
	if m.Standby.Outgoing() {
		cs.keys.advance(rewrittenAt, c.Slot, s.At)
	}
	if mayBeTaken && cs.Deadlines.of(c.Was) == 0 {
		cs.keys.advance(takenAt, c.Slot, s.At)
	}
}

// dateLookup is date for a change that a lookup has read.
func (cs *Conns) dateLookup(c *engine.Change) {
	m, s := cs.m, c.Sighting
	if !c.Was.Deleted && c.Deleted {
		cs.searchDependents(c.Slot, c.Now)
	}
	if c.Known && heldOf(s.Unsettled) != 0 {
		c.After = c.Was.Version.Time
	}
	// This host is handing its traffic over, and the program made the change while the agent was down,
	// before the traffic moved. So any write of the other host is later, and the change is only a renewal.
	// With Options.Expire, such an old version would expire the entry.
	whileAgentWasDown := IsInPlace(c) && !cs.isAdopted(c) && c.At <= cs.Preexisting.watched
	if m.Standby.Outgoing() && whileAgentWasDown && m.Options.Expire == 0 {
		c.Wall, c.After = 0, c.After.Next()
	}
	// The lookup may be much later than the change, and its value then has the time of a later packet.
	// The next scan must not take that packet for a new use.
	if m.Options.Refresh > 0 && s.Present {
		if packet := m.Values.Latest(s.Value); packet <= s.Wall {
			c.Wall = max(c.Wall, packet)
		}
	}
	m.Restamp(c)
}

// IsInPlace reports whether a lookup has found that a program changed an existing element through a pointer.
func IsInPlace(c *engine.Change) bool {
	s := c.Sighting
	if s.Source != engine.FromLookup || !c.Known || !s.Present {
		return false
	}
	existed := (!c.Was.Deleted || heldOf(s.Unsettled) != 0) && c.Base != engine.Absent
	return existed && s.Unsettled.Touched == 0
}

// isAdopted reports whether a program's change takes an element over from another host.
func (cs *Conns) isAdopted(c *engine.Change) bool {
	return c.Was.Deleted || c.Was.Version.Member != cs.m.Member
}

// stamp makes the delete of an absent owner's entry a delete by proxy.
func (cs *Conns) stamp(c *engine.Change) bool {
	switch {
	case !c.Known:
	case c.Deleted:
		c.Version = cs.ImpliedExpiry.deleting(c.Slot, c.Version)
	case c.Sighting.Source == engine.FromLookup:
		// Between two scans, the agent's timer may have deleted the old element, and the same client may
		// have opened a new connection. The old dependents must then be cleaned up.
		cs.ImpliedExpiry.timingOut(c.Slot)
	}
	return true
}

// published notes that a program's change has become an entry.
func (cs *Conns) published(c *engine.Change) {
	s := c.Sighting
	cs.Uses.inserted(c.Slot, s.Content, c.At)
	switch {
	case IsInPlace(c):
		cs.m.Out.Use(c.Slot, cs.isAdopted(c))
	case s.Source == engine.FromLookup && s.Present && s.Unsettled.Touched == 0:
		cs.searchDependents(c.Slot, c.Now)
	}
}
