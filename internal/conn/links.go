package conn

import (
	"cmp"
	"iter"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
)

// A connection is often several elements, in one map or in several, and its packets change only one
// of them, the parent. Nothing in the others, its dependents, shows that they are in use. A link,
// configured by a line of the option "keeps", leads from a parent to a dependent. The caller
// follows the links of each parent that is used on any host, and passes the dependents to Keep:
//
//   - They get the owner of their parent. So the connection has one owner, and FateOwn undoes the
//     deletes of all other hosts.
//   - They do not expire here, and this member refuses their expiry on another member.
//   - They get a new version now and then, because other members may not know the links. Without
//     Options.Expire, only their owner gives them one.
//   - A dependent whose entry has expired stays in the kernel map until the agent has seen all uses
//     of parents up to that time (Uses.SetWatermark). So an agent that has stalled first sees what
//     is in use, and Keep revives the entry.
//
// A new version must be sent and saved like any change. But a dependent that has a recent version
// and the right owner gets none, so most calls of Keep only read the store.
//
// Another member may have changed the dependent's value, and that write may still be on its way
// here. A version from Keep carries the old value, and must not win over that write. So it never
// gets the present time. It is either just after the entry's version (two logical steps), or has
// the time up to which this member has received all writes of the others.

const (
	// renewalsPerExpire is how often within Options.Expire a dependent gets a new version from the
	// member that uses its parent. The other members renew it half as often, in case that member's
	// configuration lacks the link.
	renewalsPerExpire = 8
	// parentDelay is how long the delete of a dependent waits before it checks again whether all
	// uses of parents are known.
	parentDelay = int64(time.Second)
)

// Keep keeps the dependent with the given key alive, because one of its parents is in use. It may
// renew the dependent, give it the parent's owner, or revive it after a delete. The argument by is
// the version that the parent got for that use. now is the present boot time, and wall the present
// wall time. Keep returns the slot of the dependent's entry, or false if the store has no entry or
// a tombstone.
func (cs *Conns) Keep(key []byte, by crdt.Version, wall, now int64) (crdt.Slot, bool) {
	m := cs.m
	slot, known := m.Store.Find(key)
	if !known {
		return 0, false
	}
	e, _ := m.Store.At(slot)
	if e.Deleted {
		cs.reviveDependent(slot, key, e.Version, by, wall, now)
		return 0, false
	}
	here := by.Member == m.Member
	usedAt := now - max(int64(by.Time.Age(wall)), 0)
	cs.keys.advance(parentUsedAt, slot, usedAt)
	cs.Deadlines.kept(slot, now)
	if here {
		cs.keys.advance(usedHere, slot, usedAt)
	}
	// A parent from before the agents ran proves no use, and renews nothing. A dependent from
	// before the agents ran is renewed only if its parent is used by this member, or by the member
	// that published the dependent. Any other member's element may have another value.
	byThirdMember := !here && e.Version.Member != by.Member
	if by.Time.IsPreexisting() || (e.Version.Time.IsPreexisting() && byThirdMember) {
		return slot, true
	}
	m.LRU.RewriteCopy(slot, e, by, now)
	cs.renewDependent(slot, &e, by, now)
	return slot, true
}

// revives reports whether the use of a parent, with the version by, revives a dependent whose
// tombstone has the version deleted.
func (cs *Conns) revives(deleted, by crdt.Version, wall int64) bool {
	m := cs.m
	here := by.Member == m.Member
	// A pre-existing parent on another host proves no use, and reviving the dependent for such a
	// parent would make this member the owner.
	recent := by.Time.Age(wall) < m.Options.Expire && (here || !by.Time.IsPreexisting())
	if m.Options.Expire == 0 {
		// The tombstone may be in the name of the parent's owner, as after that owner was absent.
		// The owner then revives the dependent itself, and so keeps owning it.
		//
		// If the dependent is from before this host's agent ran, a use on another host does not
		// revive it. That use does not show that the dependent's value here is correct.
		byThirdMember := !here && by.Member != deleted.Member
		remoteUseCounts := byThirdMember && !by.Time.IsPreexisting() && !deleted.Time.IsPreexisting()
		recent = here || remoteUseCounts
	}
	if m.Options.IdleTimeout > 0 && !here && !cs.Owners.isAbsent(deleted.Member) {
		// The host that receives the connection's packets revives the dependent. If this host did
		// so, too, it would become the owner.
		return false
	}
	return recent
}

// reviveDependent is Keep for a dependent whose entry is a tombstone with the version deleted.
func (cs *Conns) reviveDependent(slot crdt.Slot, key []byte, deleted, by crdt.Version, wall, now int64) {
	m := cs.m
	if !cs.revives(deleted, by, wall) {
		return
	}
	if by.Member == m.Member && !by.Time.IsPreexisting() {
		cs.DeletedDependents.want(slot, key, now)
	}
	u := m.Unsettled.Find(key)
	if !onlyAwaitsDelete(u) {
		return
	}
	hasOlderValue := u.Older != nil && u.Older.Present
	if m.Options.ImpliesExpiry() && by.Time.IsPreexisting() && hasOlderValue {
		// The parent is from before the agent ran, so the dependent is revived with a version of
		// that kind, too. An ordinary version would tell the other members that this host carries
		// traffic.
		cs.Preexisting.publish(crdt.Entry{Key: key, Value: u.Older.Value}, m.AfterPreexisting(deleted), now)
		m.Unsettled.Again(key, now)
		return
	}
	// Record the parent's use. Otherwise the revived entry would count as never having had a
	// parent, and never expire.
	cs.keys.advance(parentUsedAt, slot, now-max(int64(by.Time.Age(wall)), 0))
	cs.LastLookups.spare(u, now)
}

// renewDependent gives the live dependent e in a slot a new version, if e is old or must follow its
// parent to another owner. The argument by is that of Keep.
func (cs *Conns) renewDependent(slot crdt.Slot, e *crdt.Entry, by crdt.Version, now int64) {
	m := cs.m
	here := by.Member == m.Member
	moves := false
	if e.Version.Member != by.Member {
		movesAway := e.Version.Member == m.Member && by.Compare(e.Version) > 0
		moves = here || movesAway
	}
	often := cmp.Or(m.Options.Expire/renewalsPerExpire, m.Options.Kept)
	if !here {
		often *= 2
	}
	written := e.Version.Time.MadeAt()
	since := min(m.Store.Progress().Complete(m.Member), by.Time.Wall)
	old := time.Duration(since-written) >= often
	found := e.Version.Time.IsPreexisting()
	if !here && m.Options.Expire == 0 {
		// Without expiry by age, another host's use needs no renewal here. A renewal would also
		// harm: the owner's delete is dated just after the version that the owner knows, and would
		// lose to a renewal that is still on its way.
		old = false
	}
	firstUse := found && here
	due := old || moves || firstUse
	if !due || m.Keys.Waits(slot) {
		return
	}
	leftToActiveHost := m.Standby.On() && m.Standby.Inherited(*e)
	if leftToActiveHost || m.FateOf(engine.ContentOf(*e), slot, true) != policy.FateSpread {
		return
	}
	// A host that does not know of this use dates its delete one logical step after the entry
	// (policy.Map.Restamp). The new version takes two steps, so that it wins over that delete.
	next := crdt.Version{Time: e.Version.Time.Renewal(), Member: by.Member}
	if old || found {
		next.Time = crdt.Timestamp{Wall: max(since, written, e.Version.Time.Wall+1)}
	}
	m.Renew(slot, *e, next, now)
}

// refuses reports whether the tombstone e, sent by the member from, must not delete the entry cur
// on this host. If so, it publishes cur again with a newer version. It can refuse two kinds of
// tombstones: one that another member made in the name of an owner that seemed absent (a delete by
// proxy), and one for an expiry by age.
func (cs *Conns) refuses(slot crdt.Slot, cur, e crdt.Entry, from string, now int64) bool {
	if cs.Preexisting.isCopy(slot) {
		return false
	}
	if from != "" && cs.Owners.endsByProxy(cur, e, from, cs.booted+now, now) && cs.stillHas(slot, &cur) {
		return cs.refuseProxyDelete(slot, cur, e, now)
	}
	expires := e.Deleted && !cur.Deleted && e.Version == cur.Version
	return expires && cs.refuseExpiry(slot, cur, now)
}

// stillHas reports whether the kernel map may hold the element of cur, the entry in slot, and no
// program of this host has ended its connection.
func (cs *Conns) stillHas(slot crdt.Slot, cur *crdt.Entry) bool {
	m := cs.m
	mayBeInKernel := !m.Closed && (m.Keys.Base(slot) != engine.Absent || m.Phase != policy.Running)
	return mayBeInKernel && !cs.Owners.hasEndedHere(slot, *cur, m.Unsettled.Find(cur.Key))
}

// refuseProxyDelete publishes cur, the entry in slot, with a newer version than the tombstone e, and
// reports whether that version has won.
func (cs *Conns) refuseProxyDelete(slot crdt.Slot, cur, e crdt.Entry, now int64) bool {
	m := cs.m
	var packet int64
	if m.Options.Expire > 0 && cur.Version.Time.IsPreexisting() {
		// The version of cur is from before the agents ran, and has no real time. The new
		// version gets the time of the last packet. Otherwise the entry could expire at once.
		packet = min(cs.Owners.lastPacket(cur), cs.booted+now)
	}
	v := m.Stamps.Version(packet, e.Version.Time)
	if m.Standby.Incoming() && cur.Version.Member != m.Member {
		// This host is taking over, but the owner may still get the packets. The new version is
		// only just newer than the tombstone, so that the owner's writes win over it.
		v.Time = e.Version.Time.Next()
		cs.ImpliedExpiry.strandIfDependent(slot, now)
	}
	onlyTimerDeletes := m.Options.Expire > 0 && m.Options.MovesTimers() && cs.Uses.onlyTimers()
	if onlyTimerDeletes && !cs.Owners.owns(cur) {
		// This member becomes the owner, so it must start the element's timer. Only the timer
		// can delete the element, and the timer is stopped on all hosts but the owner.
		m.Out.Use(slot, true)
	}
	return m.Renew(slot, cur, v, now)
}

// refuseExpiry prolongs cur, the entry in slot, if its element may still be needed on this host,
// and reports whether it did.
func (cs *Conns) refuseExpiry(slot crdt.Slot, cur crdt.Entry, now int64) bool {
	mayBeInUse := cs.hasActiveParent(slot, cur, now) || cs.Uses.hidden()
	needed := mayBeInUse || cs.endsLater(cur, now) || cs.endsHere(slot, cur)
	if !needed {
		return false
	}
	cs.Activity.held = cs.Uses.hidden()
	// The other members may have discarded the tombstone already, and would then reject a version
	// that is only just newer. So prolong picks a version after this member's watermark, the time
	// up to which this member has announced all its writes.
	cs.prolong(slot, cur, cur.Version.Time, now)
	return true
}

// prolong gives an entry a new version so that it does not expire, although no use of it is known.
// The version is later than the given timestamp. It is also later than this member's watermark, the
// time up to which this member has announced all its writes.
func (cs *Conns) prolong(slot crdt.Slot, e crdt.Entry, after crdt.Timestamp, now int64) {
	m := cs.m
	if cs.endsHere(slot, e) {
		// Only this host may delete the element, so the caller is asked to check the element's
		// timer. The timer may be stopped, or may never have been started.
		m.Out.Use(slot, !cs.Owners.owns(e) && !m.Options.Pair)
		e.Version.Member = m.Member
		if cs.Uses.isOrphan(slot) {
			cs.Activity.orphaned = now
		}
	}
	m.Renew(slot, e, crdt.Version{Time: m.Stamps.Version(0, after).Time, Member: e.Version.Member}, now)
}

// endsHere reports whether an element must not expire by age, and only this host's program may
// delete it, because the agent cannot know whether it is in use. Packets may change nothing but the
// element's timer, or the element may have a parent that the configuration does not link to it.
func (cs *Conns) endsHere(slot crdt.Slot, e crdt.Entry) bool {
	m := cs.m
	if m.Standby.Idle() || m.Keys.Waits(slot) || m.Closed {
		return false
	}
	if cs.Uses.onlyTimers() {
		activeInPair := m.Options.Pair && m.Standby.Alone()
		if e.Version.Member == m.Member || activeInPair {
			return true
		}
	}
	return cs.Owners.owns(e) && m.Options.Expire > 0 && cs.Uses.isOrphan(slot)
}

// hasActiveParent reports whether a dependent must survive its expiry on another member: either a
// parent is in use, or this host wrote the dependent recently. A recently written element can look
// expired to others only if this host's clock is behind.
func (cs *Conns) hasActiveParent(slot crdt.Slot, cur crdt.Entry, now int64) bool {
	m := cs.m
	if m.Options.Kept == 0 || cur.Version.Time.IsFound() {
		return false
	}
	within := func(at int64, d time.Duration) bool { return at != 0 && now-at < int64(cmp.Or(d, m.Options.Kept)) }
	if cur.Version.Member == m.Member && m.Options.Refresh == 0 && within(m.Keys.History(slot).Since, m.Options.Expire) {
		// This host wrote the dependent recently. The rule does not apply with Options.Refresh,
		// where a recent write can rightly have an old version, with the time of the last packet.
		return true
	}
	// An entry's version is older than its last use, so other members always expire the entry a
	// little early. Refusing that expiry renews the entry for a whole Options.Expire, and the delay
	// adds up along a chain of links. So an expiry is refused only in the first two thirds of
	// Expire after the parent's use. In the last third, deleteUnused merely delays the element's
	// delete until all of Expire has passed.
	return within(cs.keys.last(parentUsedAt, slot), m.Options.Expire/3*2)
}

// endsLater reports whether Options.Expire is set, but e must not expire yet because its value has
// a time in the future, such as the end of a ban.
func (cs *Conns) endsLater(e crdt.Entry, now int64) bool {
	m := cs.m
	return m.Options.Expire > 0 && cs.booted != 0 && m.Values.Latest(e.Value) > cs.booted+now
}

// Links yields the dependents of an entry, each as its map and its key.
type Links func(crdt.Entry) iter.Seq2[*Conns, []byte]

// dependents yields the dependents of an entry. Nil Links yield none.
func (r Links) dependents(e crdt.Entry) iter.Seq2[*Conns, []byte] {
	if r == nil {
		return func(func(*Conns, []byte) bool) {}
	}
	return r(e)
}

// SetLinks says how to find the dependents of this map's entries.
func (cs *Conns) SetLinks(r Links) { cs.links = r }

// searchDependents schedules lookups of the dependents of the entry in a slot, after a program has
// inserted or deleted its element. The program has probably done the same to the dependents. Until
// the next scan of their maps, the agent would know only half of the connection.
func (cs *Conns) searchDependents(slot crdt.Slot, now int64) {
	e, _ := cs.m.Store.At(slot)
	for to, key := range cs.links.dependents(e) {
		if to.m.Phase == policy.Running && to.m.Options.IdleTimeout > 0 {
			to.m.Search(key, now)
		}
	}
}
