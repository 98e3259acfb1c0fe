package reconcile

import (
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

// Numbers handles elements with numbers that are valid on this host only, such as an interface
// index, or the number of a row in a per-host table, for example a table of backends. Entries carry
// a name in place of each number: the name of the interface, or the content of the row.
type Numbers struct {
	Names Names // nil: the map has no such numbers

	m *Map
}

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
	if !known || m.options.SendOnly {
		return false
	}
	e, _ := m.Store.At(slot)
	was := Content{true, element.Value}
	is := Content{true, element.Now}
	m.Conns.Uses.reread(slot, was, is)
	ended := false // ended means that the entry is deleted, and that no program has used the element since.
	if u := m.Unsettled.find(element.Key); u != nil && u.held == m.Values.heldFingerprint(was) {
		u.held = m.Values.heldFingerprint(is)
		ended = true
	}
	own := e.Version.Member == m.member && !(m.Standby.now && m.Standby.inherited(e))
	// During a handover to this host, the outgoing host has only transferred an entry that no
	// program here has used (see Release). The exception for an owner that has lost its table row
	// does not apply to such an entry.
	released := m.Standby.incoming && m.keys.last(usedHere, slot) == 0
	rowMissing := element.Row && element.Unresolved
	keepsOwn := own && !released && !element.AgentOnly
	lostRow := rowMissing && keepsOwn
	// An element whose interface was renamed still works. An element whose table row has changed
	// would send packets to another server, so it is removed unless a write corrects it. A standby
	// makes no such write.
	if element.Row {
		getsNoWrite := (element.Unresolved && !lostRow) || ended
		remove = getsNoWrite || (m.Standby.Idle() && m.Standby.inherited(e))
	}
	movesToNewKey := element.NewKey && !element.Unresolved
	remove = remove || movesToNewKey
	// This copy of the element is in the fallback map. The caller has already called Renumbered for
	// the copies in the maps that programs write. If those calls have queued the entry or left it
	// alone, this copy only has to be removed where it would mislead programs.
	if element.AgentOnly {
		handled := m.keys.pending(slot) || (own && !m.keys.waits(slot))
		if handled {
			return remove || (element.Row && !m.keys.is(slot, flagWrite))
		}
	}
	prior := absence
	if !remove && !element.NewKey && !element.AgentOnly {
		prior = m.Values.fingerprint(is)
	}
	if !element.IsEntry && m.keys.pending(slot) && m.keys.prior(slot) == m.Values.fingerprint(was) {
		m.keys.wait(slot, prior) // The entry still has to replace the element. Only the element's fingerprint has changed.
		return remove
	}
	written := e.Version.Time.MadeAt()
	// Without a record of a write, the only sign that a program has written the element anew is a
	// time field that is later than the entry's.
	if element.Row && element.IsEntry && m.Values.later != nil {
		later, _ := m.Values.later(element.Value, e.Value)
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
		m.Conns.Uses.take(slot, is, 0)
	}
	m.keys.wait(slot, prior)
	m.keys.unset(slot, flagEvicted)
	m.Backlog.write(slot)
	return remove
}

// gainedRow reports whether an element only seems changed, because its number had no table row and
// has one now, and so translates to another name. e is another member's entry that has yet to
// replace the element. The result is false if the element's time fields show a packet that is later
// than the times in e.
func (n *Numbers) gainedRow(slot crdt.Slot, kernel Content, e crdt.Entry) bool {
	m := n.m
	if n.Names == nil || !kernel.Present {
		return false
	}
	liveRemote := !e.Deleted && e.Version.Member != m.member
	if !liveRemote || m.keys.prior(slot) == absence {
		return false
	}
	packet := m.Values.latest(kernel.Value)
	return packet != 0 && packet <= m.Values.latest(e.Value) && n.readsWithoutRow(kernel.Value, m.keys.prior(slot))
}

// readsWithoutRow reports whether a value would have the fingerprint f if the table lacked one of
// the rows that the value refers to, or all of them.
func (n *Numbers) readsWithoutRow(value []byte, f fingerprint) bool {
	return slices.ContainsFunc(n.Names.WithoutRows(value), func(before []byte) bool { return n.m.Values.fingerprint(Content{true, before}) == f })
}

// republishWithRow handles a pre-existing element (one from before the agent ran) that only seems
// changed, because its number has gained a table row and so a name. It publishes the element again,
// and reports whether it did. The version remains a pre-existing one: the element may be an old
// copy, and a version with the present time would win over the owner's entry.
//
// HAZARD: in values without a time field, a gained row looks the same as a program's write of
// another number. The element then counts as written on this host.
func (n *Numbers) republishWithRow(slot crdt.Slot, kernel Content, now int64) bool {
	m := n.m
	if n.Names == nil || !kernel.Present {
		return false
	}
	cur, _ := m.Store.At(slot)
	before := m.Values.fingerprint(contentOf(cur))
	packet := m.Values.latest(kernel.Value)
	if !m.Conns.Preexisting.startedWith(slot, cur) {
		return false
	}
	noLaterPacket := packet != 0 && packet <= m.Values.latest(cur.Value)
	if !noLaterPacket || !n.readsWithoutRow(kernel.Value, before) {
		return false
	}
	m.Conns.Uses.reread(slot, contentOf(cur), kernel)
	m.Conns.Preexisting.publish(crdt.Entry{Key: cur.Key, Value: kernel.Value, Version: cur.Version}, m.Conns.Preexisting.next(cur.Version), now)
	m.has(slot, before)
	return true
}

// isRepublished reports whether e is the entry cur, published again by another member only because
// a number in it has gained a table row (see republishWithRow).
func (n *Numbers) isRepublished(cur, e crdt.Entry) bool {
	m := n.m
	isNextVersion := n.Names != nil && e.Version.Time == m.Conns.Preexisting.next(cur.Version).Time
	differs := isNextVersion && !m.Values.Same(contentOf(cur), contentOf(e))
	return differs && n.readsWithoutRow(e.Value, m.Values.fingerprint(contentOf(cur)))
}

// excuses reports whether the write error why is no fault of this host (excused). The entry must
// refer to a table row that this host lacks, and one of two conditions must hold: no host is known
// to use the row, or the entry is this member's own and the kernel map still has an element under
// its key. ignorable means that, in addition, no failover needs the entry.
func (n *Numbers) excuses(slot crdt.Slot, why error) (excused, ignorable bool) {
	if n.Names == nil {
		return false, false
	}
	v := n.m.Store.VersionAt(slot)
	lacks, inUse, ignorable := n.Names.LacksRow(why, v.Time.MadeAt())
	if !lacks || !inUse {
		return lacks, ignorable
	}
	hasOwnElement := v.Member == n.m.member && n.m.keys.prior(slot) != absence
	return hasOwnElement, ignorable
}

// Excuse reports whether it is no fault of this host that an entry cannot be written for lack of a
// table row, by the rule of Numbers.excuses. The argument why is the error that the write causes.
// If a write of the entry has already failed, Excuse also updates Backlog.Excused and
// Backlog.Ignorable.
func (n *Numbers) Excuse(slot crdt.Slot, why error) bool {
	excused, ignorable := n.excuses(slot, why)
	if n.m.keys.is(slot, flagFailed) && (excused != n.m.keys.is(slot, flagExcused) || ignorable != n.m.keys.is(slot, flagIgnorable)) {
		n.m.Backlog.refused(slot, why, excused, ignorable)
	}
	return excused
}

// MayAnnotate reports whether Annotate may change the entry in a slot. This member must have
// written the entry, and must not be on standby. The entry must not wait to be written, except for
// a missing table row that is no fault of this host.
func (n *Numbers) MayAnnotate(slot crdt.Slot) bool {
	m := n.m
	activeOwner := m.Store.VersionAt(slot).Member == m.member && !m.Standby.now
	return activeOwner && (!m.keys.pending(slot) || m.keys.is(slot, flagExcused))
}

// Annotate replaces the value of an entry by one that leads to the same element in all kernel maps,
// for example to mark that its table row was removed. The new version is only just newer than the
// old one, so it loses to each write that is still on its way.
func (n *Numbers) Annotate(slot crdt.Slot, value []byte, now int64) {
	m := n.m
	e, _ := m.Store.At(slot)
	v := crdt.Version{Time: e.Version.Time.Renewal(), Member: m.member}
	if e.Version.Time.IsPreexisting() {
		v = m.Conns.Preexisting.next(e.Version)
	}
	m.renew(slot, crdt.Entry{Key: e.Key, Value: value}, v, now)
}

// keepNames edits the value of c, which is about to replace the entry in a slot. Wherever both values
// stand for the same number on this host, c gets the name that the entry has for that number.
func (n *Numbers) keepNames(slot crdt.Slot, c Content) {
	m := n.m
	if n.Names != nil && c.Present {
		if cur, _ := m.Store.At(slot); !cur.Deleted {
			n.Names.Keep(c.Value, cur.Value)
		}
	}
}

// sawExcused checks an element whose entry e cannot be written for lack of a table row. A scan has
// read the element at the given boot time. If packets use the element, the entry stops waiting, so
// that the element can replace it.
func (n *Numbers) sawExcused(slot crdt.Slot, e crdt.Entry, kernel Content, at int64) {
	m := n.m
	// With several copies of a key, two reads can differ although no packet has used the element.
	readsShowUse := m.options.Refresh != 0 && !m.options.Copies
	if !readsShowUse || e.Version.Member != m.member || e.Deleted {
		return
	}
	if m.Conns.Uses.sawContent(slot, kernel, at) && !m.Values.Same(kernel, contentOf(e)) {
		// Packets now go to the table row that the element's number has gained, so the next scan
		// must find a local change.
		m.keys.synced(slot)
	}
}
