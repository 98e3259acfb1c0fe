package conn

import (
	"bytes"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
)

// observation is how long a member watches its kernel map before another host's value may replace
// an element from before the agent's start. If this host carries traffic, its programs change the
// map in that time.
const observation = int64(3 * time.Second)

// A dispute arises if this host and another one had different elements under one key before their
// agents ran. It holds the other host's entry, the rival, which has the greater version, until Resolve
// decides whether to merge it. If this host's element wins, this member publishes the element with the
// next pre-existing version, and the other member opens a dispute in turn. So the stores still compare
// only versions. A dispute is not saved, because anti-entropy sends the rival again.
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

// Disputes returns for how many keys it is still open whether this host's pre-existing element or
// another host's wins.
func (f *Preexisting) Disputes() int { return len(f.disputes) }

// Watching returns for how many keys Resolve has yet to compare this host's pre-existing element
// with another host's.
func (f *Preexisting) Watching() int { return len(f.disputes) - f.tied }

// Undecided reports whether a decision waits for a scan that shows whether this host carries
// traffic: which host's pre-existing element wins, or whether entries that may be ended connections
// are written to the kernel map.
func (f *Preexisting) Undecided() bool { return f.Watching() > 0 || f.cs.Stale.Undecided() }

// Observed reports whether a scan that begins at the boot time at is late enough after the first
// scan to show whether this host carries traffic.
func (f *Preexisting) Observed(at int64) bool { return at-f.watched >= observation }

// resolution is what one call of Resolve knows about all disputes.
type resolution struct {
	began, now int64   // boot times: when the scan began, and the present
	busy       bool    // programs have changed some map of this host since the agent started
	writers    Writers // the members whose programs have changed this map
	anywhere   Writers // the members whose programs have changed any map that all members replicate
	won        func(slot crdt.Slot, from string)
}

// Resolve decides the disputes: the keys for which this host and another one had different elements
// before the agents ran. Call it after a scan for which Observed was true, once the changes that
// the scan found have their versions.
//
// began is the boot time at which that scan began, and later disputes stay open. busy says whether
// programs have changed any map of this host since the agent started. anywhere has the members
// whose programs have changed any of the maps that all members replicate. Resolve calls won for
// each entry of another member that it merges.
func (f *Preexisting) Resolve(began, now int64, busy bool, anywhere Writers, won func(slot crdt.Slot, from string)) {
	r := resolution{began: began, now: now, busy: busy, writers: Writers{}, anywhere: anywhere, won: won}
	r.writers.Add(f.m.Store)
	for slot, d := range f.disputes {
		ended := f.resolve(slot, d, r)
		if ended {
			delete(f.disputes, slot)
		}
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

// resolve tries to decide one dispute, and reports whether the dispute has ended.
func (f *Preexisting) resolve(slot crdt.Slot, d dispute, r resolution) (ended bool) {
	m := f.m
	cur, known := m.Store.At(slot)
	sameKey := known && bytes.Equal(cur.Key, d.rival.Key)
	switch {
	case !sameKey || d.rival.Compare(cur) <= 0: // A write or a use has ended the dispute.
	case d.opened > r.began || m.Unsettled.Find(cur.Key) != nil:
		return false
	case cur.Deleted || !cur.Version.Time.IsPreexisting():
		f.mergeRival(slot, d, r)
	case f.writtenSince(cur, d.rival, r):
		f.publish(cur, f.next(d.rival.Version), r.now)
	case d.rival.Version.Time.IsPreexisting():
		return f.resolveByEvidence(slot, cur, d, r)
	default:
		f.cs.Overrides.replacing(cur, d.rival)
		f.mergeRival(slot, d, r)
	}
	return true
}

// writtenSince reports whether the origin of the rival entry shows that a program has written the
// pre-existing element cur after the rival was made.
func (f *Preexisting) writtenSince(cur, rival crdt.Entry, r resolution) bool {
	m := f.m
	// If the rival is from this member's own earlier run, the element has been written since that
	// run. The writer was a program and not a loader if the host still carries traffic, or if the
	// map holds connections, which loaders do not write. A map of connections need not show traffic,
	// because all connections may be idle while the agent watches.
	writtenByPrograms := r.busy || m.Options.IdleTimeout > 0
	sinceEarlierRun := rival.Version.Member == m.Member && writtenByPrograms && !isBlankOf(cur.Value, rival.Value)
	// The rival got its version in a handover, and this host has the traffic.
	sinceHandover := f.cs.isTransferred(rival.Version) && !m.Standby.Idle()
	sinceReconfiguration := rival.Version.Time.IsRecalled() && r.writers.hasOnly(m.Member, rival.Version.Member)
	return sinceEarlierRun || sinceHandover || sinceReconfiguration
}

// resolveByEvidence is resolve for two pre-existing entries. Strong evidence decides first, then
// the roles of the two hosts, and weak evidence last.
func (f *Preexisting) resolveByEvidence(slot crdt.Slot, cur crdt.Entry, d dispute, r resolution) (ended bool) {
	m := f.m
	ours := contender{member: m.Member, value: cur.Value}
	theirs := contender{member: d.rival.Version.Member, value: d.rival.Value}
	v := weigh(&m.Values, ours, theirs, r.writers, r.anywhere)
	if m.Options.IsList() {
		v.wins = v.wins && f.outbidsInList(cur, d.rival, v.evidence, r)
	}
	winsByRole, rolesDecide := f.winsByRole(cur)
	if v.evidence.isWeak() && rolesDecide {
		v.wins = winsByRole
		f.carryOut(slot, cur, d, v, r)
		return true
	}
	next, waits := f.awaitsTraffic(cur, d, v.evidence, r)
	if waits && f.defends(slot, cur) {
		d.phase = next
		f.disputes[slot] = d
		return false
	}
	f.carryOut(slot, cur, d, v, r)
	return true
}

// outbidsInList reports whether evidence for cur is good enough in a list. Otherwise the versions decide,
// so the agent that started first wins.
func (f *Preexisting) outbidsInList(cur, rival crdt.Entry, evidence evidence, r resolution) bool {
	if !f.joinsList(cur, rival) {
		return evidence.isStrong()
	}
	// A map without options can hold connections, for which the other host's loader has made blanks.
	return evidence == blankWords && r.writers.hasOnly(f.m.Member, rival.Version.Member)
}

// joinsList reports whether cur is an element with which this host has joined a list that the rival's
// agent was already replicating. The elements may belong to connections if BPF programs may write the
// replicated bytes, or if this host has tables of connections, which may need a list of logins.
func (f *Preexisting) joinsList(cur, rival crdt.Entry) bool {
	startedLater := cur.Version.Time.MadeAt()-rival.Version.Time.MadeAt() > observation
	m := f.m
	storesOnlyInFields := m.Access == policy.AccessStores && !m.Options.Static
	return startedLater && m.Options.IsList() && !m.NearConnections && (m.Access == policy.AccessReads || storesOnlyInFields)
}

// winsByRole chooses between the pre-existing elements of an active host and its standby. wins says
// whether this host's cur wins, and decided is false if the roles say nothing. An active member wins
// only once for a key: if both hosts are active, they would otherwise outbid each other indefinitely.
func (f *Preexisting) winsByRole(cur crdt.Entry) (wins, decided bool) {
	m := f.m
	switch {
	case !m.Options.Pair || m.Options.IdleTimeout == 0:
	case m.Standby.Idle() && m.Standby.OtherActive:
		return false, true
	case m.Standby.Alone() && cur.Version == f.m.ImportVersion():
		return true, true
	}
	return false, false
}

// awaitsTraffic reports whether the choice between two hosts' pre-existing connections is
// postponed, and returns the dispute's next phase. It is postponed if the evidence is weak: it may
// be chance, or stem from a field that is wrongly taken for a time. Waiting helps, because each of
// the two connections gets a packet or times out within Options.IdleTimeout.
func (f *Preexisting) awaitsTraffic(cur crdt.Entry, d dispute, evidence evidence, r resolution) (next phase, waits bool) {
	m := f.m
	timeout := m.Options.IdleTimeout
	lastPacket := max(m.Values.Latest(cur.Value), m.Values.Latest(d.rival.Value))
	recentPacket := time.Duration(f.cs.booted+r.now-lastPacket).Abs() <= timeout
	onlyThisHostWrites := r.anywhere.hasOnly(m.Member, d.rival.Version.Member)
	switch {
	case onlyThisHostWrites && isBlankOf(cur.Value, d.rival.Value):
		// This host's element lacks data that the other one has, but only this host shows traffic.
		// A live connection can have a word of zeros, so wait.
	case evidence.isStrong(), evidence == laterTime && recentPacket:
		return watching, false
	// The values are equal, so the only question is whose timer runs. Wait briefly for a new
	// connection to show which host has the traffic.
	case m.Values.Holds(engine.ContentOf(cur), engine.ContentOf(d.rival)):
		return watching, r.now-f.watched < 2*observation
	}
	return tied, time.Duration(r.now-d.opened) < timeout
}

// carryOut ends a dispute between two pre-existing entries as the ruling says: it publishes this
// host's cur again, or merges the rival.
func (f *Preexisting) carryOut(slot crdt.Slot, cur crdt.Entry, d dispute, v ruling, r resolution) {
	m := f.m
	defended := f.defends(slot, cur)
	// If the values are equal, only one host's timer is at stake. Insisting on weak evidence would
	// only cost another exchange of versions.
	onlyTimerAtStake := f.costsTimer(cur, d.rival) && m.Values.Holds(engine.ContentOf(cur), engine.ContentOf(d.rival))
	insists := v.evidence.isStrong() || (defended && !onlyTimerAtStake)
	if v.wins && insists {
		f.claimDependents(cur, r.now)
		f.publish(cur, f.next(d.rival.Version), r.now)
		return
	}
	if defended {
		overwrites := f.cs.Overrides.replacing(cur, d.rival)
		if overwrites && v.evidence == noEvidence {
			f.cs.Overrides.unreported.Guessed++
		}
	}
	f.cs.keys.setAlsoPreexisting(slot, defended && f.outlivesDefeat(cur, d.rival, v.evidence))
	if f.costsTimer(cur, d.rival) {
		f.setLapse(slot, v.evidence, r.now)
	}
	f.mergeRival(slot, d, r)
}

// outlivesDefeat reports whether this host goes on refusing the other host's delete of a key, once
// cur has lost to the rival. It does not if the rival's value differs and has won because that host
// has the traffic: this host's connection is then gone.
func (f *Preexisting) outlivesDefeat(cur, rival crdt.Entry, evidence evidence) bool {
	m := f.m
	mayBeAlive := evidence.isWeak() && m.Options.IdleTimeout == 0
	if mayBeAlive {
		return true
	}
	return evidence != blankWords && m.Values.Same(engine.ContentOf(cur), engine.ContentOf(rival))
}

// claimDependents gives this member's version to those dependents of e that pre-existed on this host,
// too, but have another member's version. All elements of a connection must have the same owner.
func (f *Preexisting) claimDependents(e crdt.Entry, now int64) {
	for to, key := range f.cs.links.dependents(e) {
		if slot, known := to.m.Store.Find(key); known && to != f.cs && to.keys.alsoPreexisting(slot) {
			kept, _ := to.m.Store.At(slot)
			to.Preexisting.publish(kept, to.Preexisting.next(kept.Version), now)
		}
	}
}

// mergeRival ends a lost dispute by merging the rival entry.
func (f *Preexisting) mergeRival(slot crdt.Slot, d dispute, r resolution) {
	f.disputes[slot] = dispute{phase: lost}
	_, merged, _ := f.m.Receive(&d.rival, d.from, false, r.now) // After an error, anti-entropy offers the entry again.
	if merged {
		r.won(slot, d.from)
	}
}
