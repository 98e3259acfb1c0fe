package reconcile

import (
	"bytes"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

// A pre-existing element was in the kernel map before the first agent ran, and has no known age. It
// gets a pre-existing version, which loses to every write and every use. Of two such versions, that
// of the agent that started first is greater. But the order of the starts must not decide which
// host loses its element, so two rules apply:
//
//   - A member does not merge a pre-existing entry at once if its own host holds another value. It
//     opens a dispute: it observes its map for a while, and then compares the evidence for the two
//     values (see weigh). If its element wins, it publishes the element with the next pre-existing
//     version, and the other member opens a dispute in turn. The stores still compare only
//     versions.
//   - Where only the owner's deletes are replicated (FateOwn), the delete of a pre-existing element
//     makes a tombstone with a pre-existing version. A member on whose host the same key
//     pre-existed defends its element: it refuses that tombstone, and publishes the element again.
//     So the element is deleted once each of those hosts has deleted it.
//
// Disputes occur in every kind of map, not only among connections.

// observation is how long a member watches its kernel map before another host's value may replace
// an element from before the agent's start. If this host carries traffic, its programs change the
// map in that time.
const observation = int64(3 * time.Second)

// The version of an element from before the agents ran (a pre-existing version) usually has the
// wall time 0. But the tombstone of such an element needs a wall time, or it would be collected at
// once. So does the version with which a host refuses that tombstone. These versions are marked as
// pre-existing by their logical time instead: it is a multiple of preexistingStep, from
// preexistingFrom up to twice that. Timestamp.Next turns such a version into an ordinary one.
const preexistingFrom, preexistingStep = 1 << 28, 1 << 8

// isPreexisting reports whether v is the version of an element from before the agents ran, for
// which no write and no use has yet shown which host owns it.
func isPreexisting(v crdt.Version) bool {
	return v.Time.Wall == 0 || (v.Time.Logical/preexistingFrom == 1 && v.Time.Logical%preexistingStep == 0)
}

// ShowsUse reports whether a program's write or a packet has caused the version v. It is false for
// the version of an element that an agent has merely found in the kernel map at its start.
func ShowsUse(v crdt.Version) bool { return !isPreexisting(v) }

// Preexisting decides which host's element wins if hosts had the same key before their agents ran.
// It also counts how the agent changes the elements that it found in the kernel map (Overrides).
type Preexisting struct {
	m        *Map
	watched  int64 // boot time: when the first scan read its last element
	imported bool  // the first scan has found a pre-existing element
	disputes map[crdt.Slot]dispute
	tied     int // how many disputes were tied after the latest Resolve
	changes  Overrides
	// copies is set once an element whose timer was stopped at the first scan has turned out to be
	// another member's write.
	copies      bool
	othersWrite bool // another member has written or used an element
	// recalled has the times of the entries from before the map's fields were reconfigured, by key,
	// until the first scan is over.
	recalled map[string]recalled
}

// A dispute arises if this host and another one had different elements under one key before their
// agents ran. It holds the other host's entry, the rival, which has the greater version, until Resolve
// decides whether to merge it. A dispute is not saved, because anti-entropy sends the rival again.
type dispute struct {
	rival  crdt.Entry
	from   string // the member that sent the rival
	opened int64  // boot time: when the dispute began
	phase  phase
}

// phase is how far a dispute has come.
type phase uint8

const (
	watching phase = iota // Resolve has not compared the two elements yet
	tied                  // no evidence tells the two connections apart yet
	lost                  // the other host's entry has won, and Resolve is merging it
)

// Overrides count how the agent has changed the contents that a loader or a program gave the kernel
// map.
type Overrides struct {
	Preexisting Override // changes at the first start
	Replaced    Override // changes in a kernel map that took the place of another one
	// Guessed is the part of Preexisting.Overwritten for which no evidence favoured either host, so
	// that the order of the members' names decided.
	Guessed int
	Shared  int // elements that were deleted here and added again, because they pre-existed on another host, too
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

// Overrides returns how many elements the agent has overwritten, deleted or added since the last
// call of Reported.
func (f *Preexisting) Overrides() Overrides { return f.changes }

// Reported sets the Overrides to zero.
func (f *Preexisting) Reported() { f.changes = Overrides{} }

// Disputes returns for how many keys it is still open whether this host's pre-existing element or
// another host's wins.
func (f *Preexisting) Disputes() int { return len(f.disputes) }

// Watching returns for how many keys Resolve has yet to compare this host's pre-existing element
// with another host's.
func (f *Preexisting) Watching() int { return len(f.disputes) - f.tied }

// holdsAgainst reports whether this host has an element of its own under key, so that a connection
// of the given member must not use it as a dependent. The element pre-existed or was written here,
// and its entry does not name that member.
func (f *Preexisting) holdsAgainst(key []byte, member string) bool {
	slot, known := f.m.Store.Find(key)
	e, _ := f.m.Store.At(slot)
	live := known && !e.Deleted
	if !live || e.Version.Member == member {
		return false
	}
	return f.defends(slot, e) || f.m.Conns.Owners.owns(e)
}

// startedWith reports whether the element of cur, the entry in slot, pre-existed on this host.
func (f *Preexisting) startedWith(slot crdt.Slot, cur crdt.Entry) bool {
	m := f.m
	if !isPreexisting(cur.Version) || cur.Deleted {
		return false
	}
	foundHere := cur.Version.Member == m.member || m.keys.alsoPreexisting(slot)
	return foundHere && m.options.Updates == FateSpread
}

// defends reports whether this host insists on its element when another host sends a different
// value or a delete. It does if the element pre-existed here and is still in the kernel map, unless
// a stopped timer shows that it was replicated from elsewhere.
func (f *Preexisting) defends(slot crdt.Slot, cur crdt.Entry) bool {
	return f.startedWith(slot, cur) && f.m.keys.prior(slot) != absence && !f.isCopy(slot)
}

// changed is called when the entry in a slot has changed. If the new entry is a tombstone, or stems
// from a write or a use, it clears the flag that says that the key pre-existed both on this host
// and on another one.
func (f *Preexisting) changed(slot crdt.Slot) {
	if f.m.keys.alsoPreexisting(slot) {
		e, _ := f.m.Store.At(slot)
		f.m.keys.setAlsoPreexisting(slot, isPreexisting(e.Version) && !e.Deleted)
	}
}

// deleted notes that a program has deleted an element whose entry stays. If the key pre-existed both
// here and on the host of the entry's owner, this host accepts the owner's delete from then on.
func (f *Preexisting) deleted(slot crdt.Slot) {
	if f.m.keys.alsoPreexisting(slot) {
		f.m.keys.setAlsoPreexisting(slot, false)
		f.m.keys.saved.restate(slot)
		f.changes.Shared++
	}
}

// predates reports whether an entry is from before this agent began to watch the kernel map.
func (f *Preexisting) predates(e crdt.Entry) bool {
	start, found := f.m.Stamps.importTime.FoundAt()
	return found && e.Version.Time.Wall < start+int64(time.Second) // start is rounded down to a second.
}

// adding increments Overrides.Preexisting.Added if the entry e adds a key to a kernel map that had
// elements at the agent's first start. Only an entry from before that start is counted: later
// entries are ordinary replication.
func (f *Preexisting) adding(e crdt.Entry) {
	inserts := !e.Deleted && !f.m.options.SendOnly
	if f.imported && inserts && f.predates(e) {
		f.changes.Preexisting.Added++
	}
}

// restoring updates Overrides.Replaced if the kernel map has replaced an earlier one, and writing the
// entry in a slot changes the new map. kernel is what the first scan has read under the entry's key.
func (f *Preexisting) restoring(slot crdt.Slot, kernel Content) {
	m := f.m
	e, _ := m.Store.At(slot)
	writesNewMap := m.restored.replaced() && !m.options.SendOnly
	switch {
	case !writesNewMap || Dropped(e) || m.Values.holds(kernel, contentOf(e)):
	case kernel.Present:
		f.changes.Replaced.count(e)
	default:
		f.changes.Replaced.Added++
	}
}

// contests reports whether the received entry e must not be merged over cur, the entry in slot, at
// least not yet. That happens only if one of the two is from before the agents ran, so that its
// version says nothing about its age. contests may postpone the decision until Resolve, or publish
// cur with a greater version. The other arguments are those of Map.Receive.
func (f *Preexisting) contests(slot crdt.Slot, cur, e crdt.Entry, from string, joining bool, now int64) bool {
	m := f.m
	anyPreexisting := isPreexisting(cur.Version) || isPreexisting(e.Version)
	if !anyPreexisting || e.Compare(cur) <= 0 || f.disputes[slot].phase == lost {
		return false
	}
	if m.FirstRead.isWrongGuess(cur, e, from) {
		m.FirstRead.dispute(slot)
		return true
	}
	here := f.defends(slot, cur)
	if f.isOwnCopy(slot, cur) && m.options.movesTimers() {
		f.yieldCopy(cur, e, now)
		return false
	}
	switch {
	// e is pre-existing, but cur stems from a write or a use. The member that made e did not know
	// of cur.
	case !isPreexisting(cur.Version):
		owner := !cur.Deleted && cur.Version.Member == m.member && m.keys.prior(slot) != absence
		if owner {
			f.publish(cur, m.Stamps.version(0, e.Version.Time), now)
		}
		return owner
	case cur.Deleted:
		deletedHere := cur.Version.Member == m.member && cur.Version.Time.Wall != 0
		if deletedHere && isPreexisting(e.Version) && !e.Deleted {
			f.changes.Shared++
		}
		return false
	case !isPreexisting(e.Version) && !(here && f.mayBeOutdated(e)):
		fromBeforeStart := here && (joining || f.predates(e))
		if fromBeforeStart && !m.Conns.Owners.endsByProxy(cur, e, from, m.Conns.booted+now, now) {
			f.count(cur, e)
		}
		return false
	case e.Deleted:
		return f.contestsDelete(slot, cur, e, here, from, now)
	}
	rejects, decided := f.contestsByValue(slot, cur, e, here, now)
	if decided {
		return rejects
	}
	f.openDispute(slot, e, from, now)
	return true
}

// contestsDelete is contests for a tombstone e. The argument here says that this host defends cur.
func (f *Preexisting) contestsDelete(slot crdt.Slot, cur, e crdt.Entry, here bool, from string, now int64) bool {
	m := f.m
	if here {
		return !f.lapsed(slot, now) && f.refuseDelete(slot, cur, e, from, now)
	}
	activeInPair := m.options.Pair && m.options.impliesExpiry() && !m.Standby.Idle()
	taken := activeInPair && !m.keys.is(slot, flagWithheld) && from != ""
	if !taken {
		return false
	}
	// The delete may stem from a flush of the standby's map, so the active host refuses it. If the
	// element is a dependent, it stays only while a parent refers to it.
	m.Conns.ImpliedExpiry.strand(slot, now)
	return f.refuseDelete(slot, cur, e, from, now)
}

// contestsByValue is contests for two live entries, as far as their values decide. The argument
// here says that this host defends cur. If decided is false, only the traffic can tell.
func (f *Preexisting) contestsByValue(slot crdt.Slot, cur, e crdt.Entry, here bool, now int64) (rejects, decided bool) {
	m := f.m
	sameValue := m.Values.holds(contentOf(cur), contentOf(e))
	timerAtStake := sameValue && here && f.costsTimer(cur, e)
	switch {
	case sameValue && !timerAtStake:
		m.keys.setAlsoPreexisting(slot, here)
		return false, true
	case timerAtStake && cur.Version == f.version():
		f.claimDependents(cur, now)
		// The values are equal, and only the host that wins keeps its timer running. This host
		// publishes cur with a greater version than e, but only once. If the other host's timer is
		// stopped anyway, that host accepts the new version.
		f.publish(cur, f.next(e.Version), now)
		return true, true
	// Another member has published cur again, only because a number in the value has gained a row
	// in a per-host table, such as a table of backends. cur lacks the content of that row.
	case m.Numbers.isRepublished(cur, e):
		m.keys.setAlsoPreexisting(slot, false)
		return false, true
	// This host's element is only a copy of another host's, and no traffic on this host uses the
	// copy. So e may replace it.
	case !here && (!f.Changing() || m.keys.waits(slot)):
		return false, true
	// The value is all zeros, as in most elements of an array, so nothing is lost.
	case !slices.ContainsFunc(cur.Value, func(b byte) bool { return b != 0 }):
		m.keys.setAlsoPreexisting(slot, false)
		if here {
			f.count(cur, e)
		}
		return false, true
	// e has zeros where cur has data, and no data that cur lacks. So cur wins, whatever the traffic
	// shows.
	case here && isPreexisting(e.Version) && fuller(cur.Value, e.Value, false) > 0:
		f.publish(cur, f.next(e.Version), now)
		return true, true
	}
	return false, false
}

// openDispute keeps a copy of the rival entry e until Resolve, unless the key has a newer rival.
func (f *Preexisting) openDispute(slot crdt.Slot, e crdt.Entry, from string, now int64) {
	d, open := f.disputes[slot]
	if !open || !bytes.Equal(d.rival.Key, e.Key) {
		d = dispute{opened: now}
	} else if e.Compare(d.rival) <= 0 {
		return
	}
	e.Key, e.Value = bytes.Clone(e.Key), bytes.Clone(e.Value)
	d.rival = e
	d.from = from
	if f.disputes == nil {
		f.disputes = make(map[crdt.Slot]dispute)
	}
	f.disputes[slot] = d
}

// mayBeOutdated reports whether e may be older than the element that this agent found at its start,
// although e stems from a write or a use. For example, programs have replaced the connection while
// the agent was down, and the agent has lost its state. A reconfiguration of the map's fields has
// the same effect. Conns.refuses and Conns.classifyDelete decide for tombstones.
func (f *Preexisting) mayBeOutdated(e crdt.Entry) bool {
	if e.Deleted {
		return false
	}
	fromBeforeStart := f.m.options.OneHost && f.predates(e)
	return fromBeforeStart || isRecalled(e.Version)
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

// refuseDelete answers e, a tombstone with a pre-existing version, by publishing this host's
// pre-existing element again. It publishes nothing and returns false if the delete must be applied:
// the entry has expired, the map's entries have no owners, or another host carries the traffic.
func (f *Preexisting) refuseDelete(slot crdt.Slot, cur, e crdt.Entry, from string, now int64) bool {
	m := f.m
	switch {
	case from == "" && (e.Version == cur.Version || e.Version.Member == m.member): // This member itself deletes the entry.
		return false
	case e.Version == cur.Version && m.options.Expire > 0 && ageOf(cur.Version, m.Conns.booted+now) >= m.options.Expire:
		return false
	case !m.options.owned() || (m.Standby.Idle() && !f.showsPacket(cur, e, now)):
		f.count(cur, e)
		return false
	}
	f.publish(cur, f.m.Stamps.afterPreexisting(e.Version), now)
	return true
}

// showsPacket reports whether the pre-existing element cur has had a packet within Options.Expire,
// so that this host refuses the tombstone e. It is true only if e is another member's reply to cur
// (see Stamps.TombstoneFor). This host's role cannot show whether it has the traffic: an agent
// without state is on standby until it gets its role, even on the active host. A time in the
// future, such as the end of a ban, proves no packet.
func (f *Preexisting) showsPacket(cur, e crdt.Entry, now int64) bool {
	m := f.m
	idle := time.Duration(m.Conns.booted + now - m.Conns.Owners.lastPacket(cur))
	foundHere := cur.Version.Time.Wall == 0 && cur.Version.Member == m.member
	recentPacket := idle >= 0 && idle < m.options.Expire
	return e.Version == cur.Version && foundHere && recentPacket
}

// next returns a version of this member that just wins over v. If v marks a pre-existing element,
// so does the result, which therefore still loses to any write since v.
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
	m := f.m
	adopted := cur.Version.Member != f.m.member
	cur.Version = v
	slot, won, _ := m.mergeChange(cur, now) // The only error is a wrong size, and cur comes from the store.
	if won {
		m.FirstRead.prevailed(slot, cur)
		// If the element was replicated from another host, its timer is stopped. As the new owner,
		// this host must start it.
		m.changed(slot, "")
		if adopted && m.options.movesTimers() {
			m.out.used(slot, true)
		}
	}
}

// Observed reports whether a scan that begins at the boot time at is late enough after the first
// scan to show whether this host carries traffic.
func (f *Preexisting) Observed(at int64) bool { return at-f.watched >= observation }

// Undecided reports whether a decision waits for a scan that shows whether this host carries
// traffic: which host's pre-existing element wins, or whether entries that may be ended connections
// are written to the kernel map.
func (f *Preexisting) Undecided() bool { return f.Watching() > 0 || f.m.Conns.Stale.Undecided() }

// Resolve decides the disputes: the keys for which this host and another one had different elements
// before the agents ran. Call it after a scan for which Observed was true, once the changes that
// the scan found have their versions.
//
// began is the boot time at which that scan began, and later disputes stay open. busy says whether
// programs have changed any map of this host since the agent started. anywhere has the members
// whose programs have changed any of the maps that all members replicate. Resolve calls won for
// each entry of another member that it merges.
func (f *Preexisting) Resolve(began, now int64, busy bool, anywhere Writers, won func(slot crdt.Slot, from string)) {
	m := f.m
	writers := Writers{}
	writers.Add(m.Store)
	writtenByPrograms := busy || m.options.IdleTimeout > 0
	for slot, d := range f.disputes {
		cur, known := m.Store.At(slot)
		here := known && f.defends(slot, cur)
		switch {
		case !known || !bytes.Equal(cur.Key, d.rival.Key) || d.rival.Compare(cur) <= 0: // A write or a use has ended the dispute.
		case d.opened > began || m.Unsettled.find(cur.Key) != nil:
			continue
		case cur.Deleted || !isPreexisting(cur.Version):
			f.merge(slot, d, now, won)
		case d.rival.Version.Member == m.member && writtenByPrograms && fuller(cur.Value, d.rival.Value, false) >= 0:
			// The rival entry is from this member's own earlier run, so the element has been
			// written since that run. The writer was a program and not a loader, because the host
			// still carries traffic, or because the map holds connections, which loaders do not
			// write. A map of connections need not show traffic, because all connections may be
			// idle while the agent watches.
			f.publish(cur, f.next(d.rival.Version), now)
		// The rival entry got its version in a handover, and this host has the traffic. So a
		// program has written this host's element since the handover.
		case m.isTransferred(d.rival.Version) && !m.Standby.Idle():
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

// breakTie chooses between the pre-existing elements of an active host and its standby by their
// roles. The result is positive if this host's cur wins, negative if it loses, and 0 if the roles
// say nothing. An active member wins only once for a key: if both hosts are active, they would
// otherwise outbid each other indefinitely.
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

// awaitsTraffic reports whether the choice between two hosts' pre-existing connections is
// postponed, and returns the dispute's next phase. It is postponed if the evidence is weak: it may
// be chance, or stem from a field that is wrongly taken for a time. Waiting helps, because each of
// the two connections gets a packet or times out within Options.IdleTimeout.
func (f *Preexisting) awaitsTraffic(cur crdt.Entry, d dispute, by evidence, writers Writers, now int64) (phase, bool) {
	m := f.m
	timeout := f.m.options.IdleTimeout
	packet := max(m.Values.latest(cur.Value), m.Values.latest(d.rival.Value))
	onlyThisHostWrites := by == byContent && writers[m.member] && !writers[d.rival.Version.Member]
	switch {
	case onlyThisHostWrites && fuller(cur.Value, d.rival.Value, false) < 0:
		// This host's element lacks data that the other one has, but only this host shows traffic.
		// A live connection can have a word of zeros, so wait.
	case by <= byTraffic, by == byTime && time.Duration(m.Conns.booted+now-packet).Abs() <= timeout:
		return watching, false
	// The values are equal, so the only question is whose timer runs. Wait briefly for a new
	// connection to show which host has the traffic.
	case m.Values.holds(contentOf(cur), contentOf(d.rival)):
		return watching, now-f.watched < 2*observation
	}
	return tied, time.Duration(now-d.opened) < timeout
}

// decide ends a dispute between two pre-existing entries: it publishes this host's cur again, or
// merges the other host's entry. order is positive if cur has the better evidence, and by is the
// kind of that evidence.
func (f *Preexisting) decide(slot crdt.Slot, cur crdt.Entry, d dispute, order int, by evidence, now int64, won func(crdt.Slot, string)) {
	m := f.m
	here := f.defends(slot, cur)
	if by > byTraffic && f.costsTimer(cur, d.rival) && m.Values.holds(contentOf(cur), contentOf(d.rival)) {
		// The values are equal, but one host's timer must stop. This host yields, because insisting
		// on weak evidence would only cost another exchange of versions.
		order = -1
	}
	if order > 0 && (here || by <= byTraffic) {
		f.claimDependents(cur, now)
		f.publish(cur, f.next(d.rival.Version), now)
		return
	}
	if here && f.count(cur, d.rival) && by == byName {
		f.changes.Guessed++
	}
	// Note whether this host will still refuse the other host's delete of the key. It will not if
	// the other host's value differs and has won because that host has the traffic: this host's
	// connection is then gone.
	mayBeAlive := by > byTraffic && m.options.IdleTimeout == 0
	refusesDelete := here && mayBeAlive
	if here && !mayBeAlive && by != byContent {
		refusesDelete = m.Values.Same(contentOf(cur), contentOf(d.rival))
	}
	m.keys.setAlsoPreexisting(slot, refusesDelete)
	if f.costsTimer(cur, d.rival) {
		f.setLapse(slot, by, now)
	}
	f.merge(slot, d, now, won)
}

// claimDependents gives this member's version to those dependents of e that pre-existed on this host,
// too, but have another member's version. All elements of a connection must have the same owner.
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
	_, merged, _ := f.m.Receive(d.rival, d.from, false, now) // After an error, anti-entropy offers the entry again.
	if merged {
		won(slot, d.from)
	}
}

// importElement makes an entry with a pre-existing version for an element whose age is unknown.
func (f *Preexisting) importElement(key []byte, kernel Content) {
	m := f.m
	e := crdt.Entry{Key: key, Value: kernel.Value, Version: f.versionOf(key)}
	e.Version = m.versionOfChange(e)
	slot, won, _ := m.Store.Merge(e) // The only error is a wrong size, which cannot happen here.
	if !won {
		return
	}
	m.FirstRead.imported(slot, e)
	f.imported = true
	m.Conns.Stale.had(slot, f.watched)
	m.out.Save = append(m.out.Save, slot)
	m.out.Unrecorded = append(m.out.Unrecorded, slot)
	if m.options.Copies {
		m.has(slot, m.Values.fingerprint(kernel))
	}
}

// version returns the version that the first scan gave to this host's pre-existing elements.
func (f *Preexisting) version() crdt.Version {
	return crdt.Version{Time: f.m.Stamps.importTime, Member: f.m.member}
}

// reconsider schedules a lookup of each pre-existing element that a program has removed or changed
// on standby. The takeover would restore such an element from its entry. With the lookup, the
// program's change is replicated instead.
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
