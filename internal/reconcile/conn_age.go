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
// With Options.OneHost, the host that used an element last owns it (see FateOwn). If the value has the time of its last packet,
// the refreshed version gets that time, not the time of the scan. So it does not matter which host scans first. Wrong clocks can
// still make the wrong host the owner, which would then delete a connection that is busy here. So if this host has seen packets
// lately, it looks the element up before it applies a delete.
//
// With Options.Expire, each member deletes by itself the entries that no member has written or refreshed for that long. The
// tombstone has the version of the entry, so all members make the same one, and any newer version wins over it, however late it
// arrives. A member deletes the element from its kernel map only after a last lookup. If a program has used the element since
// the entry was made, the element gets a new version instead. So an agent that stalled or was cut off deletes nothing that is
// in use on its host.
//
// Members discard tombstones that are older than a time called the floor. An expiry's tombstone has the entry's old version, so
// it may be discarded at once. A member that offers the entry later gets the answer that it was deleted (crdt.ErrDeleted), and
// likewise deletes its element only if a lookup shows no use.

// Age gives a new version to the entries whose elements programs of this host use, and deletes the entries that are too old. Call
// it after Map.Scanned, with the same n elements. The scan read them at the boot time at, which is the wall time wall.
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

// age refreshes or expires the entry in slot. The argument kernel is what the scan has read for its key.
func (cs *Conns) age(slot crdt.Slot, kernel Content, at, wall, now int64) {
	m := cs.m
	e, _ := m.Store.At(slot)
	r := m.keys.recent(slot)
	u := m.Unsettled.find(e.Key)
	if r.active() >= at || u != nil || cs.mayEndSoon(slot, e, wall) {
		m.Rechecks.postpone(slot)
	}
	if e.Deleted && u != nil && u.held != 0 && u.held != spared && r.active() < at && cs.Uses.revives(slot, u, kernel, at) {
		// The element is in use although its entry is deleted. It must be revived before its dependents are deleted, too.
		m.Unsettled.spare(e.Key, u, now)
	}
	if m.keys.is(slot, flagRetained) && m.options.Refresh > 0 && !m.Standby.now && u == nil && r.active() < at {
		if cs.Uses.sawContent(slot, kernel, at) {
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
		// On a standby, a use does not count if the entry is from another host, or from before this host became a standby. The
		// use stems from the last packets before the traffic moved away, and must not make this host the owner.
		if m.options.Refresh > 0 && cs.Uses.used(slot, e, kernel, at, wall) && (!m.Standby.now || !m.Standby.inherited(e)) {
			// A recent version does not imply a recent value, because agents also renew versions without reading the element (as
			// Keep does). If the packet time in the entry lags behind, other hosts' programs would take the connection for idle,
			// and delete it early.
			stale := m.Values.lead(kernel.Value, e.Value) >= m.options.Refresh
			isDue := cs.isDue(slot, e, at, wall) && !m.uses.isUse(contentOf(e), kernel) // A use in a list leaves the version old.
			if isDue || stale || m.options.OneHost && e.Version.Member != m.member && !m.Values.untimed() {
				cs.refresh(slot, e, kernel, at, wall, now)
			}
			m.Rechecks.postpone(slot) // The use may still need a version when no packet has followed it.
			return
		}
		if m.options.Expire > 0 && e.Version.Time.Age(wall) >= m.options.Expire/2 && cs.endsHere(slot, e) {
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

// mayEndSoon reports whether the entry e may be due for its delete before the next full scan.
func (cs *Conns) mayEndSoon(slot crdt.Slot, e crdt.Entry, wall int64) bool {
	m := cs.m
	if m.options.Expire == 0 {
		return cs.ImpliedExpiry.released(slot) != 0
	}
	return e.Version.Time.Age(wall)+m.Rechecks.horizon >= m.options.Expire
}

// overAt reports whether the entry e, which is no tombstone, is due to expire at the wall time wall, and returns the version for
// its tombstone. An entry whose value has a time in the future, such as the end of a ban, does not expire by age.
func (cs *Conns) overAt(slot crdt.Slot, e crdt.Entry, wall, now int64) (crdt.Version, bool) {
	m := cs.m
	if m.options.Expire == 0 {
		return cs.ImpliedExpiry.end(slot, e, wall, now)
	}
	if e.Version.Time.Age(wall) < m.options.Expire || m.Values.latest(e.Value) > wall || cs.Deadlines.Of != nil && cs.Deadlines.Of(e.Value) > wall {
		return e.Version, false
	}
	cs.Activity.held = cs.Uses.hidden()
	return e.Version, cs.Uses.mayExpire(slot)
}

// isDue reports whether e is old enough that a use of its element must give it a new version. The use happened at the boot time
// at, which is the wall time wall. If this host's clock is behind, the version lies in the future. The age is then measured on
// the boot clock, from when this host got the version.
func (cs *Conns) isDue(slot crdt.Slot, e crdt.Entry, at, wall int64) bool {
	m := cs.m
	age := e.Version.Time.Age(wall)
	if age < 0 {
		age = time.Duration(at - m.keys.recent(slot).since)
	}
	return age >= m.options.Refresh || e.Version.Time.IsPreexisting() // The first use of a pre-existing element makes this host its owner.
}

// refresh gives an entry a new version because a program of this host uses the element.
func (cs *Conns) refresh(slot crdt.Slot, e crdt.Entry, kernel Content, at, wall, now int64) {
	m := cs.m
	seenAt := wall - (at - m.keys.last(usedHere, slot))
	version := m.Stamps.ofUse(e, kernel, seenAt, wall)
	m.Numbers.keepNames(slot, kernel)
	if m.uses.isUse(contentOf(e), kernel) {
		e = m.uses.entryOf(slot, e, kernel.Value)
		version = e.Version
	} else {
		e.Value = kernel.Value
	}
	wasRecheck := m.Rechecks.touched.has(slot)
	if !m.renew(slot, e, version, now) {
		return
	}
	if !wasRecheck { // The entry's state is as it was, so only a regular scan must compare it again.
		m.Rechecks.touched.remove(slot)
	}
	m.out.used(slot, e.Version.Member != m.member)
	// A clock change (Map.ClocksMoved) may have marked the entry as differing from its element. They are equal again.
	m.keys.synced(slot)
	if m.options.Copies {
		m.has(slot, m.Values.fingerprint(kernel))
	}
	if m.options.AnyCPU && m.Values.steady != nil && !m.Standby.now {
		m.levelTimes(slot, kernel)
	}
	m.keys.setSince(slot, at, now)
	cs.Uses.published(slot)
}

// Overwrites checks an element for a use just before the agent overwrites it. The write would otherwise hide a packet that came
// since the last scan. The argument value is what the element holds at the given boot time, or nil if the element is missing.
// Call Overwrites in maps that have Options.Refresh and times in their values.
func (cs *Conns) Overwrites(key, value []byte, at int64) {
	m := cs.m
	switch slot, known := m.Store.Find(key); {
	case !known:
	case value != nil:
		cs.Uses.saw(slot, cs.Uses.shows(Content{true, value}), snapshotOf(m.keys.moved(slot)), at)
	case m.keys.prior(slot) != absence: // The agent is about to undo a delete that no scan has seen yet.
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

// AgeUnseen expires the old entries that the scan s has not found in the kernel map. Such an entry was evicted or refused by the
// kernel, is not written yet, or is deleted by a program again and again. Once the scan has read the whole map, call AgeUnseen
// until it returns true. The present is now in boot time, and wall in wall time.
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
				} else if cs.mayEndSoon(slot, e, wall) {
					m.Rechecks.postpone(slot)
				}
			}
		}
	}
	return s.aged == len(s.seen)
}
