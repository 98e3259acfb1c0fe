package policy

import (
	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
)

// Renew gives e the version v although no program has changed the element, and reports whether v has won.
func (m *Map) Renew(slot crdt.Slot, e crdt.Entry, v crdt.Version, now int64) (won bool) {
	e.Version = v
	if _, won, _ = m.Merge(e, "", now); won { // After an error, the entry stays as it is.
		m.Counters.Refreshed++
		m.Out.Announce(slot)
	}
	return won
}

// ImportVersion returns the version that the first scan gives to this host's pre-existing elements.
func (m *Map) ImportVersion() crdt.Version { return crdt.Version{Time: m.ImportTime, Member: m.Member} }

// VersionOfUnseen returns the version of a change that was made at an unknown time after the wall time
// since. It is the earliest one, so it loses to each write that an agent has seen in that time.
func (m *Map) VersionOfUnseen(since int64) crdt.Version {
	return crdt.Version{Time: crdt.Timestamp{Wall: max(since, m.Store.Progress().Floor()) + 1}, Member: m.Member}
}

// AfterPreexisting returns a version that wins over v, but is still pre-existing. It is recent enough
// that no member has collected the tombstones of its time, and early enough to lose to each write that
// has not reached this member yet.
func (m *Map) AfterPreexisting(v crdt.Version) crdt.Version {
	p := m.Store.Progress()
	return crdt.Version{Time: v.Time.NextPreexisting(max(p.Complete(m.Member), p.Floor()) + 1), Member: m.Member}
}

// Restamp gives a program's change its version again, after a policy has changed c.Wall or c.After.
//
// Another host may have used a connection without this member's knowledge, during a partition or a
// restart. So its tombstone is only just newer than the entry, and each later use wins over it.
func (m *Map) Restamp(c *engine.Change) {
	endsEntry := c.Deleted && c.After != crdt.Timestamp{}
	switch o := &m.Options; {
	case endsEntry && o.Deletes == FateOwn && c.After.IsPreexisting():
		c.Version = m.AfterPreexisting(crdt.Version{Time: c.After})
	case endsEntry && o.Connects() && !c.After.IsPreexisting():
		c.Version = crdt.Version{Time: c.After.Next(), Member: m.Member}
	default:
		c.Version = m.Stamps.Version(c.Wall, c.After)
	}
}
