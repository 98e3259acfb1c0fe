package policy

import (
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
)

// Names is what a Map must know of the names that travel in place of this host's numbers.
type Names interface {
	// Keep edits a value that a program wrote, so that it reuses the names of the earlier value
	// wherever both names stand for the same number on this host.
	Keep(value, before []byte)
	// WithoutRows returns the forms that a value would have if the table lacked the rows that its
	// numbers select: one form for each missing row, and one with all rows missing.
	WithoutRows(value []byte) [][]byte
	// LacksRow reports whether the write error err means that this host's table lacks a row that
	// the entry refers to. inUse means that other hosts still use the row, judging by usedAt, the
	// wall time of the entry's last use. ignorable means that no failover needs the entry, as when
	// the row was removed on its owner's host, too.
	LacksRow(err error, usedAt int64) (lacks, inUse, ignorable bool)
}

func (m *Map) namesPolicy() engine.Policy {
	return engine.Policy{
		Judge: func(s *engine.Sighting) {
			differs := s.Source == engine.FromLookup && s.Holds == engine.HoldsChange
			if differs && s.Waits && s.Unsettled.Touched == 0 && m.gainedRow(s.Slot, s.Content, s.Entry) {
				s.Holds = engine.HoldsOlder
			}
		},
		Stamp: func(c *engine.Change) bool {
			if c.Known {
				m.KeepNames(c.Slot, c.Sighting.Content)
			}
			return true
		},
		Excuse: m.excuse,
	}
}

// gainedRow reports whether an element only seems changed, because its number had no table row and
// has one now, and so translates to another name. e is another member's entry that has yet to
// replace the element. The result is false if the element's time fields show a packet that is later
// than the times in e.
func (m *Map) gainedRow(slot crdt.Slot, kernel engine.Content, e crdt.Entry) bool {
	if !kernel.Present {
		return false
	}
	liveRemote := !e.Deleted && e.Version.Member != m.Member
	if !liveRemote || m.Keys.Base(slot) == engine.Absent {
		return false
	}
	packet := m.Values.Latest(kernel.Value)
	return packet != 0 && packet <= m.Values.Latest(e.Value) && m.ReadsWithoutRow(kernel.Value, m.Keys.Base(slot))
}

// ReadsWithoutRow reports whether a value would have the fingerprint f if the table lacked one of
// the rows that the value refers to, or all of them.
func (m *Map) ReadsWithoutRow(value []byte, f engine.Fingerprint) bool {
	return slices.ContainsFunc(m.Values.Names.WithoutRows(value), func(before []byte) bool { return m.Values.Fingerprint(engine.Element(before)) == f })
}

// excuse returns the Reason for the write error why. It is no fault of this host if the entry refers to a
// table row that this host lacks, and one of two conditions holds: no host is known to use the row, or the
// entry is this member's own, and the kernel map still has an element under its key.
func (m *Map) excuse(slot crdt.Slot, why error) engine.Reason {
	v := m.Store.VersionAt(slot)
	lacks, inUse, ignorable := m.Values.Names.LacksRow(why, v.Time.MadeAt())
	hasOwnElement := v.Member == m.Member && m.Keys.Base(slot) != engine.Absent
	switch {
	case !lacks, inUse && !hasOwnElement:
		return engine.Refused
	case ignorable:
		return Ignorable
	}
	return Excused
}

// Excuse reports whether it is no fault of this host that the write of an entry causes the error why.
// If such a write has failed already, Excuse also updates the entry's Reason.
func (m *Map) Excuse(slot crdt.Slot, why error) bool {
	if m.Values.Names == nil {
		return false
	}
	reason := m.excuse(slot, why)
	if m.Keys.Is(slot, engine.Refused) && reason != m.Keys.Reason(slot) {
		m.Refuse(slot, why)
	}
	return IsExcused(reason)
}

// KeepNames edits the value of c, which is about to replace the entry in a slot. Wherever both values
// stand for the same number on this host, c gets the name that the entry has for that number.
func (m *Map) KeepNames(slot crdt.Slot, c engine.Content) {
	if m.Values.Names != nil && c.Present {
		if cur, _ := m.Store.At(slot); !cur.Deleted {
			m.Values.Names.Keep(c.Value, cur.Value)
		}
	}
}
