package reconcile

import (
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

// Numbers handles elements with numbers that are valid on this host only, such as an interface index or the row of a table.
// Entries carry a name in place of each number.
type Numbers struct {
	Names Names // nil: the map has no such numbers

	m *Map
}

// Names is what a Map must know of the names that travel in place of this host's numbers.
type Names interface {
	// Keep edits a value that a program wrote, so that it reuses the names of the earlier value wherever both have the same
	// number here.
	Keep(value, before []byte)
	// WithoutRows returns the forms in which a value would read if its numbers had no table row: each number alone, and all of
	// them.
	WithoutRows(value []byte) [][]byte
	// LacksRow reports whether err is about a missing table row, and whether an entry that was last used at the wall time
	// usedAt shows that other hosts use that row. ignorable means that no failover needs the entry.
	LacksRow(err error, usedAt int64) (lacks, inUse, ignorable bool)
}

// A Renumbering is an element with a number, such as an interface index, that has lost its meaning on this host.
type Renumbering struct {
	Key, Value []byte // in shared form, as the element read before the renumbering
	Now        []byte // the value as it is read now

	IsEntry    bool // the element equals the entry, except for times and local fields
	Row        bool // the number selects a row of a table
	Reused     bool // the number has another meaning now
	Unresolved bool // a name in the entry has no number now
	NewKey     bool // the entry belongs under another key of the kernel map now
	AgentOnly  bool // no program writes the kernel map that has the element, see Options.Apart
}

// Renumbered queues the entry of an element to be written again with this host's present numbers, without a new version. It
// reports whether the caller must delete the element before the next Ready, because no write would replace it. since is the
// wall time at which the numbers last had their earlier meaning.
//
// An element that a program of this host may have written with the present numbers stays as it is, and the next scan takes it
// for a change. An own element whose row this host has lost stays, too, so that programs work as they would without an agent.
// But the traffic may have moved unnoticed, so its entry waits for the row until a program uses the element here.
//
// HAZARD: a program writes a number that was just reused, and the agent has not read the table since. Other hosts then have the
// earlier meaning until that read and the scan after it.
func (n *Numbers) Renumbered(element Renumbering, since int64) (remove bool) {
	m := n.m
	slot, known := m.Store.Find(element.Key)
	if !known || m.options.SendOnly {
		return false
	}
	e, _ := m.Store.At(slot)
	was, is := Content{true, element.Value}, Content{true, element.Now}
	m.Conns.Uses.reread(slot, was, is)
	ended := false // ended means that the entry is deleted, and that no program has used the element since.
	if u := m.Unsettled.find(element.Key); u != nil && u.held == m.Values.heldFingerprint(was) {
		u.held, ended = m.Values.heldFingerprint(is), true
	}
	own := e.Version.Member == m.member && !(m.Standby.now && m.Standby.inherited(e))
	released := m.Standby.incoming && m.keys.last(usedHere, slot) == 0 // The outgoing host has passed the entry on, see Release.
	lostRow := own && element.Row && element.Unresolved && !released && !element.AgentOnly
	// A renamed interface still works, and so do its elements. But another row means another server, and on standby no write
	// would correct the element.
	remove = element.Row && (element.Unresolved && !lostRow || ended || m.Standby.Idle() && m.Standby.inherited(e)) || element.NewKey && !element.Unresolved
	// The caller has passed the watched copies first. If they have queued the entry, or stay as they are, the fallback map's
	// copy only has to be removed where it would mislead.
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
	if element.Row && element.IsEntry && m.Values.later != nil { // Without a record, only later times show that the element may be a new one.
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

// gainedRow reports whether an element reads differently only because its number had no table row, and has one now. The element
// must have had no packet since e, another member's entry that waits to replace it.
func (n *Numbers) gainedRow(slot crdt.Slot, kernel Content, e crdt.Entry) bool {
	m := n.m
	if n.Names == nil || !kernel.Present || e.Deleted || e.Version.Member == m.member || m.keys.prior(slot) == absence {
		return false
	}
	packet := m.Values.latest(kernel.Value)
	return packet != 0 && packet <= m.Values.latest(e.Value) && n.readsWithoutRow(kernel.Value, m.keys.prior(slot))
}

// readsWithoutRow reports whether a value would have the fingerprint f if one of its numbers had no table row, or if none had.
func (n *Numbers) readsWithoutRow(value []byte, f fingerprint) bool {
	return slices.ContainsFunc(n.Names.WithoutRows(value), func(before []byte) bool { return n.m.Values.fingerprint(Content{true, before}) == f })
}

// republishWithRow publishes a pre-existing element again that reads differently only because its number has gained a table
// row, and reports whether it did. The element may be an old copy, so its version stays a pre-existing one: a stamp would win
// over the owner's entry.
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

// isRepublished reports whether e is the result of another member's republishWithRow for cur.
func (n *Numbers) isRepublished(cur, e crdt.Entry) bool {
	m := n.m
	return n.Names != nil && e.Version.Time == m.Conns.Preexisting.next(cur.Version).Time && !m.Values.Same(contentOf(cur), contentOf(e)) &&
		n.readsWithoutRow(e.Value, m.Values.fingerprint(contentOf(cur)))
}

// excuses reports whether a failed write is excused: the entry waits for a table row that no host is known to use, which is no
// fault of this host. An ignorable entry is excused, and no failover needs it.
func (n *Numbers) excuses(slot crdt.Slot, why error) (excused, ignorable bool) {
	if n.Names == nil {
		return false, false
	}
	v := n.m.Store.VersionAt(slot)
	lacks, inUse, ignorable := n.Names.LacksRow(why, madeAt(v))
	return lacks && (!inUse || v.Member == n.m.member && n.m.keys.prior(slot) != absence), ignorable
}

// Excuse decides anew whether an entry that cannot be written counts in Backlog.Excused, and returns the result.
func (n *Numbers) Excuse(slot crdt.Slot, why error) bool {
	excused, ignorable := n.excuses(slot, why)
	if n.m.keys.is(slot, flagFailed) && (excused != n.m.keys.is(slot, flagExcused) || ignorable != n.m.keys.is(slot, flagIgnorable)) {
		n.m.Backlog.refused(slot, why, excused, ignorable)
	}
	return excused
}

// MayAnnotate reports whether Annotate may change the entry in a slot: it is this member's, and is written or excused.
func (n *Numbers) MayAnnotate(slot crdt.Slot) bool {
	m := n.m
	return m.Store.VersionAt(slot).Member == m.member && !m.Standby.now && (!m.keys.pending(slot) || m.keys.is(slot, flagExcused))
}

// Annotate replaces the value of an entry by one that leads to the same element in all kernel maps. Its version loses to each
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

// keepNames makes a value that is about to replace the entry in a slot reuse that entry's names, see Names.Keep.
func (n *Numbers) keepNames(slot crdt.Slot, c Content) {
	m := n.m
	if n.Names != nil && c.Present {
		if cur, _ := m.Store.At(slot); !cur.Deleted {
			n.Names.Keep(c.Value, cur.Value)
		}
	}
}

// sawExcused takes the element that a scan has read at the boot time at in place of e, an excused entry. If packets use the
// element, the entry stops waiting.
func (n *Numbers) sawExcused(slot crdt.Slot, e crdt.Entry, kernel Content, at int64) {
	m := n.m
	if m.options.Refresh == 0 || e.Version.Member != m.member || e.Deleted || m.options.Copies { // copies differ without a use
		return
	}
	if is := m.Conns.Uses.shows(kernel); m.Conns.Uses.saw(slot, is, is, at) && !m.Values.Same(kernel, contentOf(e)) {
		m.keys.synced(slot) // packets go to the number's new row, so the next scan finds a change
	}
}
