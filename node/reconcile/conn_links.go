package reconcile

import (
	"cmp"
	"iter"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

// A connection is often several elements, in one map or in several, and its packets change
// only one of them. Nothing in the others shows that they are in use. So whoever calls Keep
// says which elements an element refers to that a program uses, on this host or on another:
//
//   - They become the member's whose host uses them. So the connection has one owner, and
//     FateOwn undoes the deletes of all others.
//   - They do not expire here, and this member refuses it if another one lets them expire.
//   - They get a new version now and then, because other members may not know what belongs
//     together. Without Options.Expire, only their owner gives them one.
//   - An element whose entry has expired stays in the kernel map until Heard says that all uses
//     since are known. So an agent that stood still sees first what is in use, and Keep brings the
//     entry back.
//
// A new version costs as much as a change. But an element that is young and has the right owner
// gets none, so most calls end with a look into the store.
//
// Another member may have written the element since, and that is still on its way. The new version
// must not win over it. So it is either two steps after the entry's, or as old as what this member surely
// has of all others.

const (
	// Of the time after which an element expires, this part passes between two versions that it gets
	// from the member that uses it. The others wait twice as long: it may not know Keep.
	renewalsPerExpire = 8
	// After parentDelay, see again whether Heard has come.
	parentDelay = int64(time.Second)
)

// Keep notes that an element refers to key. by is the version that the element got because a
// program uses it. wall is now as wall time. Keep returns the slot of the key's entry, or false if
// there is none.
func (cs *Conns) Keep(key []byte, by crdt.Version, wall, now int64) (crdt.Slot, bool) {
	m := cs.m
	slot, known := m.Store.Find(key)
	if !known {
		return 0, false
	}
	e, _ := m.Store.At(slot)
	if e.Deleted {
		// Another host's found version shows no use. To spare the element would make this member its owner.
		recent := ageOf(by, wall) < m.options.Expire && (by.Member == m.member || !isPreexisting(by))
		if m.options.Expire == 0 { // an owner that is back publishes the element itself, and so stays its owner
			// Another host's use does not vouch for a value that this host has only found.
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
			m.keys.advance(parentUsedAt, slot, now-max(int64(ageOf(by, wall)), 0)) // else it comes back as an orphan, which never expires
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
	// A found version shows no use. And another member may have found another value than this one has.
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
		old = false // age ends nothing, and a version that its owner does not know would win over the owner's delete
	}
	if !old && !moves && !(found && here) || m.keys.waits(slot) || m.Standby.now && m.Standby.inherited(e) || m.policy(contentOf(e), slot, true) != FateSpread {
		return slot, true
	}
	// The next version is that of a delete whose host does not know of this use, see Stamps.ofChange.
	next := crdt.Version{Time: e.Version.Time.Next().Next(), Member: by.Member}
	if old || found {
		next.Time = crdt.Timestamp{Wall: max(since, written, e.Version.Time.Wall+1)}
	}
	m.renew(slot, e, next, now)
	return slot, true
}

// refuses reports whether e, which the member from sent, ends an entry that must not end here: by proxy, or because it expired
// on another member. The others then get the entry again.
func (cs *Conns) refuses(slot crdt.Slot, cur, e crdt.Entry, from string, now int64) bool {
	m := cs.m
	if cs.Preexisting.isCopy(slot) {
		return false
	}
	if from != "" && cs.Owners.endsByProxy(cur, e, from, cs.booted+now, now) && !m.unbound && (m.keys.prior(slot) != absence || m.restored != nil) &&
		!cs.Owners.hasEndedHere(slot, cur, m.Unsettled.find(cur.Key)) {
		var packet int64
		if m.options.Expire > 0 && isPreexisting(cur.Version) { // else the new version could expire at once
			packet = min(cs.Owners.lastPacket(cur), cs.booted+now)
		}
		v := m.Stamps.version(packet, e.Version.Time)
		if m.Standby.incoming && cur.Version.Member != m.member { // the owner may still have the packets, so its writes must win
			v.Time = e.Version.Time.Next()
			cs.ImpliedExpiry.strandIfDependent(slot, now)
		}
		if m.options.Expire > 0 && m.options.movesTimers() && cs.Uses.onlyTimers() && !cs.Owners.owns(cur) { // as in prolong: expiry would wait for a stopped timer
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
	// The others may have forgotten the tombstone. They take nothing that is older than what this member promised.
	cs.prolong(slot, cur, cur.Version.Time, now)
	return true
}

// prolong gives an entry a new version, a step after some time, although no use of it is known.
func (cs *Conns) prolong(slot crdt.Slot, e crdt.Entry, after crdt.Timestamp, now int64) {
	m := cs.m
	if cs.endsHere(slot, e) {
		m.out.used(slot, !cs.Owners.owns(e) && !m.options.Pair) // it may have no timer, or a stopped one
		e.Version.Member = m.member
		if cs.Uses.isOrphan(slot) {
			cs.Activity.orphaned = now
		}
	}
	m.renew(slot, e, crdt.Version{Time: m.Stamps.Stamp(0, after), Member: e.Version.Member}, now)
}

// endsHere reports whether an element is left to this host's program, because only that can know whether it is in use. Its
// packets may change nothing but its timer, or something keeps it that the configuration does not know.
func (cs *Conns) endsHere(slot crdt.Slot, e crdt.Entry) bool {
	m := cs.m
	if m.Standby.Idle() || m.keys.waits(slot) || m.unbound {
		return false
	}
	return cs.Uses.onlyTimers() && (e.Version.Member == m.member || m.options.Pair && m.Standby.alone()) || cs.Owners.owns(e) && m.options.Expire > 0 && cs.Uses.isOrphan(slot)
}

// hasActiveParent reports whether something that refers to an element is in use, or the element was made here a moment ago: if
// it has expired on another member, this host's clock is behind.
func (cs *Conns) hasActiveParent(slot crdt.Slot, cur crdt.Entry, now int64) bool {
	m := cs.m
	if m.options.Kept == 0 || cur.Version.Time.Wall == 0 {
		return false
	}
	within := func(at int64, d time.Duration) bool { return at != 0 && now-at < int64(cmp.Or(d, m.options.Kept)) }
	if cur.Version.Member == m.member && m.options.Refresh == 0 && within(m.keys.recent(slot).since, m.options.Expire) {
		return true // with Refresh, its version can be older: that of the last packet
	}
	// Versions lag behind uses, so others are always a little early. A refusal would add a whole Expire, and another one
	// for each link. In the last third, the element waits for its time instead, see deleteUnused.
	return within(m.keys.last(parentUsedAt, slot), m.options.Expire/3*2)
}

// endsLater reports whether an entry that expires has a time that is still to come.
func (cs *Conns) endsLater(e crdt.Entry, now int64) bool {
	m := cs.m
	return m.options.Expire > 0 && cs.booted != 0 && m.Values.latest(e.Value) > cs.booted+now
}

// Referents yields the maps and keys that an entry keeps.
type Links func(crdt.Entry) iter.Seq2[*Map, []byte]

// dependents yields the maps and keys that an entry keeps.
func (r Links) dependents(e crdt.Entry) iter.Seq2[*Map, []byte] {
	if r == nil {
		return func(func(*Map, []byte) bool) {}
	}
	return r(e)
}

// SetLinks says how to follow the links of an entry.
func (cs *Conns) SetLinks(r Links) { cs.links = r }

// searchDependents schedules lookups of the elements that the entry in a slot keeps, after a program has inserted or deleted its element.
// The program has probably done the same to them. Until the next scan of their maps, the agent would know only half of the connection.
func (f *Preexisting) searchDependents(slot crdt.Slot, now int64) {
	e, _ := f.m.Store.At(slot)
	for to, key := range f.m.Conns.links.dependents(e) {
		if to.restored == nil && to.options.IdleTimeout > 0 {
			to.Search(key, now)
		}
	}
}
