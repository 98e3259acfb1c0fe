package reconcile

import "github.com/mapgossip/mapgossip/crdt"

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

// listUses applies the rules of this file.
type listUses struct {
	m *Map
	// held describes the elements of the keys whose received entry is not written yet.
	held map[crdt.Slot]heldElement
}

// grant is the part of a value that a use leaves alone.
type grant struct {
	fields   fingerprint
	deadline int64
}

// heldElement describes an element that another member's entry is about to replace.
type heldElement struct {
	grant
	onlyUsed bool // The entry differs from the element only by uses.
}

func (u *listUses) applies() bool {
	m := u.m
	// Without times, only versions tell an LRU map which entries to keep.
	needsVersions := m.Capacity.lru && m.Values.untimed()
	noneInserts := m.Access == AccessReads || m.Access == AccessStores
	return noneInserts && m.options.keepsDeletes() && !needsVersions
}

func (u *listUses) grantOf(value []byte) grant {
	v := &u.m.Values
	g := grant{fields: v.timeless(Content{true, value})}
	if deadline := u.m.Conns.Deadlines.Of; deadline != nil {
		// The canonical form is in ticks of this host's clock, so rounding moves no deadline.
		g.deadline = deadline(v.reduce(v.normal, Content{true, value}, 0))
	}
	return g
}

// isUse reports whether an element that had the content was may have got the content is by use alone.
func (u *listUses) isUse(was, is Content) bool {
	return u.applies() && was.Present && is.Present && u.grantOf(was.Value) == u.grantOf(is.Value)
}

// entryOf returns the entry that publishes a use. cur is the entry in slot, and value the element's.
func (u *listUses) entryOf(slot crdt.Slot, cur crdt.Entry, value []byte) crdt.Entry {
	m := u.m
	e := cur
	e.Value = m.Values.WithTimes(cur.Value, value)
	wasSetBack := e.Compare(cur) < 0 && !m.keys.waits(slot)
	if wasSetBack {
		e.Version = crdt.Version{Time: cur.Version.Time.Next(), Member: m.member}
	}
	return e
}

// of returns the entry for a program's change e of the key in slot, if that change is a use. For the
// use of an outdated element, that is the present entry.
func (u *listUses) of(slot crdt.Slot, e *crdt.Entry) (_ crdt.Entry, isUse bool) {
	m := u.m
	if m.Values.steady == nil || e.Deleted || !u.applies() || m.keys.prior(slot) == absence {
		return crdt.Entry{}, false
	}
	cur, _ := m.Store.At(slot)
	if u.isUse(contentOf(cur), contentOf(*e)) {
		return u.entryOf(slot, cur, e.Value), true
	}
	held, isOutdated := u.held[slot]
	return cur, isOutdated && m.keys.waits(slot) && held.grant == u.grantOf(e.Value)
}

// replacing describes the element if the received entry e wins over cur, the entry in slot. It returns
// the zero value if the rules do not apply. A host that cannot read its programs also follows them,
// because another host may.
func (u *listUses) replacing(slot crdt.Slot, cur, e *crdt.Entry) heldElement {
	m := u.m
	if m.Values.steady == nil || m.Access == AccessInserts || !m.options.keepsDeletes() {
		return heldElement{}
	}
	held := u.held[slot]
	if !m.keys.waits(slot) && !cur.Deleted {
		held = heldElement{u.grantOf(cur.Value), true}
	}
	keepsVersion := e.Version.Time.Wall == cur.Version.Time.Wall
	held.onlyUsed = held.onlyUsed && keepsVersion && !e.Deleted && held.grant == u.grantOf(e.Value)
	return held
}

// waiting takes the result of replacing, once the received entry waits to be written.
func (u *listUses) waiting(slot crdt.Slot, held heldElement) {
	if held == (heldElement{}) {
		return
	}
	if u.held == nil {
		u.held = make(map[crdt.Slot]heldElement)
	}
	u.held[slot] = held
}

// forget notes that the entry in a slot was written, replaced or removed.
func (u *listUses) forget(slot crdt.Slot) {
	if u.held == nil {
		return
	}
	delete(u.held, slot)
	if len(u.held) == 0 { // A Go map never releases memory.
		u.held = nil
	}
}

// writing sets Op.IfPresent on the writes in Ready.Write that bring only a use.
func (u *listUses) writing() {
	m := u.m
	if u.held == nil || m.array || m.options.Copies {
		return
	}
	for i, slot := range m.Backlog.writing {
		m.out.Write[i].IfPresent = u.held[slot].onlyUsed && m.keys.prior(slot) != absence
	}
}
