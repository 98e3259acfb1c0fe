package reconcile

import (
	"bytes"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

// A pre-existing element was in the kernel map before the first agent ran, and has no known age. It gets a pre-existing
// version, which loses to every write and every use. Among such versions, that of the earlier agent start is greater, but that
// order decides nothing:
//
//   - A member does not merge a pre-existing entry over another value that its host holds. It opens a dispute, observes its
//     map, and compares the evidence (see weigh). If its element wins, it publishes the element with the next pre-existing
//     version, and the other member has the dispute. Only versions decide in the stores, so members of earlier releases
//     converge, too.
//   - With FateOwn, the delete of a pre-existing element makes a tombstone with a pre-existing version. A member on whose host
//     the same key pre-existed refuses that tombstone, and publishes the element again. So the element is deleted once each of
//     those hosts has deleted it.
//
// Disputes occur in every kind of map, not only among connections.
//
// HAZARD: a member of an earlier release neither disputes nor refuses. Its host loses a pre-existing element to a greater
// version.

// observation is how long a member observes a kernel map before it gives up a pre-existing element. A host that carries traffic
// shows a change in that time.
const observation = int64(3 * time.Second)

// Most pre-existing versions have the wall time 0. But a tombstone needs a wall time, or it would be collected at once, and so
// does the version that answers it. Those pre-existing versions are marked by their logical time: a multiple of
// preexistingStep, from preexistingFrom up to twice that. Timestamp.Next turns such a version into an ordinary one.
const preexistingFrom, preexistingStep = 1 << 28, 1 << 8

// isPreexisting reports whether v is a pre-existing version: no write and no use has shown which host owns the element.
func isPreexisting(v crdt.Version) bool {
	return v.Time.Wall == 0 || v.Time.Logical/preexistingFrom == 1 && v.Time.Logical%preexistingStep == 0
}

// ShowsUse reports whether a version stems from a write or a use, and not from a pre-existing element.
func ShowsUse(v crdt.Version) bool { return !isPreexisting(v) }

// Preexisting decides about the elements that hosts had before their agents ran, and counts those that the agent changes.
type Preexisting struct {
	m           *Map
	watched     int64 // boot time: when the first scan read its last element
	imported    bool  // the first scan has found a pre-existing element
	disputes    map[crdt.Slot]dispute
	tied        int // how many disputes were tied after the latest Resolve
	changes     Overrides
	copies      bool                // an element with a stopped timer has turned out to be the copy of another member's write
	othersWrite bool                // another member has written or used an element
	recalled    map[string]recalled // the entries from before a change of the fields, by key, until the first scan is over
}

// dispute holds another member's pre-existing entry that has a greater version than this host's, until Resolve decides. It is
// not saved, because anti-entropy offers the entry again.
type dispute struct {
	rival  crdt.Entry
	from   string // the member that sent the rival
	opened int64  // boot time: when the dispute began
	phase  phase
}

// phase is how far a dispute has come.
type phase uint8

const (
	watching phase = iota // Resolve has not weighed the dispute yet
	tied                  // no evidence tells the two connections apart yet
	lost                  // Resolve is merging the rival
)

// Overrides count how the agent has changed the contents that a loader or a program gave the kernel map.
type Overrides struct {
	Preexisting Override // changes at the first start
	Replaced    Override // changes in a kernel map that took the place of another one
	Guessed     int      // of Preexisting.Overwritten: those that only the names of the members decided
	Shared      int      // elements that were deleted here and added again, because they pre-existed on another host, too
}

// Override counts elements by what the agent does to them.
type Override struct{ Overwritten, Deleted, Added int }

// count counts an element that the entry e overwrites or deletes.
func (o *Override) count(e crdt.Entry) {
	if e.Deleted {
		o.Deleted++
	} else {
		o.Overwritten++
	}
}

// Overrides returns the counts since the last call of Reported.
func (f *Preexisting) Overrides() Overrides { return f.changes }

// Reported sets the Overrides to zero.
func (f *Preexisting) Reported() { f.changes = Overrides{} }

// Disputes returns how many entries wait for Resolve.
func (f *Preexisting) Disputes() int { return len(f.disputes) }

// Watching returns how many disputes Resolve has not weighed yet.
func (f *Preexisting) Watching() int { return len(f.disputes) - f.tied }

// holdsAgainst reports whether a key's element pre-existed or was written on this host, and its entry does not belong to
// member.
func (f *Preexisting) holdsAgainst(key []byte, member string) bool {
	slot, known := f.m.Store.Find(key)
	e, _ := f.m.Store.At(slot)
	return known && !e.Deleted && e.Version.Member != member && (f.defends(slot, e) || f.m.Conns.Owners.owns(e))
}

// startedWith reports whether the element of cur, the entry in slot, pre-existed on this host.
func (f *Preexisting) startedWith(slot crdt.Slot, cur crdt.Entry) bool {
	m := f.m
	return isPreexisting(cur.Version) && !cur.Deleted && (cur.Version.Member == m.member || m.keys.alsoPreexisting(slot)) && m.options.Updates == FateSpread
}

// defends reports whether an element pre-existed on this host, is still in its kernel map, and is not a mere copy.
func (f *Preexisting) defends(slot crdt.Slot, cur crdt.Entry) bool {
	return f.startedWith(slot, cur) && f.m.keys.prior(slot) != absence && !f.isCopy(slot)
}

// changed clears a key's alsoPreexisting bit if its new entry is a tombstone, or stems from a write or a use.
func (f *Preexisting) changed(slot crdt.Slot) {
	if f.m.keys.alsoPreexisting(slot) {
		e, _ := f.m.Store.At(slot)
		f.m.keys.setAlsoPreexisting(slot, isPreexisting(e.Version) && !e.Deleted)
	}
}

// deleted notes that a program has deleted an element whose entry stays. The host no longer defends that element.
func (f *Preexisting) deleted(slot crdt.Slot) {
	if f.m.keys.alsoPreexisting(slot) {
		f.m.keys.setAlsoPreexisting(slot, false)
		f.m.Backlog.restated = append(f.m.Backlog.restated, slot)
		f.changes.Shared++
	}
}

// predates reports whether an entry is from before this agent began to watch the kernel map.
func (f *Preexisting) predates(e crdt.Entry) bool {
	start, found := f.m.Stamps.importTime.FoundAt()
	return found && e.Version.Time.Wall < start+int64(time.Second) // start is rounded down to a second.
}

// adding counts an entry with a new key in Overrides, if predates is true of it and the kernel map had other elements.
func (f *Preexisting) adding(e crdt.Entry) {
	if f.imported && !e.Deleted && !f.m.options.SendOnly && f.predates(e) {
		f.changes.Preexisting.Added++
	}
}

// restoring counts in Overrides that the entry in a slot is written over what the first scan of a replaced kernel map has read.
func (f *Preexisting) restoring(slot crdt.Slot, kernel Content) {
	m := f.m
	switch e, _ := m.Store.At(slot); {
	case !m.restored.replaced() || m.options.SendOnly || Dropped(e) || m.Values.holds(kernel, contentOf(e)):
	case kernel.Present:
		f.changes.Replaced.count(e)
	default:
		f.changes.Replaced.Added++
	}
}

// contests reports whether e must not be merged over cur, the entry in slot, at least not yet, because one of the two is
// pre-existing. It may open a dispute, or publish cur again. The other arguments are those of Map.Receive.
func (f *Preexisting) contests(slot crdt.Slot, cur, e crdt.Entry, from string, joining bool, now int64) bool {
	m := f.m
	if !isPreexisting(cur.Version) && !isPreexisting(e.Version) || e.Compare(cur) <= 0 || f.disputes[slot].phase == lost {
		return false
	}
	here := f.defends(slot, cur)
	if f.isOwnCopy(slot, cur) && m.options.movesTimers() {
		f.yieldCopy(cur, e, now)
		return false
	}
	switch {
	case !isPreexisting(cur.Version): // The member that made e did not know that a use has decided the matter.
		owner := !cur.Deleted && cur.Version.Member == m.member && m.keys.prior(slot) != absence
		if owner {
			f.publish(cur, m.Stamps.version(0, e.Version.Time), now)
		}
		return owner
	case cur.Deleted:
		if cur.Version.Member == m.member && cur.Version.Time.Wall != 0 && isPreexisting(e.Version) && !e.Deleted {
			f.changes.Shared++
		}
		return false
	case !isPreexisting(e.Version) && !(here && f.mayBeOutdated(e)):
		if here && (joining || f.predates(e)) && !m.Conns.Owners.endsByProxy(cur, e, from, m.Conns.booted+now, now) {
			f.count(cur, e)
		}
		return false
	case e.Deleted:
		if here {
			return !f.lapsed(slot, now) && f.refuseDelete(slot, cur, e, from, now)
		}
		taken := m.options.Pair && m.options.impliesExpiry() && !m.Standby.Idle() && !m.keys.is(slot, flagWithheld) && from != ""
		if taken { // The standby may have flushed its map, see ImpliedExpiry.
			m.Conns.ImpliedExpiry.strand(slot, now)
		}
		return taken && f.refuseDelete(slot, cur, e, from, now)
	case m.Values.holds(contentOf(cur), contentOf(e)) && !(here && f.costsTimer(cur, e)):
		m.keys.setAlsoPreexisting(slot, here)
		return false
	case here && cur.Version == f.version() && f.costsTimer(cur, e) && m.Values.holds(contentOf(cur), contentOf(e)):
		f.claimDependents(cur, now)
		f.publish(cur, f.next(e.Version), now) // This host insists only once: e may be a copy with a stopped timer, which then yields.
		return true
	case m.Numbers.isRepublished(cur, e): // The other host has a table row for a number that has none here.
		m.keys.setAlsoPreexisting(slot, false)
		return false
	case !here && (!f.Changing() || m.keys.waits(slot)): // This host has only a copy, on which no traffic can depend.
		return false
	case !slices.ContainsFunc(cur.Value, func(b byte) bool { return b != 0 }): // The value is all zeros, as in most elements of an array, so nothing is lost.
		if m.keys.setAlsoPreexisting(slot, false); here {
			f.count(cur, e)
		}
		return false
	case here && isPreexisting(e.Version) && fuller(cur.Value, e.Value, false) > 0: // The rival is a blank of cur, and no observation can change that.
		f.publish(cur, f.next(e.Version), now)
		return true
	}
	d, open := f.disputes[slot]
	if !open || !bytes.Equal(d.rival.Key, e.Key) {
		d = dispute{opened: now}
	} else if e.Compare(d.rival) <= 0 {
		return true
	}
	e.Key, e.Value = bytes.Clone(e.Key), bytes.Clone(e.Value)
	d.rival, d.from = e, from
	if f.disputes == nil {
		f.disputes = make(map[crdt.Slot]dispute)
	}
	f.disputes[slot] = d
	return true
}

// mayBeOutdated reports whether e, a write or a use, may be older than an element that pre-existed on this host. That happens
// if the agent restarts without state while connections come and go, or if its fields change. For tombstones, see Conns.refuses
// and Conns.classifyDelete.
func (f *Preexisting) mayBeOutdated(e crdt.Entry) bool {
	return !e.Deleted && (f.m.options.OneHost && f.predates(e) || isRecalled(e.Version))
}

// Changing reports whether programs of this host have changed the map since the agent started.
func (f *Preexisting) Changing() bool { return f.m.Counters.Local+f.m.Counters.Refreshed > 0 }

// count counts a pre-existing element that e replaces, and reports whether that changes the element.
func (f *Preexisting) count(cur, e crdt.Entry) bool {
	if f.m.options.SendOnly || f.m.Values.holds(contentOf(cur), contentOf(e)) {
		return false
	}
	f.changes.Preexisting.count(e)
	return true
}

// refuseDelete answers e, a tombstone with a pre-existing version, by publishing this host's pre-existing element again. It
// returns false if the delete counts: the entry has expired, the map has no owners, or another host carries the traffic.
func (f *Preexisting) refuseDelete(slot crdt.Slot, cur, e crdt.Entry, from string, now int64) bool {
	m := f.m
	switch {
	case from == "" && (e.Version == cur.Version || e.Version.Member == m.member): // This member itself deletes the entry.
		return false
	case e.Version == cur.Version && m.options.Expire > 0 && ageOf(cur.Version, m.Conns.booted+now) >= m.options.Expire:
		return false
	case !m.options.owned() || m.Standby.Idle() && !f.showsPacket(cur, e, now):
		f.count(cur, e)
		return false
	}
	f.publish(cur, f.m.Stamps.afterPreexisting(e.Version), now)
	return true
}

// showsPacket reports whether e only answers this member's offer of cur, and the element had a packet within Options.Expire. An
// agent without state is on standby until it gets its role, also on the active host. A future time, as of a ban, is no packet.
func (f *Preexisting) showsPacket(cur, e crdt.Entry, now int64) bool {
	m := f.m
	idle := time.Duration(m.Conns.booted + now - m.Conns.Owners.lastPacket(cur))
	return e.Version == cur.Version && cur.Version.Time.Wall == 0 && cur.Version.Member == m.member && idle >= 0 && idle < m.options.Expire
}

// next returns this member's version just after v. If v is pre-existing, so is the result, which then loses to the writes since
// v.
func (f *Preexisting) next(v crdt.Version) crdt.Version {
	switch {
	case !isPreexisting(v):
		return f.m.Stamps.version(0, v.Time)
	case v.Time.Wall != 0:
		return f.m.Stamps.afterPreexisting(v)
	}
	return crdt.Version{Time: v.Time.Next(), Member: f.m.member}
}

// publish gives cur the version v, and sends it to all members.
func (f *Preexisting) publish(cur crdt.Entry, v crdt.Version, now int64) {
	m, adopted := f.m, cur.Version.Member != f.m.member
	cur.Version = v
	if slot, won, _ := m.mergeChange(cur, now); won { // The store had cur, so there is no error about its size.
		if m.changed(slot, ""); adopted && m.options.movesTimers() { // The element was a copy, whose timer is stopped.
			m.out.used(slot, true)
		}
	}
}

// Observed reports whether the observation period is over for a scan that begins at the boot time at.
func (f *Preexisting) Observed(at int64) bool { return at-f.watched >= observation }

// Undecided reports whether disputes or withheld entries wait for a scan after the observation period.
func (f *Preexisting) Undecided() bool { return f.Watching() > 0 || f.m.Conns.Stale.Undecided() }

// Resolve decides the disputes that were open at the boot time began, when a scan started for which Observed was true. Call it
// when that scan is over, and the changes that it found have their versions. busy means that Changing is true for any map.
// anywhere has the Writers of the maps that all members have. Resolve calls won for each entry of another member that it
// merges.
func (f *Preexisting) Resolve(began, now int64, busy bool, anywhere Writers, won func(slot crdt.Slot, from string)) {
	m, writers := f.m, Writers{}
	writers.Add(m.Store)
	for slot, d := range f.disputes {
		cur, known := m.Store.At(slot)
		here := known && f.defends(slot, cur)
		switch {
		case !known || !bytes.Equal(cur.Key, d.rival.Key) || d.rival.Compare(cur) <= 0: // a write or a use has decided
		case d.opened > began || m.Unsettled.find(cur.Key) != nil:
			continue
		case cur.Deleted || !isPreexisting(cur.Version):
			f.merge(slot, d, now, won)
		case d.rival.Version.Member == m.member && (busy || m.options.IdleTimeout > 0) && fuller(cur.Value, d.rival.Value, false) >= 0:
			// A program has written the element since this member's last run: the host still carries traffic, or the map holds
			// connections, which no loader writes, and which may all be idle while the agent watches.
			f.publish(cur, f.next(d.rival.Version), now)
		case m.isTransferred(d.rival.Version) && !m.Standby.Idle(): // a program has written the element since the handover
			f.publish(cur, f.next(d.rival.Version), now)
		case isRecalled(d.rival.Version) && writers[m.member] && !writers[d.rival.Version.Member]:
			f.publish(cur, f.next(d.rival.Version), now)
		case isPreexisting(d.rival.Version):
			order, by := weigh(&m.Values, cur.Value, d.rival.Value, m.member, d.rival.Version.Member, writers, anywhere)
			if bias := f.breakTie(cur); by > byTraffic && bias != 0 {
				order = bias
			} else if phase, waits := f.awaitsTraffic(cur, d, by, anywhere, now); waits && here {
				d.phase = phase
				f.disputes[slot] = d
				continue
			}
			f.decide(slot, cur, d, order, by, now, won)
		default:
			f.count(cur, d.rival)
			f.merge(slot, d, now, won)
		}
		delete(f.disputes, slot)
	}
	f.tied = 0
	for _, d := range f.disputes {
		if d.phase == tied {
			f.tied++
		}
	}
	if len(f.disputes) == 0 {
		f.disputes = nil
	}
}

// breakTie decides a dispute in a pair by the roles of the hosts. The result is positive if cur wins, negative if it loses, and
// 0 if the roles say nothing. An active member insists only once, because the other one may be active, too.
func (f *Preexisting) breakTie(cur crdt.Entry) int {
	switch m := f.m; {
	case !m.options.Pair || m.options.IdleTimeout == 0:
	case m.Standby.Idle() && m.Standby.otherActive:
		return -1
	case m.Standby.alone() && cur.Version == f.version():
		return 1
	}
	return 0
}

// awaitsTraffic reports whether a dispute between two connections stays open, because its evidence may be chance or a wrong field.
// Each of the two connections gets a packet or times out within Options.IdleTimeout.
func (f *Preexisting) awaitsTraffic(cur crdt.Entry, d dispute, by evidence, writers Writers, now int64) (phase, bool) {
	m, timeout := f.m, f.m.options.IdleTimeout
	packet := max(m.Values.latest(cur.Value), m.Values.latest(d.rival.Value))
	switch {
	case by == byContent && writers[m.member] && !writers[d.rival.Version.Member] && fuller(cur.Value, d.rival.Value, false) < 0:
		// A live connection can have a word of zeros.
	case by <= byTraffic, by == byTime && time.Duration(m.Conns.booted+now-packet).Abs() <= timeout:
		return watching, false
	case m.Values.holds(contentOf(cur), contentOf(d.rival)): // only a timer is at stake, and only new connections show traffic
		return watching, now-f.watched < 2*observation
	}
	return tied, time.Duration(now-d.opened) < timeout
}

// decide ends a dispute between two pre-existing entries. order and by are the results of weigh.
func (f *Preexisting) decide(slot crdt.Slot, cur crdt.Entry, d dispute, order int, by evidence, now int64, won func(crdt.Slot, string)) {
	m := f.m
	here := f.defends(slot, cur)
	if by > byTraffic && f.costsTimer(cur, d.rival) && m.Values.holds(contentOf(cur), contentOf(d.rival)) {
		order = -1 // One of the two timers must stop, and deciding by names would only cost another round.
	}
	if order > 0 && (here || by <= byTraffic) {
		f.claimDependents(cur, now)
		f.publish(cur, f.next(d.rival.Version), now)
		return
	}
	if here && f.count(cur, d.rival) && by == byName {
		f.changes.Guessed++
	}
	// If a use has decided for another value, this host has no connection left to defend.
	m.keys.setAlsoPreexisting(slot, here && (by > byTraffic && m.options.IdleTimeout == 0 || by != byContent && m.Values.Same(contentOf(cur), contentOf(d.rival))))
	if f.costsTimer(cur, d.rival) {
		f.setLapse(slot, by, now)
	}
	f.merge(slot, d, now, won)
}

// claimDependents publishes those dependents of e that have another member's version although they pre-existed here, too. A
// connection must have one owner.
func (f *Preexisting) claimDependents(e crdt.Entry, now int64) {
	for to, key := range f.m.Conns.links.dependents(e) {
		if slot, known := to.Store.Find(key); known && to != f.m && to.keys.alsoPreexisting(slot) {
			kept, _ := to.Store.At(slot)
			to.Conns.Preexisting.publish(kept, to.Conns.Preexisting.next(kept.Version), now)
		}
	}
}

// merge ends a lost dispute by merging the rival entry.
func (f *Preexisting) merge(slot crdt.Slot, d dispute, now int64, won func(crdt.Slot, string)) {
	f.disputes[slot] = dispute{phase: lost}
	if _, merged, _ := f.m.Receive(d.rival, d.from, false, now); merged { // After an error, anti-entropy offers the entry again.
		won(slot, d.from)
	}
}

// importElement makes an entry with a pre-existing version for an element whose age is unknown.
func (f *Preexisting) importElement(key []byte, kernel Content) {
	m := f.m
	// The only error is a wrong size, which cannot happen here.
	slot, won, _ := m.Store.Merge(crdt.Entry{Key: key, Value: kernel.Value, Version: f.versionOf(key)})
	if !won {
		return
	}
	f.imported = true
	m.Conns.Stale.had(slot, f.watched)
	m.out.Save, m.out.Unrecorded = append(m.out.Save, slot), append(m.out.Unrecorded, slot)
	if m.options.Copies {
		m.Backlog.writeCopies(slot, m.Values.fingerprint(kernel))
	}
}

// version returns the version that the first scan gave to this host's pre-existing elements.
func (f *Preexisting) version() crdt.Version {
	return crdt.Version{Time: f.m.Stamps.importTime, Member: f.m.member}
}

// reconsider schedules a lookup of each waiting entry whose element this run has imported as pre-existing. A difference then
// counts as a program's change.
func (f *Preexisting) reconsider(now int64) {
	m := f.m
	found := f.version()
	for slot := range m.keys.all() {
		if e, _ := m.Store.At(slot); m.keys.pending(slot) && e.Version == found && !e.Deleted {
			m.keys.synced(slot)
			m.Unsettled.add(e.Key, now)
		}
	}
}
