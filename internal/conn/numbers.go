package conn

import (
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
)

// Numbers handles elements with numbers that are valid on this host only, such as an interface
// index, or the number of a row in a per-host table, for example a table of backends. Entries carry
// a name in place of each number: the name of the interface, or the content of the row.
type Numbers struct {
	cs *Conns
	m  *policy.Map
}

// A Renumbering is an element with a number, such as an interface index, that has lost its meaning
// on this host.
type Renumbering struct {
	Key, Value []byte // the element, with each number replaced by the name that the number had before
	Now        []byte // the element's value, with each number replaced by the name that the number has now

	IsEntry    bool // the element equals the entry, except for times and local fields
	Row        bool // the number selects a row of a table
	Reused     bool // the number has another meaning now
	Unresolved bool // a name in the entry has no number on this host any more
	NewKey     bool // the entry belongs under another key of the kernel map now
	AgentOnly  bool // the element is in the fallback map of Options.Apart, which only the agent writes
}

// Renumbered queues the entry of an element to be written again with this host's present numbers,
// without a new version. It reports whether the caller must delete the element before the next
// Ready, because no write would replace it. The argument since is the wall time at which the
// numbers last had their earlier meaning.
//
// Two kinds of elements stay as they are:
//   - A program of this host may have written the element with the present numbers. The next scan
//     takes it for a change.
//   - This host owns the element, and has lost its table row. Programs then work as they would
//     without an agent. But the traffic may have moved to another host unnoticed, so the entry is
//     written once the row is back, unless a program uses the element here first.
//
// HAZARD: a program writes a number that was just reused, and the agent has not read the table
// since. Other hosts then have the earlier meaning until that read and the scan after it.
func (n *Numbers) Renumbered(element Renumbering, since int64) (remove bool) {
	m := n.m
	slot, known := m.Store.Find(element.Key)
	if !known || m.Options.SendOnly {
		return false
	}
	e, _ := m.Store.At(slot)
	was := engine.Element(element.Value)
	is := engine.Element(element.Now)
	n.cs.Uses.reread(slot, was, is)
	ended := false // ended means that the entry is deleted, and that no program has used the element since.
	if u := m.Unsettled.Find(element.Key); heldOf(u) == m.Values.HeldFingerprint(was) {
		setHeld(u, m.Values.HeldFingerprint(is))
		ended = true
	}
	own := e.Version.Member == m.Member && !(m.Standby.On() && m.Standby.Inherited(e))
	// During a handover to this host, the outgoing host has only transferred an entry that no
	// program here has used (see Release). The exception for an owner that has lost its table row
	// does not apply to such an entry.
	released := m.Standby.Incoming() && n.cs.keys.last(usedHere, slot) == 0
	rowMissing := element.Row && element.Unresolved
	keepsOwn := own && !released && !element.AgentOnly
	lostRow := rowMissing && keepsOwn
	// An element whose interface was renamed still works. An element whose table row has changed
	// would send packets to another server, so it is removed unless a write corrects it. A standby
	// makes no such write.
	if element.Row {
		getsNoWrite := (element.Unresolved && !lostRow) || ended
		remove = getsNoWrite || (m.Standby.Idle() && m.Standby.Inherited(e))
	}
	movesToNewKey := element.NewKey && !element.Unresolved
	remove = remove || movesToNewKey
	// This copy of the element is in the fallback map. The caller has already called Renumbered for
	// the copies in the maps that programs write. If those calls have queued the entry or left it
	// alone, this copy only has to be removed where it would mislead programs.
	if element.AgentOnly {
		handled := m.Keys.IsPending(slot) || (own && !m.Keys.Waits(slot))
		if handled {
			return remove || (element.Row && !m.Keys.IsQueued(slot))
		}
	}
	prior := engine.Absent
	if !remove && !element.NewKey && !element.AgentOnly {
		prior = m.Values.Fingerprint(is)
	}
	if !element.IsEntry && m.Keys.IsPending(slot) && m.Keys.Base(slot) == m.Values.Fingerprint(was) {
		m.Keys.Wait(slot, prior) // The entry still has to replace the element. Only the element's fingerprint has changed.
		return remove
	}
	written := e.Version.Time.MadeAt()
	// Without a record of a write, the only sign that a program has written the element anew is a
	// time field that is later than the entry's.
	if element.Row && element.IsEntry && m.Values.Later != nil {
		later, _ := m.Values.Later(element.Value, e.Value)
		written = max(written, later+int64(time.Second)) // The added second allows for times that were rounded down.
	}
	mayBeProgramsWrite := own && element.Reused && written >= since
	keepsOldKey := lostRow && element.NewKey
	stays := !element.IsEntry || keepsOldKey || mayBeProgramsWrite
	if e.Deleted || (stays && !element.AgentOnly) {
		return false
	}
	if lostRow {
		// Earlier packets used the table row that is gone now, so their changes to the element must
		// not count as a new use.
		n.cs.Uses.take(slot, is, 0)
	}
	m.Keys.Wait(slot, prior)
	m.Keys.Release(slot, engine.Evicted)
	m.Write(slot)
	return remove
}

// republishWithRow handles a pre-existing element (one from before the agent ran) that only seems
// changed, because its number has gained a table row and so a name. It publishes the element again,
// and reports whether it did. The version remains a pre-existing one: the element may be an old
// copy, and a version with the present time would win over the owner's entry.
//
// HAZARD: in values without a time field, a gained row looks the same as a program's write of
// another number. The element then counts as written on this host.
func (n *Numbers) republishWithRow(slot crdt.Slot, kernel engine.Content, now int64) bool {
	m := n.m
	if m.Values.Names == nil || !kernel.Present {
		return false
	}
	cur, _ := m.Store.At(slot)
	before := m.Values.Fingerprint(engine.ContentOf(cur))
	packet := m.Values.Latest(kernel.Value)
	if !n.cs.Preexisting.startedWith(slot, cur) {
		return false
	}
	noLaterPacket := packet != 0 && packet <= m.Values.Latest(cur.Value)
	if !noLaterPacket || !m.ReadsWithoutRow(kernel.Value, before) {
		return false
	}
	n.cs.Uses.reread(slot, engine.ContentOf(cur), kernel)
	n.cs.Preexisting.publish(crdt.Entry{Key: cur.Key, Value: kernel.Value, Version: cur.Version}, n.cs.Preexisting.next(cur.Version), now)
	m.Level(slot, before)
	return true
}

// isRepublished reports whether e is the entry cur, published again by another member only because
// a number in it has gained a table row (see republishWithRow).
func (n *Numbers) isRepublished(cur, e crdt.Entry) bool {
	m := n.m
	isNextVersion := m.Values.Names != nil && e.Version.Time == n.cs.Preexisting.next(cur.Version).Time
	differs := isNextVersion && !m.Values.Same(engine.ContentOf(cur), engine.ContentOf(e))
	return differs && m.ReadsWithoutRow(e.Value, m.Values.Fingerprint(engine.ContentOf(cur)))
}

// MayAnnotate reports whether Annotate may change the entry in a slot. This member must have
// written the entry, and must not be on standby. The entry must not wait to be written, except for
// a missing table row that is no fault of this host.
func (n *Numbers) MayAnnotate(slot crdt.Slot) bool {
	m := n.m
	activeOwner := m.Store.VersionAt(slot).Member == m.Member && !m.Standby.On()
	return activeOwner && (!m.Keys.IsPending(slot) || policy.IsExcused(m.Keys.Reason(slot)))
}

// Annotate replaces the value of an entry by one that leads to the same element in all kernel maps,
// for example to mark that its table row was removed. The new version is only just newer than the
// old one, so it loses to each write that is still on its way.
func (n *Numbers) Annotate(slot crdt.Slot, value []byte, now int64) {
	m := n.m
	e, _ := m.Store.At(slot)
	v := crdt.Version{Time: e.Version.Time.Renewal(), Member: m.Member}
	if e.Version.Time.IsPreexisting() {
		v = n.cs.Preexisting.next(e.Version)
	}
	m.Renew(slot, crdt.Entry{Key: e.Key, Value: value}, v, now)
}

// sawExcused checks an element whose entry e cannot be written for lack of a table row. A scan has
// read the element at the given boot time. If packets use the element, the entry stops waiting, so
// that the element can replace it.
func (n *Numbers) sawExcused(slot crdt.Slot, e crdt.Entry, kernel engine.Content, at int64) {
	m := n.m
	// With several copies of a key, two reads can differ although no packet has used the element.
	readsShowUse := m.Options.Refresh != 0 && !m.Options.Copies
	if !readsShowUse || e.Version.Member != m.Member || e.Deleted {
		return
	}
	if n.cs.Uses.sawContent(slot, kernel, at) && !m.Values.Same(kernel, engine.ContentOf(e)) {
		// Packets now go to the table row that the element's number has gained, so the next scan
		// must find a local change.
		m.Keys.Synced(slot)
	}
}
