package reconcile

import (
	"bytes"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

// An element that was in the kernel map before the first agent ran has no known age. It gets a found version, which
// loses to every write and every use. Among found versions the earlier start is greater, but that order decides nothing:
//
//   - A member does not merge a found entry over another value that its host holds. It opens a dispute, watches its map,
//     and compares the evidence (see weigh). If its element wins, it publishes the element with the next found version, and the
//     other member has the dispute. Only versions decide in the stores, so members of earlier releases converge, too.
//   - With FateOwn, the delete of a found element makes a tombstone with a found version. A member whose host has found
//     the same key refuses that tombstone and publishes the element again. So the element ends when each host that found
//     it has deleted it.
//
// HAZARD: a member of an earlier release neither disputes nor refuses. Its host loses a found element to a greater version.

// observation is how long a member watches a kernel map before it gives up an element that it found. A host that carries
// traffic shows a change in that time.
const observation = int64(3 * time.Second)

// A tombstone needs a wall time, or it would be forgotten at once; so does the version that answers it. These found
// versions have a logical time that is a multiple of preexistingStep, from preexistingFrom and below twice that. Timestamp.Next
// leads out of them.
const preexistingFrom, preexistingStep = 1 << 28, 1 << 8

// isPreexisting reports whether v is a found version: no write and no use has shown whose the element is.
func isPreexisting(v crdt.Version) bool {
	return v.Time.Wall == 0 || v.Time.Logical/preexistingFrom == 1 && v.Time.Logical%preexistingStep == 0
}

// ShowsUse reports whether a write or a use made a version.
func ShowsUse(v crdt.Version) bool { return !isPreexisting(v) }

// Found decides about the elements that hosts had before their agents ran, and counts those that the agent changes.
type Preexisting struct {
	m           *Map
	watched     int64 // boot: when the first scan read its last element
	imported    bool  // the first scan gave an element a found version
	disputes    map[crdt.Slot]dispute
	tied        int // of these, after the last Resolve
	changes     Overrides
	copies      bool                // an element with a stopped timer was the copy of another member's write
	othersWrite bool                // another member has written or used an element
	recalled    map[string]recalled // by key, until the first scan is over
}

// dispute is a greater found entry of another member, which waits for Resolve. It is not saved: anti-entropy offers it again.
type dispute struct {
	rival  crdt.Entry
	from   string // the member that sent it
	opened int64  // boot
	phase  phase
}

// phase is how far a dispute has come.
type phase uint8

const (
	watching phase = iota // no Resolve has weighed it
	tied                  // nothing tells two connections apart yet
	lost                  // Resolve is merging the rival
)

// Overrides count the elements that a loader or a program put into the kernel map or left out, and that the agent changes.
type Overrides struct {
	Preexisting Override // at the first start
	Replaced    Override // in a kernel map that took the place of another one
	Guessed     int      // of Found.Overwritten: no evidence decided, only the names of the members
	Shared      int      // deleted here and added again, because another host has found them, too
}

// Override counts elements by what the agent does to them.
type Override struct{ Overwritten, Deleted, Added int }

// count counts an element that gives way to e.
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

// Watching returns how many of the Disputes no Resolve has weighed yet.
func (f *Preexisting) Watching() int { return len(f.disputes) - f.tied }

// holdsAgainst reports whether this host has found or written the element of a key, and the entry is not that of a member.
func (f *Preexisting) holdsAgainst(key []byte, member string) bool {
	slot, known := f.m.Store.Find(key)
	e, _ := f.m.Store.At(slot)
	return known && !e.Deleted && e.Version.Member != member && (f.defends(slot, e) || f.m.Conns.Owners.owns(e))
}

// startedWith reports whether this host has found the element of cur, the entry in slot.
func (f *Preexisting) startedWith(slot crdt.Slot, cur crdt.Entry) bool {
	m := f.m
	return isPreexisting(cur.Version) && !cur.Deleted && (cur.Version.Member == m.member || m.keys.alsoPreexisting(slot)) && m.options.Updates == FateSpread
}

// here is startedWith for an element that the host still has, and defends.
func (f *Preexisting) defends(slot crdt.Slot, cur crdt.Entry) bool {
	return f.startedWith(slot, cur) && f.m.keys.prior(slot) != absence && !f.isCopy(slot)
}

// changed notes that the key in slot has a new entry.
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

// predates reports whether an entry is from before this member watched its kernel map.
func (f *Preexisting) predates(e crdt.Entry) bool {
	start, found := f.m.Stamps.importTime.FoundAt()
	return found && e.Version.Time.Wall < start+int64(time.Second) // start is rounded down
}

// adding notes an entry of a key that the store does not know.
func (f *Preexisting) adding(e crdt.Entry) {
	if f.imported && !e.Deleted && !f.m.options.SendOnly && f.predates(e) {
		f.changes.Preexisting.Added++
	}
}

// restoring notes that the entry in slot is written over what the first scan read.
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

// contests reports whether e must not be merged over cur, the entry in slot, at least not yet. Its other arguments are those of
// Map.Receive.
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
	case !isPreexisting(cur.Version): // e was made without knowing that a use has decided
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
		if taken { // the standby may have flushed, see Remnants
			m.Conns.ImpliedExpiry.strand(slot, now)
		}
		return taken && f.refuseDelete(slot, cur, e, from, now)
	case m.Values.holds(contentOf(cur), contentOf(e)) && !(here && f.costsTimer(cur, e)):
		m.keys.setAlsoPreexisting(slot, here)
		return false
	case here && cur.Version == f.version() && f.costsTimer(cur, e) && m.Values.holds(contentOf(cur), contentOf(e)):
		f.claimDependents(cur, now)
		f.publish(cur, f.next(e.Version), now) // once: e may be a copy with a stopped timer, which then gives way
		return true
	case m.Numbers.isRepublished(cur, e): // this host's number leads nowhere
		m.keys.setAlsoPreexisting(slot, false)
		return false
	case !here && (!f.Changing() || m.keys.waits(slot)): // a copy that no traffic can depend on
		return false
	case !slices.ContainsFunc(cur.Value, func(b byte) bool { return b != 0 }): // as most elements of an array: nothing to lose
		if m.keys.setAlsoPreexisting(slot, false); here {
			f.count(cur, e)
		}
		return false
	case here && isPreexisting(e.Version) && fuller(cur.Value, e.Value, false) > 0: // no observation can change that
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

// mayBeOutdated reports whether e, a write or a use, may be older than an element that this host has found. That happens if the agent
// restarts without state while connections come and go, or if its fields change. For tombstones, see Map.refuses and Map.classifyDelete.
func (f *Preexisting) mayBeOutdated(e crdt.Entry) bool {
	return !e.Deleted && (f.m.options.OneHost && f.predates(e) || isRecalled(e.Version))
}

// Changing reports whether programs of this host have changed the map since the agent started.
func (f *Preexisting) Changing() bool { return f.m.Counters.Local+f.m.Counters.Refreshed > 0 }

// count counts a found element that gives way to e, and reports whether that changes the element.
func (f *Preexisting) count(cur, e crdt.Entry) bool {
	if f.m.options.SendOnly || f.m.Values.holds(contentOf(cur), contentOf(e)) {
		return false
	}
	f.changes.Preexisting.count(e)
	return true
}

// refuseDelete answers e, a tombstone with a found version, by publishing the element that this host has found. It returns false if
// e counts: the entry has expired, the map has no owners, or another host carries the traffic.
func (f *Preexisting) refuseDelete(slot crdt.Slot, cur, e crdt.Entry, from string, now int64) bool {
	m := f.m
	switch {
	case from == "" && (e.Version == cur.Version || e.Version.Member == m.member): // this member ends it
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

// next returns this member's version just after v. That is a found version if v is one, and loses to the writes since v.
func (f *Preexisting) next(v crdt.Version) crdt.Version {
	switch {
	case !isPreexisting(v):
		return f.m.Stamps.version(0, v.Time)
	case v.Time.Wall != 0:
		return f.m.Stamps.afterPreexisting(v)
	}
	return crdt.Version{Time: v.Time.Next(), Member: f.m.member}
}

// publish gives cur another version, and sends it to all members.
func (f *Preexisting) publish(cur crdt.Entry, v crdt.Version, now int64) {
	m, adopted := f.m, cur.Version.Member != f.m.member
	cur.Version = v
	if slot, won, _ := m.mergeChange(cur, now); won { // the store had cur, so it fits
		if m.changed(slot, ""); adopted && m.options.movesTimers() { // its timer was stopped
			m.out.used(slot, true)
		}
	}
}

// Observed reports whether a scan that begins at some time (boot) comes after the observation.
func (f *Preexisting) Observed(at int64) bool { return at-f.watched >= observation }

// Undecided reports whether disputes or withheld entries wait for such a scan.
func (f *Preexisting) Undecided() bool { return f.Watching() > 0 || f.m.Conns.Stale.Undecided() }

// Resolve decides the disputes that were open when a scan began (boot). Observed was true then. Call it when that scan is over, and the changes
// that it found have their versions. busy means that any map is Changing. anywhere has the Writers of the maps that all members have.
// Resolve calls won for each entry of another member that it merges.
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

// breakTie orders two connections of a pair by the roles: it is positive if cur wins, and 0 if the roles say nothing. An active
// member insists only once, because the other one may be active, too.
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
// Each of the two gets a packet or ends within Options.IdleTimeout.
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

// decide ends a dispute between two found entries. order and by are as weigh returns them.
func (f *Preexisting) decide(slot crdt.Slot, cur crdt.Entry, d dispute, order int, by evidence, now int64, won func(crdt.Slot, string)) {
	m := f.m
	here := f.defends(slot, cur)
	if by > byTraffic && f.costsTimer(cur, d.rival) && m.Values.holds(contentOf(cur), contentOf(d.rival)) {
		order = -1 // one of the two timers must stop, and names would only cost another round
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

// claimDependents publishes the elements that e keeps, if another member has found them, too. A connection has one owner.
func (f *Preexisting) claimDependents(e crdt.Entry, now int64) {
	for to, key := range f.m.Conns.links.dependents(e) {
		if slot, known := to.Store.Find(key); known && to != f.m && to.keys.alsoPreexisting(slot) {
			kept, _ := to.Store.At(slot)
			to.Conns.Preexisting.publish(kept, to.Conns.Preexisting.next(kept.Version), now)
		}
	}
}

// merge merges the rival of a dispute.
func (f *Preexisting) merge(slot crdt.Slot, d dispute, now int64, won func(crdt.Slot, string)) {
	f.disputes[slot] = dispute{phase: lost}
	if _, merged, _ := f.m.Receive(d.rival, d.from, false, now); merged { // anti-entropy repeats an error
		won(slot, d.from)
	}
}

// take makes an entry of an element whose age is unknown.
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

// version returns the version that the first scan gave the elements.
func (f *Preexisting) version() crdt.Version {
	return crdt.Version{Time: f.m.Stamps.importTime, Member: f.m.member}
}

// reconsider schedules a lookup of each found entry of this run that waits. Whatever differs then is a program's change.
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
