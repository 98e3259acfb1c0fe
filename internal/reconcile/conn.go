package reconcile

import (
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

// This file connects the code that merges changes into the store with the rules for the lifetime of
// connections. That code uses Conns only through the methods here, which are grouped by event. The
// rules are in the other files conn_*.go.
//
// Some methods are needed even in a map without options, and their comments say so. The other
// methods do nothing in a map that has never had an option about lifetime or deletes, unless its
// host takes part in a handover (a planned move of the traffic from an outgoing to an incoming
// host). "Never" matters, because some state outlasts a reload that removes its option.

// Conns decides which host owns an element, and how long the element lives. The owner is the host
// that last wrote or used the element. Most parts of Conns matter only if the elements are
// connections. The exceptions are Options.Expire and the rules for pre-existing elements, which
// were in the kernel map before the agent ran.
type Conns struct {
	Uses              Uses              // which elements the programs of this host use
	Activity          Activity          // whether packets change the elements at all, on any host
	Owners            Owners            // which owners are absent, and which deletes others made in their name
	ImpliedExpiry     ImpliedExpiry     // which entries are deleted because no program will delete them
	Deadlines         Deadlines         // which connections are not restored because their deadline has passed
	LastLookups       LastLookups       // which elements are checked for a use just before the agent deletes them
	DeletedDependents DeletedDependents // the values of deleted dependents, which a new connection may still need
	Undone            Undone            // whether the agent keeps restoring elements that a program keeps deleting
	Preexisting       Preexisting       // which host wins for an element from before the agents ran
	Overrides         OverrideCounter   // how many elements that it found in the kernel map the agent has changed
	Stale             Stale             // which entries stay out of the kernel map because their connections may have ended

	m      *Map
	links  Links // nil: no entry has dependents
	booted int64 // the wall time of the host's boot, as of the latest Age; 0: unknown
}

// attach initializes the fields of Conns, and gives each one pointers to the state of m that it needs.
func (cs *Conns) attach(m *Map) {
	o := &m.options
	store := m.Store
	keys := &m.keys
	values := &m.Values
	cs.m = m
	cs.Preexisting = Preexisting{m: m}
	cs.Overrides = OverrideCounter{options: o, values: values, preexisting: &cs.Preexisting}
	cs.Stale = Stale{m: m}
	cs.Deadlines = Deadlines{m: m}
	cs.Activity = Activity{options: o, values: values}
	cs.Uses = Uses{options: o, values: values, keys: keys, activity: &cs.Activity, member: m.member, array: m.array}
	cs.Owners = Owners{options: o, store: store, keys: keys, values: values, standby: &m.Standby, uses: &cs.Uses, preexisting: &cs.Preexisting, member: m.member}
	cs.ImpliedExpiry = ImpliedExpiry{options: o, store: store, keys: keys, owners: &cs.Owners, uses: &cs.Uses, preexisting: &cs.Preexisting, stamps: &m.Stamps, rechecks: &m.Rechecks, out: &m.out, array: m.array}
	cs.LastLookups = LastLookups{options: o, store: store, keys: keys, values: values, capacity: &m.Capacity, unsettled: &m.Unsettled, backlog: &m.Backlog, uses: &cs.Uses, links: &cs.links}
	cs.DeletedDependents = DeletedDependents{options: o, store: store, keys: keys, unsettled: &m.Unsettled, standby: &m.Standby}
	cs.Undone = Undone{options: o, owners: &cs.Owners}
}

// The methods below handle every merge into the store, and changes of the options. See map.go and
// options.go.

// optionsChanging is called before a reload replaces the map's options by o. It forgets the
// observations that are valid only under the present options.
func (cs *Conns) optionsChanging(o *Options) {
	m := cs.m
	if m.options.Kept == 0 && !m.options.Beside {
		cs.Uses.firstWatermark = 0
	}
	dropsRefresh := o.Refresh == 0 && m.options.Refresh > 0
	if dropsRefresh || !o.sameTimers(&m.options) {
		// Activity.last proves that packets use the elements. The new options drop Options.Refresh
		// or handle timers differently, so that proof is not valid for them.
		cs.Activity.last = 0
	}
	if m.options.Deadlines && !o.Deadlines {
		cs.Deadlines.clear()
	}
}

// ownersPolicy applies the policy FateOwn, "only the owner's changes count", to a change by a
// program of this host. It returns FateSpread (replicate the change) if this member owns the entry,
// or if the owner has left, was removed or is forgotten. Otherwise it returns FateUndo (revert the
// change). The argument known says whether the store has the key.
func (cs *Conns) ownersPolicy(slot crdt.Slot, known bool) Fate {
	m := cs.m
	e, _ := m.Store.At(slot)
	switch {
	case known && !e.Deleted && cs.Owners.Presence(e.Version.Member).Gone:
	case !known || e.Version.Member != m.member:
		return FateUndo
	}
	return FateSpread
}

// merging is called just before the store merges e. It compares e with the key's present entry to learn
// whether packets change the elements of this map, and whether e leaves dependents without a parent.
func (cs *Conns) merging(e *crdt.Entry, now int64) {
	m := cs.m
	needsActivity := m.options.Expire > 0 || m.options.adoptsTimers() || m.options.Beside
	if needsActivity && m.options.Kept == 0 && len(e.Value) > 0 {
		if slot, known := m.Store.Find(e.Key); known {
			if cur, _ := m.Store.At(slot); len(e.Value) == len(cur.Value) && e.Compare(cur) > 0 {
				cs.Activity.note(slot, cur, *e, now)
			}
		}
	}
	if m.options.Deadlines {
		cs.Deadlines.merging(*e, now)
	}
}

// merged forgets what was known of the key's earlier entry, once the store has merged a newer value
// or tombstone.
func (cs *Conns) merged(slot crdt.Slot, deleted bool) {
	m := cs.m
	if deleted {
		delete(cs.Activity.changes, slot) // The key's next element is another connection.
		cs.ImpliedExpiry.ended(slot)
		cs.Undone.ended(slot)
	} else {
		cs.DeletedDependents.drop(slot)
	}
	if m.options.Pair {
		// The time at which the agent last reverted a delete applied only to the replaced version.
		m.keys.reset(undoneAt, slot)
	}
}

// changed notes that the new entry in a slot is about to be saved and sent. This method is needed
// even in a map without options.
func (cs *Conns) changed(slot crdt.Slot) {
	cs.Preexisting.changed(slot)
	cs.Deadlines.changed(slot)
}

// The methods below handle changes by programs of this host. See record.go, settle.go and stamp.go.

// needsRefresh reports whether a program's write that leaves the value as it was must still give
// the entry cur a new version, so that other hosts learn that the element is in use. The write
// happened at the boot time at, which is the wall time wall.
func (cs *Conns) needsRefresh(slot crdt.Slot, cur *crdt.Entry, at, wall int64) bool {
	return cs.m.options.Refresh > 0 && !cs.m.uses.applies() && cs.isDue(slot, *cur, at, wall)
}

// programWrote notes that a program gave the content c to a key that the store already has, at the
// given boot time. In a NAT, for example, that can mean that the port now belongs to a new
// connection. The store has not merged the change yet.
func (cs *Conns) programWrote(slot crdt.Slot, c Content, at int64) {
	m := cs.m
	if m.Standby.Outgoing() {
		m.Standby.noteWrite(slot, c, &m.Values, at)
	}
	if m.options.Deadlines {
		cs.Deadlines.noteWrite(slot, c, at)
	}
}

// ofBackdatedDelete returns the version of the tombstone for a program's delete of a connection,
// given the timestamp of the deleted entry. It returns false if the tombstone simply gets the
// present time, as in a map without options.
//
// Another host may have used the connection without this member's knowledge, during a partition or
// a restart. So the tombstone is only just newer than the entry, and each later use wins over it.
func (s *Stamps) ofBackdatedDelete(after crdt.Timestamp) (crdt.Version, bool) {
	switch ended := (crdt.Version{Time: after}); {
	case s.options.Deletes == FateOwn && ended.Time.IsPreexisting():
		return s.afterPreexisting(ended), true
	case s.options.connects() && !ended.Time.IsPreexisting():
		return crdt.Version{Time: after.Next(), Member: s.member}, true
	}
	return crdt.Version{}, false
}

// deleteCameLater reports whether a program deleted a connection after a change that the agent
// observed at the given boot time. That change must lose to the delete. Versions cannot decide
// this, because the tombstone of a connection is dated just after the deleted entry, not at the
// time of the delete.
func (cs *Conns) deleteCameLater(slot crdt.Slot, captured int64) bool {
	m := cs.m
	if !m.options.connects() {
		return false
	}
	r := m.keys.recent(slot)
	return r.deleted && captured < r.captured
}

// timeOfChange corrects the two times from which the version of a program's change is built, and
// returns them: the wall time of the change (made), and the timestamp that the version must exceed
// (after). The argument kernel is what the lookup of the key has read, and captured is the boot
// time at which the agent first saw the change. ownInPlace is set if a program modified the value
// of an element that this member owns, without inserting it anew.
func (cs *Conns) timeOfChange(kernel *Content, made int64, after crdt.Timestamp, ownInPlace bool, captured, now int64, wall func(int64) int64) (int64, crdt.Timestamp) {
	m := cs.m
	whileAgentWasDown := ownInPlace && captured <= cs.Preexisting.watched
	if m.Standby.Outgoing() && whileAgentWasDown && m.options.Expire == 0 {
		// This host is handing its traffic over, and the program made the change while the agent
		// was down, before the traffic moved. So any write of the host that takes over is later,
		// and must win. The change is therefore dated just after the entry: two logical steps, so
		// that it does not tie with a tombstone. This is not done with Options.Expire, under which
		// such an old version would expire the entry.
		made = 0
		after = after.Next()
	}
	if m.options.Refresh > 0 && kernel.Present {
		// The lookup may be much later than the change, and its value then has the time of a later
		// packet. The version gets that packet's time, so that the next scan does not take the
		// packet for a new use.
		if packet := m.Values.latest(kernel.Value); packet <= wall(now) {
			made = max(made, packet)
		}
	}
	return made, after
}

// deleting returns the version of the tombstone for a program's delete of key. That is v, unless
// the entry's owner is absent: the tombstone then gets the version that the owner would have given
// it (a delete by proxy).
func (cs *Conns) deleting(key []byte, v crdt.Version) crdt.Version {
	return cs.ImpliedExpiry.deleting(key, v)
}

// overwriting notes that a lookup has read a new value for a key that the store already has. Unseen
// between two scans, a timer with the agent's callback may have deleted the old element, and the same
// client may have opened a new connection. The dependents of the old element must then be cleaned up.
func (cs *Conns) overwriting(slot crdt.Slot) { cs.ImpliedExpiry.timingOut(slot) }

// stamped notes that a program's write of the content c, made at the given boot time, has got a
// version and is now the entry in slot. This method is needed even in a map without options.
func (cs *Conns) stamped(slot crdt.Slot, c Content, at int64) { cs.Uses.inserted(slot, c, at) }

// insertedOrDeleted schedules lookups of the dependents of an element that a program has inserted or
// deleted without the kernel reporting it. The dependents have probably changed, too. For example, if a
// new connection reuses a port, the dependent for that port keeps its key and gets a new value.
func (cs *Conns) insertedOrDeleted(slot crdt.Slot, now int64) {
	if cs.m.hasOptions { // A map needs an option to have dependents.
		cs.Preexisting.searchDependents(slot, now)
	}
}

// The methods below handle entries that other members have sent. See receive.go.

// arrival is what Conns has decided about an incoming entry before the store merges it. The zero
// value asks for nothing special.
type arrival struct {
	// held is the fingerprint that the element has as long as no program uses it. If held is not 0, the
	// agent looks the element up before the delete, and keeps the element if a program has used it.
	held fingerprint
	how  endCause // why a tombstone ends the present entry
	// mustWrite forces a write even if the kernel map has the value already. The element has moved
	// to another owner, and a write stops its bpf_timer on this host.
	mustWrite bool
	// savesOlder makes the state on disk include the value that stays in the kernel map until the
	// delayed delete.
	savesOlder bool
	byProgram  bool // the tombstone is known to stem from a program's delete of a connection
}

// needsLookup reports whether the entry is a tombstone whose element may be deleted only after a
// lookup has shown it unused.
func (a arrival) needsLookup() bool { return a.held != 0 }

// isBackdated reports whether the entry is a tombstone whose version does not say when it was made.
func (a arrival) isBackdated() bool { return a.how == endExpired || a.how == endByProxy }

// rejects reports whether the incoming entry e must not be merged over cur, the entry in slot, at
// least not yet. It may give cur a newer version instead, so that cur wins on all members. The
// other arguments are those of Map.Receive.
//
// Even in a map without options, rejects protects elements from before the agents ran, and refuses
// deletes that other members made in this member's name while they took this member for absent.
func (cs *Conns) rejects(slot crdt.Slot, cur, e *crdt.Entry, from string, joining bool, now int64) bool {
	m := cs.m
	// The conditions before the following calls repeat checks that the called methods make anyway.
	// They save an ordinary update the cost of copying both entries.
	if e.Version.Member == m.member {
		cs.Stale.compare(*cur, *e)
	}
	if (cur.Version.Time.IsPreexisting() || e.Version.Time.IsPreexisting()) && cs.Preexisting.contests(slot, *cur, *e, from, joining, now) {
		return true
	}
	if e.Deleted && cs.refuses(slot, *cur, *e, from, now) {
		return true
	}
	if m.options.impliesExpiry() && cs.mayDisplace(slot, cur, e) {
		cs.ImpliedExpiry.replacing(*cur, *e, &m.Values)
	}
	return false
}

// mayDisplace reports whether e may replace a connection of this host: cur, the entry in slot,
// pre-existed here, or e is an update of an element that this member owns or is taking over.
func (cs *Conns) mayDisplace(slot crdt.Slot, cur, e *crdt.Entry) bool {
	if cs.Preexisting.startedWith(slot, *cur) {
		return true
	}
	ours := cs.Owners.owns(*cur) || cs.m.Standby.incoming
	return ours && !cur.Deleted && !e.Deleted
}

// replacing decides what the kernel map needs if e wins over cur, the entry in slot. The store has
// not merged e yet.
func (cs *Conns) replacing(slot crdt.Slot, cur, e *crdt.Entry, now int64) (in arrival) {
	m := cs.m
	if m.options.Kept != 0 {
		cs.DeletedDependents.replacing(slot, *cur, *e, m.unbound)
	}
	in.mustWrite = m.options.movesTimers() && cs.losesTimer(*cur, *e, now)
	if e.Deleted && (m.options.ages() || cs.Owners.isAbsent(e.Version.Member)) {
		in.how, in.held = cs.classifyDelete(slot, *cur, *e, now)
		if in.how == endElsewhere {
			cs.LastLookups.replacing(slot, *cur, *e, now)
		}
		in.byProgram = cs.endedByProgram(*cur, *e, now)
		in.savesOlder = in.held != 0 && m.options.endsByOthers()
	}
	return in
}

// received notes that the store has accepted e, sent by the member from, as the key's newest entry. The
// argument known says whether the store had the key before, and same whether the earlier entry had the
// same content. Even in a map without options, received records that another host writes the map.
func (cs *Conns) received(slot crdt.Slot, e *crdt.Entry, from string, known, same bool, now int64) {
	m := cs.m
	if !known {
		cs.Overrides.adding(*e)
	}
	if !e.Version.Time.IsPreexisting() && e.Version.Member != m.member {
		m.Standby.hadActive = true
		cs.Preexisting.othersWrite = true
		if !same {
			// The earlier value may have been due for deletion as a dependent without a parent. A
			// new value cancels that.
			m.keys.reset(strandedAt, slot)
		}
	}
	if !e.Deleted && e.Version.Member == m.member {
		if !known {
			cs.Stale.noteMissing(slot, *e, now)
		}
		// If the entry dates from after this host's boot, and the first scan did not find its
		// element, a program has probably deleted the element. The extra second allows for the
		// versions of pre-existing elements, whose time is rounded down.
		deletedHere := !known && cs.Preexisting.imported && e.Version.Time.MadeAt() > cs.booted-int64(time.Second)
		cs.ImpliedExpiry.received(slot, deletedHere, m.Standby.IsRelease(*e, from), now)
	}
}

// receivedPlain is received for an entry of another member, in a map that has never had an option.
func (cs *Conns) receivedPlain(e *crdt.Entry, known bool) {
	if !known && cs.Preexisting.imported {
		cs.Overrides.adding(*e)
	}
	if !e.Version.Time.IsPreexisting() {
		cs.m.Standby.hadActive = true
		cs.Preexisting.othersWrite = true
	}
}

// mayContest reports whether this host may defend cur, the entry in slot, against an ordinary write
// of another member. It may if its kernel map had the element before the agent ran. This method is
// needed even in a map without options.
func (cs *Conns) mayContest(slot crdt.Slot, cur *crdt.Entry) bool {
	return cur.Version.Time.IsPreexisting() && cs.Preexisting.defends(slot, *cur)
}

// isExpiry reports whether a tombstone that the store has accepted counts as an expiry in the
// statistics, and not as a program's delete. The argument from is the sender, or empty if this
// member made the tombstone.
func (cs *Conns) isExpiry(how endCause, from string) bool {
	return how == endExpired || (from == "" && cs.m.options.impliesExpiry())
}

// ownerChanged notes that the entry e makes another member the owner of an element that this member
// owned. The value is unchanged, so the element is still the same connection. If e was delayed, as
// by a partition, this host may have seen packets after e was made. This member may then claim the
// element again.
func (cs *Conns) ownerChanged(slot crdt.Slot, e *crdt.Entry, now int64) {
	if !cs.Preexisting.isCopy(slot) {
		cs.takeBack(slot, *e, now)
	}
}

// postponeDelete delays the delete for an accepted tombstone until a lookup has shown that no
// program uses the element. The argument older is the content of the deleted entry, and waiting
// says that this content never reached the kernel map.
func (cs *Conns) postponeDelete(slot crdt.Slot, key []byte, in arrival, waiting bool, older *Content, now int64) {
	u := cs.deleteUnused(slot, key, in.held, in.how, now)
	u.endedByProgram = u.endedByProgram || in.byProgram
	if in.savesOlder && u.older == nil && !waiting {
		// The element's content is saved to disk with the tombstone. After a restart, the agent
		// would otherwise take the element for a new one, and never delete it.
		u.older = older
	}
}

// isLapsed reports whether the entry in a slot is left out of the kernel map on purpose: its
// connection's deadline has passed, or a new connection has taken one of its dependents.
func (cs *Conns) isLapsed(slot crdt.Slot) bool { return cs.m.keys.is(slot, flagLapsed) }

// defersLapsed reports whether the write of e is put off until the Restorer has checked the
// connection's deadline. It is called when e replaces an entry that was left out of the kernel map
// because its connection was over, and may still be. The argument same says whether both entries
// have the same content.
func (cs *Conns) defersLapsed(slot crdt.Slot, e *crdt.Entry, same bool, now int64) bool {
	return (same || cs.Deadlines.of(*e) != 0) && cs.Deadlines.defers(slot, false, now)
}

// The methods below handle lookups of single keys in the kernel map. See unsettled.go and settle.go.

// delaysDelete reports whether the key's entry is a tombstone whose element stays in the kernel map
// until a lookup has shown whether a program still uses it.
func (u *unsettledKey) delaysDelete() bool { return u.held != 0 }

// onlyAwaitsDelete reports whether the element's delete is delayed for a lookup, and no use of the
// element has shown so far.
func (u *unsettledKey) onlyAwaitsDelete() bool { return u.held != 0 && u.held != spared }

// delaysLookup reports whether the lookup that precedes a dependent's delete must wait. It waits
// until the agent knows all uses of parents up to the time of the delete, because a parent in use
// keeps the dependent alive.
func (cs *Conns) delaysLookup(u *unsettledKey) bool {
	return u.onlyAwaitsDelete() && cs.Uses.parentsKnownUntil() <= u.endedAt
}

// isChange reports whether the element that a lookup has found must be published as a local change,
// whatever its value. That is so in two cases. In the first, a program uses an element whose entry is
// deleted. In the second, the agent has kept the entry out of the kernel map as stale, so the element
// must be a new connection with the same key. The argument live is false if the entry is a tombstone.
func (cs *Conns) isChange(slot crdt.Slot, known bool, u *unsettledKey, live bool) bool {
	revived := u.held != 0 && !live && cs.Uses.revives(slot, u, *u.lookup, u.lookupAt)
	return revived || (known && cs.m.keys.is(slot, flagWithheld))
}

// hasIdleTimeout reports whether the configuration declares the elements as connections, by
// Options.IdleTimeout.
func (cs *Conns) hasIdleTimeout() bool { return cs.m.options.IdleTimeout > 0 }

// confirmedAbsent notes that a lookup has found no element for a known key, and that the key needs no
// write. If the agent has deleted a dependent that a new connection needs, the dependent is restored.
func (cs *Conns) confirmedAbsent(slot crdt.Slot, now int64) { cs.restoreDependent(slot, now) }

// undoingDelete notes that the agent is about to restore an element that a program has deleted,
// because the map's policy does not let this host delete it.
func (cs *Conns) undoingDelete(slot crdt.Slot, now int64) {
	m := cs.m
	cs.Undone.note(slot, now)
	cs.Preexisting.deleted(slot)
	cs.Preexisting.searchDependents(slot, now)
	if m.Standby.incoming {
		m.keys.advance(undoneAt, slot, now)
		cs.ImpliedExpiry.releaseIfDependent(slot, now)
	}
}

// defersRestore reports whether the write of a missing element is put off until the Restorer has
// checked its connection's deadline. That happens only if the entry has a deadline, or may have a
// parent with one. The argument undoes says that the write would revert a program's delete.
func (cs *Conns) defersRestore(slot crdt.Slot, undoes bool, now int64) bool {
	return cs.Deadlines.defers(slot, undoes, now)
}

// needsTombstone reports whether the tombstone in a slot must stay in the store, because its
// element may still be restored.
func (cs *Conns) needsTombstone(slot crdt.Slot) bool { return cs.DeletedDependents.has(slot) }

// The methods below handle the agent's writes to the kernel map. See backlog.go and ready.go.

// mayBeTaken reports whether the key of a queued insert must be looked up first, because a new
// connection may have taken the key without the agent having seen that yet. This applies to connections
// that may have ended: those that this host wrote earlier, and those from before the agents ran.
func (cs *Conns) mayBeTaken(slot crdt.Slot) bool {
	m := cs.m
	if m.options.IdleTimeout == 0 || m.Standby.now {
		return false
	}
	queuedInsert := m.keys.is(slot, flagWrite) && m.Backlog.inserts(slot)
	if !queuedInsert {
		return false
	}
	v := m.Store.VersionAt(slot)
	return v.Member == m.member || v.Time.IsPreexisting()
}

// deletesFirst reports whether deletes precede updates in a batch of writes. They do in a map of
// connections, where a delete frees a port that an update may give to another connection.
func (cs *Conns) deletesFirst() bool { return cs.m.options.connects() }

// withholds reports whether a queued entry must stay out of the kernel map because its connection
// may have ended long ago, see Stale. If so, it flags the entry as withheld.
func (cs *Conns) withholds(slot crdt.Slot) bool { return cs.Stale.withhold(slot) }

// dueLookups returns at most limit keys that must be looked up now, to check that their elements
// are unused before they are deleted.
func (cs *Conns) dueLookups(limit int) []string { return cs.LastLookups.take(limit) }

// writing sets Op.IfAbsent on the writes in Ready.Write that restore an element after a check of
// deadlines (Deadlines.admit), so that they cannot overwrite a new connection with the same key.
func (cs *Conns) writing() { cs.Deadlines.protect() }

// adopt notes that the element's bpf_timer runs the agent's callback from now on, not the
// program's. That happens when the agent writes the element, or this host takes over the
// connection. In a map without timers, adopt does nothing.
func (cs *Conns) adopt(slot crdt.Slot) { cs.ImpliedExpiry.adopt(slot) }

// deleted notes that the agent has deleted an element from the kernel map at the given boot time.
func (cs *Conns) deleted(slot crdt.Slot, key []byte, at int64) {
	cs.DeletedDependents.deleted(slot, key, at)
}

// written notes what an element holds after the agent's write, so that the next scan does not take
// the write for a use.
func (cs *Conns) written(slot crdt.Slot, kernel Content) { cs.Uses.wrote(slot, cs.m.Store, kernel) }

// backdatesDeletes reports whether a tombstone has the time of the connection's last use instead of
// the time of the delete.
func (cs *Conns) backdatesDeletes() bool { return cs.m.options.connects() }

// evicted notes that the kernel has evicted an element. This method is needed even in an LRU map
// without options.
func (cs *Conns) evicted(slot crdt.Slot) { cs.Deadlines.evicted(slot) }

// The methods below handle scans of the kernel map. See scan.go.

// importing notes that the first scan has read more elements at the given boot time. This method is
// needed even in a map without options.
func (cs *Conns) importing(at int64) { cs.Preexisting.watched = at }

// importElement creates the entry for an element that was in the kernel map before the agent ran,
// and whose age is therefore unknown. This method is needed even in a map without options.
func (cs *Conns) importElement(key []byte, kernel Content) { cs.Preexisting.importElement(key, kernel) }

// overridesTombstone handles an element that the first scan finds after the kernel map was replaced
// by a new one. If the key has a tombstone in this member's name, the tombstone may be about the
// old map, and the element a new connection. overridesTombstone then publishes the element with a
// newer version, and returns true.
func (cs *Conns) overridesTombstone(slot crdt.Slot, key []byte, kernel Content, now int64) bool {
	m := cs.m
	e, _ := m.Store.At(slot)
	if !m.restored.replaced() || !cs.Owners.outlivesTombstone(e) {
		return false
	}
	m.renew(slot, crdt.Entry{Key: key, Value: kernel.Value}, m.Stamps.version(0, e.Version.Time), now)
	m.keys.synced(slot)
	return true
}

// restoring notes that the agent is about to write the entry in slot to the kernel map. The
// argument kernel is what the first scan has read under the key, and is absent if there is no
// element. If the kernel map has replaced an earlier one, such writes are counted for a log
// message. This method is needed even in a map without options.
func (cs *Conns) restoring(slot crdt.Slot, kernel Content) {
	if cs.m.restored.replaced() {
		e, _ := cs.m.Store.At(slot)
		cs.Overrides.restoring(e, kernel)
	}
}

// latestUse returns the boot time at which a program of this host last wrote or used an element, or 0.
// This method is needed even in a map without options.
func (cs *Conns) latestUse() int64 { return cs.Uses.Latest() }

// scanned notes that a scan has read the whole kernel map. This method is needed even in a map
// without options.
func (cs *Conns) scanned() { cs.Deadlines.scans++ }

// The methods below handle the agent's restarts and reloads. See past.go and restart.go.

// restored notes that the entry e was loaded from the state that the agent saved before its
// restart, for the same kernel map. The argument ours says that a program of this host wrote e. If e is another host's
// pre-existing element, outlived (Standing.Outlived) says that the key pre-existed on this host,
// too. This method is needed even in a map without options.
func (cs *Conns) restored(slot crdt.Slot, e *crdt.Entry, ours, outlived bool) {
	m := cs.m
	if !e.Deleted && ours {
		cs.Stale.resumed = true
	}
	m.keys.setAlsoPreexisting(slot, !e.Deleted && outlived && e.Version.Time.IsPreexisting())
}

// postponesRestoredDelete handles an element that the first scan has read, and for whose key the
// saved state has a tombstone. It delays the delete until a lookup has shown the element unused,
// and reports whether it did. A connection in use may depend on the element, or a packet may have
// started the element's timer.
func (cs *Conns) postponesRestoredDelete(slot crdt.Slot, kernel Content, now int64) bool {
	m := cs.m
	e, _ := m.Store.At(slot)
	if !e.Deleted || e.IsDrop() || !m.options.endsByOthers() {
		return false
	}
	older := kernel.Clone()
	cs.deleteUnused(slot, e.Key, m.Values.heldFingerprint(kernel), endUnclear, now).older = &older
	return true
}

// importEnding notes that the first scan has read the whole kernel map. If traffic is being handed
// over from or to this host, it marks which entries of the saved state have a parent.
func (cs *Conns) importEnding() {
	if m := cs.m; m.restored != nil && (m.Standby.incoming || m.Standby.Outgoing()) {
		cs.ImpliedExpiry.recallDependents(cs.links)
	}
}

// imported notes that the first scan is over. If the configuration of the map's fields has changed
// since the state was saved, imported puts saved tombstones back into the store, except for keys
// that the scan has found. This method is needed even in a map without options.
func (cs *Conns) imported() { cs.Preexisting.endRecall() }

// The methods below handle maps such as blocklists, and edits by an operator or a script. See
// list.go and operator.go.

// hasImported reports whether the first scan has found elements from before the agent ran. This
// method is needed even in a map without options.
func (cs *Conns) hasImported() bool { return cs.Preexisting.imported }

// startsTimers reports whether the agent starts the timers of elements.
func (cs *Conns) startsTimers() bool { return cs.m.options.adoptsTimers() }

// edited forgets the history of a key that an operator has written, so that no rule about its
// earlier element withholds or undoes the write.
func (cs *Conns) edited(slot crdt.Slot) {
	m := cs.m
	cs.DeletedDependents.drop(slot)
	m.keys.reset(hadAt, slot)
	m.keys.reset(strandedAt, slot)
	m.keys.reset(stoppedCopyAt, slot)
	m.keys.unset(slot, flagWithheld)
}

// editQueued notes that a value which an operator has set is about to be written to the kernel map.
// The edit makes this host the element's owner, and the element's bpf_timer must run on its owner,
// so editQueued asks the caller to start it.
func (cs *Conns) editQueued(slot crdt.Slot) {
	if cs.m.options.movesTimers() {
		cs.m.out.used(slot, true)
	}
}
