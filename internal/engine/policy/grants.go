package policy

import (
	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// In a list of grants, user space inserts and deletes, and packets stamp the elements. Such a use must
// not undo a revocation, so it is no write:
//
//   - A use keeps the entry's version. Of two values with one version the later time wins, and both
//     lose to each delete and each write.
//   - A use of an element whose entry has been replaced or deleted counts for nothing.
//   - Another host's use never inserts the element, which may have been deleted since the last scan.
//
// A program that inserts its elements would only create a deleted one again, without its state. So
// these rules need the proof that there is none.

// Grants applies the rules of this file.
type Grants struct {
	m *Map
	// held describes the elements of the keys whose received entry is not written yet.
	held map[crdt.Slot]heldElement
	// arriving describes the element for the entry that the engine is receiving.
	arriving heldElement
}

// grant is the part of a value that a use leaves alone.
type grant struct {
	fields   engine.Fingerprint
	deadline int64
}

// heldElement describes an element that another member's entry is about to replace.
type heldElement struct {
	grant
	onlyUsed bool // The entry differs from the element only by uses.
}

func (u *Grants) policy() engine.Policy {
	return engine.Policy{Stamp: u.stamp, Admit: u.admit, Hold: u.condition, Observer: engine.Observer{
		Merged:  u.merged,
		Written: func(w *engine.Write) { u.forget(w.Slot) },
		Freed:   u.forget,
	}}
}

// Applies reports whether the rules of this file hold in the map.
func (u *Grants) Applies() bool {
	m := u.m
	// Without times, only versions tell an LRU map which entries to keep.
	needsVersions := m.Capacity.lru && m.Values.Untimed()
	noneInserts := m.Access == AccessReads || m.Access == AccessStores
	return noneInserts && m.Options.KeepsDeletes() && !needsVersions
}

func (u *Grants) grantOf(value []byte) grant {
	v := &u.m.Values
	g := grant{fields: v.Timeless(engine.Element(value))}
	if deadline := v.Deadline; deadline != nil {
		// The canonical form is in ticks of this host's clock, so rounding moves no deadline.
		g.deadline = deadline(v.Reduce(v.Stored, engine.Element(value), 0))
	}
	return g
}

// IsUse reports whether an element that had the content was may have got the content is by use alone.
func (u *Grants) IsUse(was, is engine.Content) bool {
	return u.Applies() && was.Present && is.Present && u.grantOf(was.Value) == u.grantOf(is.Value)
}

// EntryOf returns the entry that publishes a use. cur is the entry in slot, and value the element's.
func (u *Grants) EntryOf(slot crdt.Slot, cur crdt.Entry, value []byte) crdt.Entry {
	m := u.m
	e := cur
	e.Value = m.Values.WithTimes(cur.Value, value)
	wasSetBack := e.Compare(cur) < 0 && !m.Keys.Waits(slot)
	if wasSetBack {
		e.Version = crdt.Version{Time: cur.Version.Time.Next(), Member: m.Member}
	}
	return e
}

// stamp replaces the entry for a program's change, if that change is a use. For the use of an outdated
// element, it leaves the present entry.
func (u *Grants) stamp(c *engine.Change) bool {
	if !c.Known || c.Deleted || !u.Applies() || c.Base == engine.Absent {
		return true
	}
	if u.IsUse(engine.ContentOf(c.Was), engine.ContentOf(c.Entry)) {
		c.Entry = u.EntryOf(c.Slot, c.Was, c.Value)
	} else if held, isOutdated := u.held[c.Slot]; isOutdated && c.Base != 0 && held.grant == u.grantOf(c.Value) {
		c.Entry = c.Was
	}
	return true
}

// admit describes the element that a received entry may replace. A host that cannot read its programs
// also follows the rules, because another host may.
func (u *Grants) admit(c *engine.Change) bool {
	u.arriving = heldElement{}
	if !c.Known || u.m.Access == AccessInserts || !u.m.Options.KeepsDeletes() {
		return true
	}
	held := u.held[c.Slot]
	if c.Base == 0 && !c.Was.Deleted {
		held = heldElement{u.grantOf(c.Was.Value), true}
	}
	keepsVersion := c.Version.Time.Wall == c.Was.Version.Time.Wall
	held.onlyUsed = held.onlyUsed && keepsVersion && !c.Deleted && held.grant == u.grantOf(c.Value)
	u.arriving = held
	return true
}

func (u *Grants) merged(c *engine.Change) {
	u.forget(c.Slot)
	if c.Cause != engine.ByMember || !u.m.Keys.Waits(c.Slot) || u.arriving == (heldElement{}) {
		return
	}
	if u.held == nil {
		u.held = make(map[crdt.Slot]heldElement)
	}
	u.held[c.Slot] = u.arriving
}

// BringsUse reports whether the entry that waits in a slot differs from its element only by uses.
func (u *Grants) BringsUse(slot crdt.Slot) bool { return u.held != nil && u.held[slot].onlyUsed }

// forget notes that the entry in a slot was written, replaced or removed.
func (u *Grants) forget(slot crdt.Slot) {
	if u.held == nil {
		return
	}
	delete(u.held, slot)
	if len(u.held) == 0 { // A Go map never releases memory.
		u.held = nil
	}
}

// condition keeps a write that brings only a use from inserting the element. It holds no entry.
func (u *Grants) condition(slot crdt.Slot, op *mapwatch.Op) (holds bool) {
	if m := u.m; op != nil && !m.Array && !m.Options.Copies {
		op.IfPresent = u.BringsUse(slot) && m.Keys.Base(slot) != engine.Absent
	}
	return false
}
