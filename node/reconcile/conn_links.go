package reconcile

import (
	"cmp"
	"iter"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

// A connection is often several elements, in one map or in several, and its packets change only one of them, the parent.
// Nothing in the others, its dependents, shows that they are in use. A link (a line of the option keeps) leads from a parent to
// a dependent. The caller follows the links of each parent that is used on any host, and passes the dependents to Keep:
//
//   - They get the owner of their parent. So the connection has one owner, and FateOwn undoes the deletes of all other hosts.
//   - They do not expire here, and this member refuses their expiry on another member.
//   - They get a new version now and then, because other members may not know the links. Without Options.Expire, only their
//     owner gives them one.
//   - A dependent whose entry has expired stays in the kernel map until Uses.SetWatermark says that all uses since then are
//     known. So an agent that has stalled first sees what is in use, and Keep revives the entry.
//
// A new version costs as much as a change. But a dependent that has a recent version and the right owner gets none, so most
// calls only read the store.
//
// Another member may have written the dependent since, and that write may still be on its way. The new version must not win
// over it. So the version is either two logical steps after the entry's, or has the time up to which this member has all writes
// of the others.

const (
	// The member that uses a dependent renews it this often within Options.Expire. The other members renew it half as often, in
	// case that member does not know the link.
	renewalsPerExpire = 8
	// parentDelay is how long a last lookup waits before it checks again whether the uses of all parents are known.
	parentDelay = int64(time.Second)
)

// Keep notes that a parent in use refers to the dependent key. by is the version that the parent got for that use, and wall is
// now as wall time. Keep returns the slot of the dependent's entry, or false if it has no live entry.
func (cs *Conns) Keep(key []byte, by crdt.Version, wall, now int64) (crdt.Slot, bool) {
	m := cs.m
	slot, known := m.Store.Find(key)
	if !known {
		return 0, false
	}
	e, _ := m.Store.At(slot)
	if e.Deleted {
		// Another host's pre-existing version shows no use. Sparing the element would make this member its owner.
		recent := ageOf(by, wall) < m.options.Expire && (by.Member == m.member || !isPreexisting(by))
		if m.options.Expire == 0 { // A returning owner publishes the element itself, and so stays its owner.
			// Another host's use does not validate a value that merely pre-existed on this host.
			recent = by.Member == m.member || by.Member != e.Version.Member && !isPreexisting(by) && !isPreexisting(e.Version)
		}
		if m.options.IdleTimeout > 0 && by.Member != m.member && !cs.Owners.isAbsent(e.Version.Member) {
			recent = false // The host with the packets spares the element. If this host spared it, too, this host would become its owner.
		}
		if recent && by.Member == m.member && !isPreexisting(by) {
			cs.DeletedDependents.want(slot, key, now)
		}
		switch u := m.Unsettled.find(key); {
		case !recent || u == nil || u.held == 0 || u.held == spared:
		case m.options.impliesExpiry() && isPreexisting(by) && u.older != nil && u.older.Present:
			// A stamp would say that this host carries traffic.
			cs.Preexisting.publish(crdt.Entry{Key: key, Value: u.older.Value}, m.Stamps.afterPreexisting(e.Version), now)
			m.Unsettled.again(key, now)
		default:
			m.keys.advance(parentUsedAt, slot, now-max(int64(ageOf(by, wall)), 0)) // Otherwise the entry would come back as an orphan, which never expires.
			m.Unsettled.spare(key, u, now)
		}
		return 0, false
	}
	here, often := by.Member == m.member, cmp.Or(m.options.Expire/renewalsPerExpire, m.options.Kept)
	usedAt := now - max(int64(ageOf(by, wall)), 0)
	m.keys.advance(parentUsedAt, slot, usedAt)
	cs.Deadlines.kept(slot, now)
	if here {
		m.keys.advance(usedHere, slot, usedAt)
	}
	// A pre-existing version shows no use. And the other member's pre-existing element may have another value than this host's.
	if isPreexisting(by) || isPreexisting(e.Version) && !here && e.Version.Member != by.Member {
		return slot, true
	}
	m.LRU.rewriteCopy(slot, e, by, now)
	moves := e.Version.Member != by.Member && (here || e.Version.Member == m.member && by.Compare(e.Version) > 0)
	if !here {
		often *= 2
	}
	written := madeAt(e.Version)
	since := min(m.Store.Progress().Complete(m.member), by.Time.Wall)
	old, found := time.Duration(since-written) >= often, isPreexisting(e.Version)
	if !here && m.options.Expire == 0 {
		old = false // Nothing expires by age, and a version that the owner does not know would win over the owner's delete.
	}
	if !old && !moves && !(found && here) || m.keys.waits(slot) || m.Standby.now && m.Standby.inherited(e) || m.policy(contentOf(e), slot, true) != FateSpread {
		return slot, true
	}
	// One step would tie with the delete of a host that does not know of this use, see Stamps.ofBackdatedDelete.
	next := crdt.Version{Time: e.Version.Time.Next().Next(), Member: by.Member}
	if old || found {
		next.Time = crdt.Timestamp{Wall: max(since, written, e.Version.Time.Wall+1)}
	}
	m.renew(slot, e, next, now)
	return slot, true
}

// refuses reports whether the tombstone e, which the member from has sent, must not delete cur on this host. That can hold for
// a delete by proxy, and for an expiry on another member. refuses then publishes cur again.
func (cs *Conns) refuses(slot crdt.Slot, cur, e crdt.Entry, from string, now int64) bool {
	m := cs.m
	if cs.Preexisting.isCopy(slot) {
		return false
	}
	if from != "" && cs.Owners.endsByProxy(cur, e, from, cs.booted+now, now) && !m.unbound && (m.keys.prior(slot) != absence || m.restored != nil) &&
		!cs.Owners.hasEndedHere(slot, cur, m.Unsettled.find(cur.Key)) {
		var packet int64
		if m.options.Expire > 0 && isPreexisting(cur.Version) { // Without the packet's time, the new version could expire at once.
			packet = min(cs.Owners.lastPacket(cur), cs.booted+now)
		}
		v := m.Stamps.version(packet, e.Version.Time)
		if m.Standby.incoming && cur.Version.Member != m.member { // the owner may still have the packets, so its writes must win
			v.Time = e.Version.Time.Next()
			cs.ImpliedExpiry.strandIfDependent(slot, now)
		}
		if m.options.Expire > 0 && m.options.movesTimers() && cs.Uses.onlyTimers() && !cs.Owners.owns(cur) { // The timer must be started, as in prolong, or expiry would wait for a stopped timer.
			m.out.used(slot, true)
		}
		return m.renew(slot, cur, v, now)
	}
	if !e.Deleted || cur.Deleted || e.Version != cur.Version {
		return false
	}
	if !cs.hasActiveParent(slot, cur, now) && !cs.Uses.hidden() && !cs.endsLater(cur, now) && !cs.endsHere(slot, cur) {
		return false
	}
	cs.Activity.held = cs.Uses.hidden()
	// The other members may have collected the tombstone. They accept no version below this member's watermark.
	cs.prolong(slot, cur, cur.Version.Time, now)
	return true
}

// prolong gives an entry a new version so that it does not expire, although no use of it is known. The version is later than
// after, and later than this member's watermark.
func (cs *Conns) prolong(slot crdt.Slot, e crdt.Entry, after crdt.Timestamp, now int64) {
	m := cs.m
	if cs.endsHere(slot, e) {
		m.out.used(slot, !cs.Owners.owns(e) && !m.options.Pair) // The element may have no timer, or a stopped one.
		e.Version.Member = m.member
		if cs.Uses.isOrphan(slot) {
			cs.Activity.orphaned = now
		}
	}
	m.renew(slot, e, crdt.Version{Time: m.Stamps.Stamp(0, after), Member: e.Version.Member}, now)
}

// endsHere reports whether only this host's program may delete an element, because the agent cannot know whether it is in use.
// Its packets may change nothing but its timer, or it may have a parent that the configuration does not link to it.
func (cs *Conns) endsHere(slot crdt.Slot, e crdt.Entry) bool {
	m := cs.m
	if m.Standby.Idle() || m.keys.waits(slot) || m.unbound {
		return false
	}
	return cs.Uses.onlyTimers() && (e.Version.Member == m.member || m.options.Pair && m.Standby.alone()) || cs.Owners.owns(e) && m.options.Expire > 0 && cs.Uses.isOrphan(slot)
}

// hasActiveParent reports whether a dependent's parent is in use, or the dependent was written here a moment ago. If such a new
// element has expired on another member, this host's clock is behind.
func (cs *Conns) hasActiveParent(slot crdt.Slot, cur crdt.Entry, now int64) bool {
	m := cs.m
	if m.options.Kept == 0 || cur.Version.Time.Wall == 0 {
		return false
	}
	within := func(at int64, d time.Duration) bool { return at != 0 && now-at < int64(cmp.Or(d, m.options.Kept)) }
	if cur.Version.Member == m.member && m.options.Refresh == 0 && within(m.keys.recent(slot).since, m.options.Expire) {
		return true // With Refresh, the version can rightly be older: it has the time of the last packet.
	}
	// Versions lag behind uses, so other members always expire an entry a little early. A refusal would add a whole Expire, and
	// another one for each link. So in the last third of Expire, the element only waits for its time, see deleteUnused.
	return within(m.keys.last(parentUsedAt, slot), m.options.Expire/3*2)
}

// endsLater reports whether entries expire by age, but e has a time in the future, as a ban does.
func (cs *Conns) endsLater(e crdt.Entry, now int64) bool {
	m := cs.m
	return m.options.Expire > 0 && cs.booted != 0 && m.Values.latest(e.Value) > cs.booted+now
}

// Links yields the dependents of an entry, each as its map and its key.
type Links func(crdt.Entry) iter.Seq2[*Map, []byte]

// dependents yields the dependents of an entry. Nil Links yield none.
func (r Links) dependents(e crdt.Entry) iter.Seq2[*Map, []byte] {
	if r == nil {
		return func(func(*Map, []byte) bool) {}
	}
	return r(e)
}

// SetLinks says how to find the dependents of this map's entries.
func (cs *Conns) SetLinks(r Links) { cs.links = r }

// searchDependents schedules lookups of the dependents of the entry in a slot, after a program has inserted or deleted its
// element. The program has probably done the same to the dependents. Until the next scan of their maps, the agent would know
// only half of the connection.
func (f *Preexisting) searchDependents(slot crdt.Slot, now int64) {
	e, _ := f.m.Store.At(slot)
	for to, key := range f.m.Conns.links.dependents(e) {
		if to.restored == nil && to.options.IdleTimeout > 0 {
			to.Search(key, now)
		}
	}
}
