package reconcile

import (
	"math/bits"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

// Programs often use an element without changing anything that other hosts must know at once: they update the time of the last
// packet, or a counter. With Options.Refresh, such an update is a use and not a change, see Values.SetNormal. But the entry is
// refreshed with a new version from time to time, so that no host takes the element for idle.
//
// With Options.OneHost, the host that used an element last owns it (see FateOwn). If the element has the time of its last
// packet, a refresh has that time, not the time of the scan. So it does not matter which host scans first. Wrong clocks can
// make the wrong host the owner. So a delete is never applied without a lookup if Uses has seen packets lately.
//
// With Options.Expire, each member deletes by itself the entries that no member has written or refreshed for that long. The
// tombstone has the version of the entry, so all members make the same one, and any newer version wins over it, however late it
// arrives. A member deletes the element from its kernel map only after a last lookup. If a program has used the element since
// the entry was made, the element gets a new version instead. So an agent that stalled or was cut off deletes nothing that is
// in use on its host.
//
// The tombstone of an entry below the floor is obsolete at once. A member that offers the entry later gets the answer that it
// was deleted (crdt.ErrDeleted), and makes the same last lookup.

// Age refreshes the entries whose elements programs of this host use, and deletes the entries that are too old. Call it after
// Map.Scanned, with the same elements. wall is at as wall time.
func (cs *Conns) Age(keys, values []byte, n int, at, wall, now int64) {
	m := cs.m
	if n == 0 || !m.options.ages() || m.restored.replaced() {
		return
	}
	cs.booted = wall - at
	kb, vb := len(keys)/n, len(values)/n
	for i := range n {
		if i%PrefetchKeys == 0 && i < len(m.read) && m.Store.Slots() > 0 {
			next := m.read[i:min(i+PrefetchKeys, len(m.read))]
			m.Store.PrefetchSlots(next)
			m.keys.prefetch(next)
		}
		if slot, known := findAgain(m.Store, keys[i*kb:(i+1)*kb], m.read, i); known {
			cs.age(slot, Content{true, values[i*vb : (i+1)*vb]}, at, wall, now)
		}
	}
}

// age is Age for one element, whose entry is in slot.
func (cs *Conns) age(slot crdt.Slot, kernel Content, at, wall, now int64) {
	m := cs.m
	e, _ := m.Store.At(slot)
	r := m.keys.recent(slot)
	u := m.Unsettled.find(e.Key)
	if e.Deleted && u != nil && u.held != 0 && u.held != spared && r.active() < at && cs.Uses.revives(slot, u.held, kernel, at) {
		m.Unsettled.spare(e.Key, u, now) // This must happen before a lookup deletes the element's dependents.
	}
	if m.keys.is(slot, flagRetained) && m.options.Refresh > 0 && !m.Standby.now && u == nil && r.active() < at {
		if is := cs.Uses.shows(kernel); cs.Uses.saw(slot, is, is, at) {
			cs.Uses.published(slot)
			m.LRU.undoDrop(slot, e.Key, now)
		}
	}
	if m.keys.is(slot, flagExcused) {
		m.Numbers.sawExcused(slot, e, kernel, at)
	}
	if e.Deleted || r.active() >= at || u != nil {
		return // The scan may have read the element before the entry was written.
	}
	if same := m.Values.Same(kernel, contentOf(e)); !m.keys.waits(slot) || same && m.keys.moved(slot) != 0 {
		if !same {
			return
		}
		// On standby, a use of an inherited element stems from the last packets before the address moved, and does not count.
		if m.options.Refresh > 0 && cs.Uses.used(slot, e, kernel, at, wall) && (!m.Standby.now || !m.Standby.inherited(e)) {
			// Keep and Claim give an old value a new version. With the old time in the value, other hosts' cleanups would
			// delete the connection early.
			stale := m.Values.lead(kernel.Value, e.Value) >= m.options.Refresh
			if cs.isDue(slot, e, at, wall) || stale || m.options.OneHost && e.Version.Member != m.member && !m.Values.untimed() {
				cs.refresh(slot, e, kernel, at, wall, now)
			}
			return
		}
		if m.options.Expire > 0 && ageOf(e.Version, wall) >= m.options.Expire/2 && cs.endsHere(slot, e) {
			cs.prolong(slot, e, crdt.Timestamp{Wall: wall}, now)
			return
		}
		if m.Values.untimed() && cs.Uses.idle(slot, at) < m.options.Expire {
			return
		}
	}
	if v, over := cs.overAt(slot, e, wall, now); over {
		cs.expire(crdt.Entry{Key: e.Key, Version: v}, now)
	}
}

// overAt reports whether a live entry expires at wall, and returns the version of its tombstone. An entry with a time in the
// future, such as a ban, does not expire.
func (cs *Conns) overAt(slot crdt.Slot, e crdt.Entry, wall, now int64) (crdt.Version, bool) {
	m := cs.m
	if m.options.Expire == 0 {
		return cs.ImpliedExpiry.end(slot, e, wall, now)
	}
	if ageOf(e.Version, wall) < m.options.Expire || m.Values.latest(e.Value) > wall || cs.Deadlines.Of != nil && cs.Deadlines.Of(e.Value) > wall {
		return e.Version, false
	}
	cs.Activity.held = cs.Uses.hidden()
	return e.Version, cs.Uses.mayExpire(slot)
}

// isDue reports whether e is old enough that a use refreshes it. at is the boot time of the use, and wall its wall time. If
// this host's clock is behind, the version lies in the future and says nothing about its age, so the boot clock counts.
func (cs *Conns) isDue(slot crdt.Slot, e crdt.Entry, at, wall int64) bool {
	m := cs.m
	age := ageOf(e.Version, wall)
	if age < 0 {
		age = time.Duration(at - m.keys.recent(slot).since)
	}
	return age >= m.options.Refresh || isPreexisting(e.Version) // The first use of a pre-existing element makes this host its owner.
}

// refresh gives an entry a new version because a program of this host uses the element.
func (cs *Conns) refresh(slot crdt.Slot, e crdt.Entry, kernel Content, at, wall, now int64) {
	m := cs.m
	version := m.Stamps.ofUse(e, kernel, wall)
	m.Numbers.keepNames(slot, kernel)
	e.Value = kernel.Value
	if !m.renew(slot, e, version, now) {
		return
	}
	m.out.used(slot, e.Version.Member != m.member)
	m.keys.synced(slot) // The entry may have waited since Map.ClocksMoved.
	if m.options.Copies {
		m.Backlog.writeCopies(slot, m.Values.fingerprint(kernel))
	}
	m.keys.setSince(slot, at, now)
	cs.Uses.published(slot)
}

// Overwrites notes what an element holds at the boot time at, just before a write of Ready.Write replaces it. Otherwise the
// write could hide a use. It is for maps with Options.Refresh whose values have times. value is nil if the kernel map lacks the
// element.
func (cs *Conns) Overwrites(key, value []byte, at int64) {
	m := cs.m
	switch slot, known := m.Store.Find(key); {
	case !known:
	case value != nil:
		cs.Uses.saw(slot, cs.Uses.shows(Content{true, value}), snapshotOf(m.keys.moved(slot)), at)
	case m.keys.prior(slot) != absence: // The write undoes a delete that no scan has seen yet.
		cs.Preexisting.searchDependents(slot, at)
	}
}

// expire deletes the entry of e.Key by merging a tombstone with the version of e.
func (cs *Conns) expire(e crdt.Entry, now int64) {
	m := cs.m
	slot, won, err := m.Receive(crdt.Entry{Key: e.Key, Version: e.Version, Deleted: true}, "", false, now)
	if err == nil && won {
		m.out.Unrecorded = append(m.out.Unrecorded, slot)
	}
}

// AgeUnseen deletes the entries that are too old and that the kernel map lacks: the kernel has evicted or refused them, they
// wait, or a program keeps deleting them. Once the scan has read the whole map, call AgeUnseen until it returns true. wall is
// now as wall time.
func (cs *Conns) AgeUnseen(s *Scan, wall, now int64) (done bool) {
	m := cs.m
	if m.options.Expire == 0 && m.options.IdleTimeout == 0 || m.restored != nil {
		return true
	}
	expired := 0
	for end := min(s.aged+unseenWords, len(s.seen)); s.aged < end && expired < unseenKeys; s.aged++ {
		for unseen := ^s.seen[s.aged]; unseen != 0; unseen &= unseen - 1 {
			slot := crdt.Slot(64*s.aged + bits.TrailingZeros64(unseen))
			if slot >= s.slots {
				break
			}
			if e, known := m.Store.At(slot); known && !e.Deleted && (m.keys.waits(slot) || m.missing(slot, s.began)) {
				if v, over := cs.overAt(slot, e, wall, now); over {
					cs.expire(crdt.Entry{Key: e.Key, Version: v}, now)
					expired++
				}
			}
		}
	}
	return s.aged == len(s.seen)
}
