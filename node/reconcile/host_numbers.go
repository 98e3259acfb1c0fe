package reconcile

import (
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

// Numbers decides about elements with numbers that mean something on this host only, such as rows of a table.
type Numbers struct {
	Names Names // nil: the map has no such numbers

	m *Map
}

// Names is what a Map must know of the names that travel in place of this host's numbers.
type Names interface {
	// Keep changes a value that a program wrote, so that it has the names of the value before wherever both mean the same here.
	Keep(value, before []byte)
	// WithoutRows returns how a value would read if one of its numbers had no row, and if none had.
	WithoutRows(value []byte) [][]byte
	// LacksRow reports whether err is about a missing row, and whether an entry that was last used at some time (wall)
	// shows that other hosts use that row. moot means that no failover needs the entry.
	LacksRow(err error, usedAt int64) (lacks, inUse, ignorable bool)
}

// A Renumbering is an element with a number, such as an interface index, that has lost its meaning on this host.
type Renumbering struct {
	Key, Value []byte // in shared form, as the element was read before
	Now        []byte // the value as it is read now

	IsEntry    bool // that is the entry, but for times and local fields
	Row        bool // the number selects a row of a table
	Reused     bool // the number has another meaning now
	Unresolved bool // a name in the entry has no number now
	NewKey     bool // the entry belongs under another key of the kernel map now
	AgentOnly  bool // no program writes the kernel map that has the element, see Options.Apart
}

// Renumbered queues the entry of an element to be written again, with this host's present numbers. That is no
// new version. It reports whether the caller must delete the element before the next Ready, because no write
// would replace it. The numbers last had their earlier meaning at since (wall).
//
// What a program of this host may have written with the present numbers stays as it is, and the next scan takes it for
// a change. What this host owns of a row that it no longer has stays, too: its programs work as they would without an agent.
// But the traffic may have moved unnoticed, so the entry waits for the row until a program uses the element here.
//
// HAZARD: a program writes a number that was just reused, and the agent has not read the table since. Other
// hosts then have the earlier meaning until that read and the scan after it.
func (n *Numbers) Renumbered(element Renumbering, since int64) (remove bool) {
	m := n.m
	slot, known := m.Store.Find(element.Key)
	if !known || m.options.SendOnly {
		return false
	}
	e, _ := m.Store.At(slot)
	was, is := Content{true, element.Value}, Content{true, element.Now}
	m.Conns.Uses.reread(slot, was, is)
	ended := false // its entry has, and no program has used the element since
	if u := m.Unsettled.find(element.Key); u != nil && u.held == m.Values.heldFingerprint(was) {
		u.held, ended = m.Values.heldFingerprint(is), true
	}
	own := e.Version.Member == m.member && !(m.Standby.now && m.Standby.inherited(e))
	released := m.Standby.incoming && m.keys.last(usedHere, slot) == 0 // see Release
	lostRow := own && element.Row && element.Unresolved && !released && !element.AgentOnly
	// A renamed interface still works, and its elements with it. Another row is another server, and on standby
	// no write would correct it.
	remove = element.Row && (element.Unresolved && !lostRow || ended || m.Standby.Idle() && m.Standby.inherited(e)) || element.NewKey && !element.Unresolved
	// The copies that programs write came first. If they have queued the entry, or stay, this one only must not mislead.
	if element.AgentOnly && (m.keys.pending(slot) || own && !m.keys.waits(slot)) {
		return remove || element.Row && !m.keys.is(slot, flagWrite)
	}
	prior := absence
	if !remove && !element.NewKey && !element.AgentOnly {
		prior = m.Values.fingerprint(is)
	}
	if !element.IsEntry && m.keys.pending(slot) && m.keys.prior(slot) == m.Values.fingerprint(was) {
		m.keys.wait(slot, prior) // the entry waits to replace the element
		return remove
	}
	written := madeAt(e.Version)
	if element.Row && element.IsEntry && m.Values.later != nil { // without a record, only later times show that the element may be a new one
		later, _ := m.Values.later(element.Value, e.Value)
		written = max(written, later+int64(time.Second)) // times are rounded down
	}
	stays := !element.IsEntry || lostRow && element.NewKey || own && element.Reused && written >= since
	if e.Deleted || stays && !element.AgentOnly {
		return false
	}
	if lostRow {
		m.keys.see(slot, m.Conns.Uses.shows(is)) // earlier packets went to the earlier row
	}
	m.keys.wait(slot, prior)
	m.keys.unset(slot, flagEvicted)
	m.Backlog.write(slot)
	return remove
}

// gainedRow reports whether an element reads differently only because its number had no row, and has one now. It has had no packet
// since e, another member's entry that waits to replace it.
func (n *Numbers) gainedRow(slot crdt.Slot, kernel Content, e crdt.Entry) bool {
	m := n.m
	if n.Names == nil || !kernel.Present || e.Deleted || e.Version.Member == m.member || m.keys.prior(slot) == absence {
		return false
	}
	packet := m.Values.latest(kernel.Value)
	return packet != 0 && packet <= m.Values.latest(e.Value) && n.readsWithoutRow(kernel.Value, m.keys.prior(slot))
}

// readsWithoutRow reports whether a value would have a fingerprint if one of its numbers had no row, or if none had.
func (n *Numbers) readsWithoutRow(value []byte, f fingerprint) bool {
	return slices.ContainsFunc(n.Names.WithoutRows(value), func(before []byte) bool { return n.m.Values.fingerprint(Content{true, before}) == f })
}

// refind takes a found element that reads differently only because its number has gained a row. The element may be an old copy, so it keeps
// a found version: a stamp would win over the owner's entry.
//
// HAZARD: the values have no time. A program may then have chosen another number, so the element counts as written here.
func (n *Numbers) republishWithRow(slot crdt.Slot, kernel Content, now int64) bool {
	m := n.m
	if n.Names == nil || !kernel.Present {
		return false
	}
	cur, _ := m.Store.At(slot)
	before, packet := m.Values.fingerprint(contentOf(cur)), m.Values.latest(kernel.Value)
	if !m.Conns.Preexisting.startedWith(slot, cur) || packet == 0 || packet > m.Values.latest(cur.Value) || !n.readsWithoutRow(kernel.Value, before) {
		return false
	}
	m.Conns.Uses.reread(slot, contentOf(cur), kernel)
	m.Conns.Preexisting.publish(crdt.Entry{Key: cur.Key, Value: kernel.Value, Version: cur.Version}, m.Conns.Preexisting.next(cur.Version), now)
	m.Backlog.has(slot, before)
	return true
}

// isRepublished reports whether another member's refind has made e of cur.
func (n *Numbers) isRepublished(cur, e crdt.Entry) bool {
	m := n.m
	return n.Names != nil && e.Version.Time == m.Conns.Preexisting.next(cur.Version).Time && !m.Values.Same(contentOf(cur), contentOf(e)) &&
		n.readsWithoutRow(e.Value, m.Values.fingerprint(contentOf(cur)))
}

// excuses reports whether the entry in a slot waits for a row that no host is known to use. That is no fault of this host.
// A moot entry is excused, and no failover needs it.
func (n *Numbers) excuses(slot crdt.Slot, why error) (excused, ignorable bool) {
	if n.Names == nil {
		return false, false
	}
	v := n.m.Store.VersionAt(slot)
	lacks, inUse, ignorable := n.Names.LacksRow(why, madeAt(v))
	return lacks && (!inUse || v.Member == n.m.member && n.m.keys.prior(slot) != absence), ignorable
}

// Excuse decides anew whether an entry that cannot be written counts in Backlog.Excused, and returns that.
func (n *Numbers) Excuse(slot crdt.Slot, why error) bool {
	excused, ignorable := n.excuses(slot, why)
	if n.m.keys.is(slot, flagFailed) && (excused != n.m.keys.is(slot, flagExcused) || ignorable != n.m.keys.is(slot, flagIgnorable)) {
		n.m.Backlog.refused(slot, why, excused, ignorable)
	}
	return excused
}

// MayAnnotate reports whether the entry in a slot is this member's, and is written or excused.
func (n *Numbers) MayAnnotate(slot crdt.Slot) bool {
	m := n.m
	return m.Store.VersionAt(slot).Member == m.member && !m.Standby.now && (!m.keys.pending(slot) || m.keys.is(slot, flagExcused))
}

// Annotate gives the entry in a slot a value that is the same for all kernel maps. As in Keep, its version loses to each
// write that is still on its way.
func (n *Numbers) Annotate(slot crdt.Slot, value []byte, now int64) {
	m := n.m
	e, _ := m.Store.At(slot)
	v := crdt.Version{Time: e.Version.Time.Next().Next(), Member: m.member}
	if isPreexisting(e.Version) {
		v = m.Conns.Preexisting.next(e.Version)
	}
	m.renew(slot, crdt.Entry{Key: e.Key, Value: value}, v, now)
}

// keepNames prepares a value that is to replace the entry in a slot, see Names.Keep.
func (n *Numbers) keepNames(slot crdt.Slot, c Content) {
	m := n.m
	if n.Names != nil && c.Present {
		if cur, _ := m.Store.At(slot); !cur.Deleted {
			n.Names.Keep(c.Value, cur.Value)
		}
	}
}

// sawExcused takes what a scan has read at some time (boot) in place of e, an excused entry.
func (n *Numbers) sawExcused(slot crdt.Slot, e crdt.Entry, kernel Content, at int64) {
	m := n.m
	if m.options.Refresh == 0 || e.Version.Member != m.member || e.Deleted || m.options.Copies { // copies differ without a use
		return
	}
	if is := m.Conns.Uses.shows(kernel); m.Conns.Uses.saw(slot, is, is, at) && !m.Values.Same(kernel, contentOf(e)) {
		m.keys.synced(slot) // packets go to the number's new row, so the next scan finds a change
	}
}
