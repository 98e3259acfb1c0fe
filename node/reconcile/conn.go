package reconcile

import (
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

// This file is the seam between the merge and the lifetime of connections. The merge uses Conns only through the methods here,
// which are grouped by event. The rules are in the other files conn_*.go.
//
// A method whose comment says "It acts in all maps" also has an effect or a result that matters in a map without options.
// The others do nothing in a map that has never had an option about lifetime or deletes, and whose host takes no part in a
// handover. Some state outlasts a reload that removes its option.

// Conns decides who owns an element, and how long the element lives. Most of its parts matter only if the elements are
// connections. Pre-existing elements and Options.Expire also occur in other maps.
type Conns struct {
	Uses              Uses              // which elements the programs of this host use
	Activity          Activity          // whether packets change the elements at all, on any host
	Owners            Owners            // which owners are absent, and which deletes were made by proxy
	ImpliedExpiry     ImpliedExpiry     // which entries are deleted because no program will delete them
	Deadlines         Deadlines         // which connections are not restored because their deadline has passed
	LastLookups       LastLookups       // which elements wait for a last lookup before the agent deletes them
	DeletedDependents DeletedDependents // the values of deleted dependents, which a new connection may still need
	Undone            Undone            // whether the agent keeps undoing the same deletes
	Preexisting       Preexisting       // which host wins for an element from before the agents ran
	Stale             Stale             // which entries stay out of the kernel map because their connections may have ended

	m      *Map
	links  Links // nil: no entry has dependents
	booted int64 // the wall time of the host's boot, as of the latest Age; 0: unknown
}

// attach connects the parts to each other and to m.
func (cs *Conns) attach(m *Map) {
	o, store, keys, values := &m.options, m.Store, &m.keys, &m.Values
	cs.m, cs.Preexisting, cs.Stale, cs.Deadlines = m, Preexisting{m: m}, Stale{m: m}, Deadlines{m: m}
	cs.Activity = Activity{options: o, values: values}
	cs.Uses = Uses{options: o, values: values, keys: keys, activity: &cs.Activity}
	cs.Owners = Owners{options: o, store: store, keys: keys, values: values, standby: &m.Standby, uses: &cs.Uses, preexisting: &cs.Preexisting, member: m.member}
	cs.ImpliedExpiry = ImpliedExpiry{options: o, store: store, keys: keys, owners: &cs.Owners, uses: &cs.Uses, preexisting: &cs.Preexisting, stamps: &m.Stamps, out: &m.out, array: m.array}
	cs.LastLookups = LastLookups{options: o, store: store, keys: keys, values: values, capacity: &m.Capacity, unsettled: &m.Unsettled, backlog: &m.Backlog, uses: &cs.Uses, links: &cs.links}
	cs.DeletedDependents = DeletedDependents{options: o, store: store, keys: keys, unsettled: &m.Unsettled, standby: &m.Standby}
	cs.Undone = Undone{options: o, owners: &cs.Owners}
}

// Every merge, in map.go and options.go.

// optionsChanging forgets what was learned under the present options and does not hold under the next ones, o.
func (cs *Conns) optionsChanging(o *Options) {
	m := cs.m
	if m.options.Kept == 0 && !m.options.Beside {
		cs.Uses.firstWatermark = 0
	}
	if o.Refresh == 0 && m.options.Refresh > 0 || !o.sameTimers(&m.options) {
		cs.Activity.last = 0 // The earlier activity showed only under the old options.
	}
	if m.options.Deadlines && !o.Deadlines {
		cs.Deadlines.clear()
	}
}

// ownersPolicy resolves FateOwn for a local change: the change counts if this member owns the entry, or if the owner is gone.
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

// merging compares e with the entry that it may replace, for activity and for orphans. The store has not merged e yet.
func (cs *Conns) merging(e *crdt.Entry, now int64) {
	m := cs.m
	if (m.options.Expire > 0 || m.options.adoptsTimers() || m.options.Beside) && m.options.Kept == 0 && len(e.Value) > 0 {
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

// merged forgets what was known of the key's earlier entry, once the store has merged a newer value or tombstone.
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
		m.keys.reset(undoneAt, slot) // The undone delete was of an earlier version.
	}
}

// changed notes that the new entry in a slot is about to be saved and sent. It acts in all maps.
func (cs *Conns) changed(slot crdt.Slot) {
	cs.Preexisting.changed(slot)
	cs.Deadlines.changed(slot)
}

// Changes by programs of this host, in record.go, settle.go and stamp.go.

// needsRefresh reports whether a write that changes nothing still gives cur a new version. at (boot time) and wall are its time.
func (cs *Conns) needsRefresh(slot crdt.Slot, cur *crdt.Entry, at, wall int64) bool {
	return cs.m.options.Refresh > 0 && cs.isDue(slot, *cur, at, wall)
}

// programWrote notes that a program gave a known key the content c at the given boot time, which may mean that a port was reused.
// The change is not merged yet.
func (cs *Conns) programWrote(slot crdt.Slot, c Content, at int64) {
	m := cs.m
	if m.Standby.Outgoing() {
		m.Standby.noteWrite(slot, c, &m.Values, at)
	}
	if m.options.Deadlines {
		cs.Deadlines.noteWrite(slot, c, at)
	}
}

// ofBackdatedDelete returns the version of a program's delete of an entry with the time after. It returns false if the
// delete gets the present time, as in a plain map.
//
// Another host may have used the connection without this member's knowledge, during a partition or a restart. So the tombstone
// is only just newer than the entry, and each later use wins over it.
func (s *Stamps) ofBackdatedDelete(after crdt.Timestamp) (crdt.Version, bool) {
	switch ended := (crdt.Version{Time: after}); {
	case s.options.Deletes == FateOwn && isPreexisting(ended):
		return s.afterPreexisting(ended), true
	case s.options.connects() && !isPreexisting(ended):
		return crdt.Version{Time: after.Next(), Member: s.member}, true
	}
	return crdt.Version{}, false
}

// deleteCameLater reports whether a program deleted a connection after a change that was captured at the given boot time. The
// change must then lose, although the backdated tombstone may be older.
func (cs *Conns) deleteCameLater(slot crdt.Slot, captured int64) bool {
	m := cs.m
	if !m.options.connects() {
		return false
	}
	r := m.keys.recent(slot)
	return r.deleted && captured < r.captured
}

// timeOfChange corrects the arguments of Stamps.ofChange for a change that a lookup has read as kernel. The change was first
// seen at captured (boot time). ownInPlace means that a program changed an element of this member in place.
func (cs *Conns) timeOfChange(kernel *Content, made int64, after crdt.Timestamp, ownInPlace bool, captured, now int64, wall func(int64) int64) (int64, crdt.Timestamp) {
	m := cs.m
	if m.Standby.Outgoing() && ownInPlace && captured <= cs.Preexisting.watched && m.options.Expire == 0 {
		// The program made the change while the agent was down, and before the address moved. So any write of the incoming host
		// is later. The version is two steps after the entry's, as in Keep. With Expire, such an old version would expire the
		// entry.
		made, after = 0, after.Next()
	}
	if m.options.Refresh > 0 && kernel.Present {
		// The lookup may be much later than the change. The entry includes the packets since then, so no scan takes them for a
		// use.
		if packet := m.Values.latest(kernel.Value); packet <= wall(now) {
			made = max(made, packet)
		}
	}
	return made, after
}

// deleting returns the version of the tombstone for a program's delete: v, or that of a delete by proxy if the owner is absent.
func (cs *Conns) deleting(key []byte, v crdt.Version) crdt.Version {
	return cs.ImpliedExpiry.deleting(key, v)
}

// overwriting notes that a lookup has read a new value for a known key. Between two scans, the agent's timer may have deleted
// the element, and its client may have come back.
func (cs *Conns) overwriting(slot crdt.Slot) { cs.ImpliedExpiry.timingOut(slot) }

// stamped notes that a program's change to c, made at the given boot time, has become the entry. It acts in all maps.
func (cs *Conns) stamped(slot crdt.Slot, c Content, at int64) { cs.Uses.inserted(slot, c, at) }

// insertedOrDeleted schedules lookups of the dependents of an element that a program has inserted or deleted without a record.
// After an insert with a reused port, a dependent has an old key and a new value.
func (cs *Conns) insertedOrDeleted(slot crdt.Slot, now int64) {
	cs.Preexisting.searchDependents(slot, now)
}

// Entries of other members, in receive.go.

// arrival is what Conns has decided about an incoming entry before the store merges it. The zero value asks for nothing special.
type arrival struct {
	held       fingerprint // not 0: a last lookup must precede the delete, see classifyDelete
	how        endCause    // why a tombstone ends the present entry
	mustWrite  bool        // the entry is written even if the kernel map has its value, because the element's timer must stop
	savesOlder bool        // until the last lookup, the saved state says what the kernel map still holds
}

// needsLookup reports whether the entry is a tombstone whose delete must wait for a last lookup.
func (a arrival) needsLookup() bool { return a.held != 0 }

// isBackdated reports whether the entry is a tombstone whose version does not say when it was made.
func (a arrival) isBackdated() bool { return a.how == endExpired || a.how == endByProxy }

// rejects reports whether e must not be merged over cur, the entry in slot, at least not yet. It may publish cur again instead.
// The other arguments are those of Map.Receive. It acts in all maps, where it defends pre-existing elements, and refuses
// deletes by proxy.
func (cs *Conns) rejects(slot crdt.Slot, cur, e *crdt.Entry, from string, joining bool, now int64) bool {
	m := cs.m
	// Each call's guard repeats a condition of the callee, so that a plain update copies no entry.
	if e.Version.Member == m.member {
		cs.Stale.compare(*cur, *e)
	}
	if (isPreexisting(cur.Version) || isPreexisting(e.Version)) && cs.Preexisting.contests(slot, *cur, *e, from, joining, now) {
		return true
	}
	if e.Deleted && cs.refuses(slot, *cur, *e, from, now) {
		return true
	}
	if m.options.impliesExpiry() && (cs.Preexisting.startedWith(slot, *cur) || (cs.Owners.owns(*cur) || m.Standby.incoming) && !cur.Deleted && !e.Deleted) {
		cs.ImpliedExpiry.replacing(*cur, *e, &m.Values)
	}
	return false
}

// replacing decides what the kernel map needs if e wins over cur, the entry in slot. The store has not merged e yet.
func (cs *Conns) replacing(slot crdt.Slot, cur, e *crdt.Entry, now int64) (in arrival) {
	m := cs.m
	if m.options.Kept != 0 {
		cs.DeletedDependents.replacing(slot, *cur, *e, m.unbound)
	}
	in.mustWrite = m.options.movesTimers() && cs.losesTimer(*cur, *e, now)
	if e.Deleted && (m.options.ages() || cs.Owners.isAbsent(e.Version.Member)) {
		if in.how, in.held = cs.classifyDelete(slot, *cur, *e, now); in.how == endElsewhere {
			cs.LastLookups.replacing(slot, *cur, *e, now)
		}
		in.savesOlder = in.held != 0 && m.options.endsByOthers()
	}
	return in
}

// received notes that e, which the member from sent, has won. known means that the store had the key before, and same that the
// earlier entry had the same content. It acts in all maps, where it records that another host writes the map.
func (cs *Conns) received(slot crdt.Slot, e *crdt.Entry, from string, known, same bool, now int64) {
	m := cs.m
	if !known {
		cs.Preexisting.adding(*e)
	}
	if !isPreexisting(e.Version) && e.Version.Member != m.member {
		if m.Standby.hadActive, cs.Preexisting.othersWrite = true, true; !same {
			m.keys.reset(strandedAt, slot) // A new value is no longer stranded, as after a write on this host.
		}
	}
	if !e.Deleted && e.Version.Member == m.member {
		if !known {
			cs.Stale.noteMissing(slot, *e, now)
		}
		cs.ImpliedExpiry.received(slot, !known && cs.Preexisting.imported && madeAt(e.Version) > cs.booted-int64(time.Second), m.Standby.IsRelease(*e, from), now) // The time of a pre-existing version is rounded down.
	}
}

// isExpiry reports whether an entry that has won counts in Counters.Expired. from is empty if this member made the entry.
func (cs *Conns) isExpiry(how endCause, from string) bool {
	return how == endExpired || from == "" && cs.m.options.impliesExpiry()
}

// ownerChanged notes that e has given an element of this member to another one, with the same value. Another value would be
// another connection. This member may take the element back.
func (cs *Conns) ownerChanged(slot crdt.Slot, e *crdt.Entry, now int64) {
	if !cs.Preexisting.isCopy(slot) {
		cs.takeBack(slot, *e, now)
	}
}

// postponeDelete schedules the last lookup for a tombstone that has won. older is the content of the entry that it replaced,
// and waiting means that the kernel map lacked that entry.
func (cs *Conns) postponeDelete(slot crdt.Slot, key []byte, in arrival, waiting bool, older *Content, now int64) {
	if u := cs.deleteUnused(slot, key, in.held, in.how, now); in.savesOlder && u.older == nil && !waiting {
		u.older = older // Otherwise the next run would take the element for a new one, which nothing deletes.
	}
}

// isLapsed reports whether the entry in a slot is left out of the kernel map on purpose, see Deadlines.lapse.
func (cs *Conns) isLapsed(slot crdt.Slot) bool { return cs.m.keys.is(slot, flagLapsed) }

// defersLapsed reports whether the write of e, which replaces a lapsed entry, is left to the Restorer. The connection may still
// be expired. same means that both entries have the same content.
func (cs *Conns) defersLapsed(slot crdt.Slot, e *crdt.Entry, same bool, now int64) bool {
	return (same || cs.Deadlines.of(*e) != 0) && cs.Deadlines.defers(slot, false, now)
}

// Lookups, in unsettled.go and settle.go.

// delaysDelete reports whether the key's entry is a tombstone, and its element stays in the kernel map until a last lookup.
func (u *unsettledKey) delaysDelete() bool { return u.held != 0 }

// onlyAwaitsDelete is delaysDelete for an element that has not turned out to be in use.
func (u *unsettledKey) onlyAwaitsDelete() bool { return u.held != 0 && u.held != spared }

// delaysLookup reports whether a last lookup must wait, because a parent may have been used before the entry was deleted.
func (cs *Conns) delaysLookup(u *unsettledKey) bool {
	return u.onlyAwaitsDelete() && cs.Uses.parentsKnownUntil() <= u.endedAt
}

// isChange reports whether the element that a lookup has found is a local change, whatever its value. Either a program uses
// an element whose entry is deleted, or a new connection has the key of a withheld entry. live means that the entry has a value.
func (cs *Conns) isChange(slot crdt.Slot, known bool, u *unsettledKey, live bool) bool {
	return u.held != 0 && !live && cs.Uses.revives(slot, u.held, *u.lookup, u.lookupAt) || known && cs.m.keys.is(slot, flagWithheld)
}

// hasIdleTimeout reports whether the configuration declares the elements as connections, by Options.IdleTimeout.
func (cs *Conns) hasIdleTimeout() bool { return cs.m.options.IdleTimeout > 0 }

// confirmedAbsent notes that a lookup has found no element for a known key, and that the key needs no write. If the agent has
// deleted a dependent that a new connection needs, the dependent is restored.
func (cs *Conns) confirmedAbsent(slot crdt.Slot, now int64) { cs.restoreDependent(slot, now) }

// undoingDelete notes that a program's delete does not count, and that the entry is about to be written again.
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

// defersRestore reports whether the write of a missing element is left to the Restorer, because its deadline may have passed.
// undoes means that a program has deleted the element.
func (cs *Conns) defersRestore(slot crdt.Slot, undoes bool, now int64) bool {
	return cs.Deadlines.defers(slot, undoes, now)
}

// needsTombstone reports whether the tombstone in a slot must stay in the store, because its element may still be restored.
func (cs *Conns) needsTombstone(slot crdt.Slot) bool { return cs.DeletedDependents.has(slot) }

// Writes, in backlog.go and ready.go.

// mayBeTaken reports whether a queued write inserts a connection that may have ended: an earlier one of this host, or a
// pre-existing one. A new connection may have its key, although no record or scan has shown that yet. So a lookup comes first.
func (cs *Conns) mayBeTaken(slot crdt.Slot) bool {
	m := cs.m
	if m.options.IdleTimeout == 0 || m.Standby.now || !m.keys.is(slot, flagWrite) || !m.Backlog.inserts(slot) {
		return false
	}
	v := m.Store.VersionAt(slot)
	return v.Member == m.member || isPreexisting(v)
}

// deletesFirst reports whether deletes precede updates in a batch of writes, because they release ports.
func (cs *Conns) deletesFirst() bool { return cs.m.options.connects() }

// withholds reports whether a queued entry stays out of the kernel map as a stale connection, and marks the entry if so.
func (cs *Conns) withholds(slot crdt.Slot) bool { return cs.Stale.withhold(slot) }

// dueLookups returns at most limit keys whose last lookup is due.
func (cs *Conns) dueLookups(limit int) []string { return cs.LastLookups.take(limit) }

// writing sets Op.IfAbsent in those writes of the next Ready that must not replace a new connection.
func (cs *Conns) writing() { cs.Deadlines.protect() }

// adopt notes that an element gets the agent's timer, if the map has timers: the agent has written it, or takes it over.
func (cs *Conns) adopt(slot crdt.Slot) { cs.ImpliedExpiry.adopt(slot) }

// deleted notes that the agent has deleted an element from the kernel map at the given boot time.
func (cs *Conns) deleted(slot crdt.Slot, key []byte, at int64) {
	cs.DeletedDependents.deleted(slot, key, at)
}

// written notes what an element holds after the agent's write, so that the next scan does not take the write for a use.
func (cs *Conns) written(slot crdt.Slot, kernel Content) { cs.Uses.wrote(slot, cs.m.Store, kernel) }

// backdatesDeletes reports whether a tombstone has the time of the connection's last use instead of the time of the delete.
func (cs *Conns) backdatesDeletes() bool { return cs.m.options.connects() }

// evicted notes that the kernel has evicted an element. It acts in all LRU maps.
func (cs *Conns) evicted(slot crdt.Slot) { cs.Deadlines.evicted(slot) }

// Scans, in scan.go.

// importing notes that the first scan has read more elements at the given boot time. It acts in all maps.
func (cs *Conns) importing(at int64) { cs.Preexisting.watched = at }

// importElement makes an entry of a pre-existing element, whose age is unknown. It acts in all maps.
func (cs *Conns) importElement(key []byte, kernel Content) { cs.Preexisting.importElement(key, kernel) }

// overridesTombstone publishes an element that the first scan of a replaced kernel map has read, if the element may be a new
// connection under this member's old tombstone. It reports whether it did.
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

// restoring counts, for the log, that the entry in a slot is written over what the first scan has read. It acts in all maps.
func (cs *Conns) restoring(slot crdt.Slot, kernel Content) { cs.Preexisting.restoring(slot, kernel) }

// latestUse returns the boot time at which a program of this host last wrote or used an element, or 0. It acts in all maps.
func (cs *Conns) latestUse() int64 { return cs.Uses.Latest() }

// scanned notes that a scan has read the whole kernel map. It acts in all maps.
func (cs *Conns) scanned() { cs.Deadlines.scans++ }

// Restarts and reloads, in restart.go and restart_reload.go.

// restored notes e, an entry of the earlier run. ours means that a program of this host wrote it, and outlived is
// Standing.Outlived. It acts in all maps.
func (cs *Conns) restored(slot crdt.Slot, e *crdt.Entry, ours, outlived bool) {
	m := cs.m
	cs.Stale.resumed = cs.Stale.resumed || m.restored.same && ours && !e.Deleted
	m.keys.setAlsoPreexisting(slot, m.restored.same && outlived && !e.Deleted && isPreexisting(e.Version))
}

// postponesRestoredDelete schedules a last lookup if the first scan has read an element under a saved tombstone, and reports
// whether it did. A connection in use may depend on the element, or the element's timer may run.
func (cs *Conns) postponesRestoredDelete(slot crdt.Slot, kernel Content, now int64) bool {
	m := cs.m
	e, _ := m.Store.At(slot)
	if !e.Deleted || Dropped(e) || !m.options.endsByOthers() {
		return false
	}
	older := kernel.Clone()
	cs.deleteUnused(slot, e.Key, m.Values.heldFingerprint(kernel), endUnclear, now).older = &older
	return true
}

// importEnding notes that the first scan has read the whole kernel map. During a handover, it marks the restored dependents.
func (cs *Conns) importEnding() {
	if m := cs.m; m.restored != nil && (m.Standby.incoming || m.Standby.Outgoing()) {
		cs.ImpliedExpiry.recallDependents(cs.links)
	}
}

// imported notes that the first scan is over, and restores the tombstones from before a change of the fields. It acts in all maps.
func (cs *Conns) imported() { cs.Preexisting.endRecall() }

// rebound forgets what was known of the earlier kernel map. The Backlog is empty already. It acts in all maps.
func (cs *Conns) rebound() {
	cs.Preexisting.recalled, cs.DeletedDependents.elements, cs.Stale.resumed = nil, nil, false
	cs.Deadlines.clear()
	cs.LastLookups.clear()
	cs.Uses.firstWatermark = 0
}

// lookupsCleared forgets the pending last lookups, after Unsettled has forgotten their keys.
func (cs *Conns) lookupsCleared() { cs.LastLookups.clear() }

// Lists and their operators, in list.go and operator.go.

// hasImported reports whether the first scan has found pre-existing elements. It acts in all maps.
func (cs *Conns) hasImported() bool { return cs.Preexisting.imported }

// isPresent reports whether a member is alive, or may be. It acts in all maps.
func (cs *Conns) isPresent(member string) bool { return cs.Owners.Presence(member).AbsentSince == 0 }

// startsTimers reports whether the agent starts the timers of elements.
func (cs *Conns) startsTimers() bool { return cs.m.options.adoptsTimers() }

// edited forgets the history of a key that an operator has written, so that no rule about its earlier element withholds or
// undoes the write.
func (cs *Conns) edited(slot crdt.Slot) {
	m := cs.m
	cs.DeletedDependents.drop(slot)
	m.keys.reset(hadAt, slot)
	m.keys.reset(strandedAt, slot)
	m.keys.reset(stoppedCopyAt, slot)
	m.keys.unset(slot, flagWithheld)
}

// editQueued notes that an operator's value is about to be written. This host is the owner now, so its timer must run.
func (cs *Conns) editQueued(slot crdt.Slot) {
	if cs.m.options.movesTimers() {
		cs.m.out.used(slot, true)
	}
}
