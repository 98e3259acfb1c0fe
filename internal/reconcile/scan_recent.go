package reconcile

import (
	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/conn"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
)

// Origin says why a key counts as recently inserted, and so is read again between two scans.
type Origin uint8

const (
	Inserted  Origin = iota // A program of this host has added the key.
	Received                // Another member has added the key. On an asymmetric route, the reply packet changes this host's copy.
	Rewritten               // A hook has reported another value, as when a client reuses the port of a closed connection.
	Origins                 // Origins is the number of kinds.
)

// RecentKey is a recently inserted element, which a program may soon change through a pointer,
// where no hook sees it.
type RecentKey struct {
	Slot   crdt.Slot
	Origin Origin
}

// A program often changes a new element through a pointer soon after its insertion, and no hook sees
// that. So the caller reads recently inserted elements again between two scans. A difference only makes
// the key unsettled, as the next scan would. These reads ignore missing elements, and elements that
// were only used. So they delete nothing, and only a program's write makes this host an owner.

// noteRecent adds the key of a new entry to Ready.Recent, if a change of its element would be replicated.
func (m *Map) noteRecent(c *engine.Change) {
	if c.Deleted || m.Options.Updates != policy.FateSpread || m.Phase != policy.Running {
		return
	}
	origin := Inserted
	switch s := c.Sighting; {
	case c.Cause == engine.ByMember && c.Was.Deleted && !m.Standby.On():
		origin = Received
	case c.Cause != engine.ByProgram || s.Holds == engine.HoldsRewrite || conn.IsInPlace(c):
		return
	case !c.Was.Deleted && (s.Source == engine.FromRecord || s.Unsettled.Touched != 0):
		origin = Rewritten
	}
	m.recent = append(m.recent, RecentKey{c.Slot, origin})
}

// RecentKey returns the key in a slot of Ready.Recent, or nil if its entry is deleted or has not
// been written to the kernel map.
func (m *Map) RecentKey(slot crdt.Slot) []byte {
	e, known := m.Store.At(slot)
	live := known && !e.Deleted
	if live && (!m.Keys.Waits(slot) || m.Unsettled.Find(e.Key) != nil) {
		return e.Key
	}
	return nil
}

// Reread takes what a lookup has just read at the RecentKey of a slot, with one content for each
// CPU. It reports whether that is a change which was not known yet. The key is then due for a
// lookup at once.
func (m *Map) Reread(slot crdt.Slot, kernel []engine.Content, now int64) (changed bool) {
	e, _ := m.Store.At(slot)
	if m.Unsettled.Find(e.Key) != nil {
		return false
	}
	before := m.differing()
	for _, c := range kernel {
		if c.Present && m.differing() == before {
			m.Read(e.Key, c, now, now-engine.LookupDelay)
		}
	}
	return m.differing() > before
}

// ScannedInserts works like Scanned, but handles only new keys. If the new keys are too many or the
// map is full, it leaves the rest to the next regular scan and returns false. A regular scan limits
// its pace, and sends deletes before new keys (see Scan.DeletesFirst).
func (m *Map) ScannedInserts(keys, values []byte, n int, at, now int64) (all bool) {
	kb := len(keys) / n
	vb := len(values) / n
	for i := range n {
		key := keys[i*kb:][:kb]
		kernel := engine.Element(values[i*vb:][:vb])
		slot, known := m.Store.Find(key)
		if e, _ := m.Store.At(slot); known && !e.Deleted && m.Keys.Base(slot) != engine.Absent {
			continue
		}
		if m.Unsettled.Find(key) != nil || (known && m.Precedes(slot, kernel)) {
			continue
		}
		if m.differing() >= scanAhead || m.wouldOverflow() {
			return false
		}
		m.Read(key, kernel, at, now)
	}
	return true
}
