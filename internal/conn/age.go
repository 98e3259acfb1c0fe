package conn

import (
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
)

// Programs often use an element without changing anything that other hosts must know at once: they update the time of the last
// packet, or a counter. With Options.Refresh, such an update is a use and not a change, see policy.Fields. But the entry is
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
// it after the engine's Scanned, with its result and the same values. The scan read them at the boot time at, which is the wall time wall.
func (cs *Conns) Age(spots []crdt.Spot, keys, values []byte, at, wall, now int64) {
	m := cs.m
	if len(spots) == 0 || !m.Options.Ages() || m.Phase == policy.Refilling {
		return
	}
	cs.booted = wall - at
	keyBytes, valueBytes := len(keys)/len(spots), len(values)/len(spots)
	for i := range spots {
		if i%engine.PrefetchKeys == 0 && m.Store.Slots() > 0 {
			cs.next = cs.next[:0]
			for _, spot := range spots[i:min(i+engine.PrefetchKeys, len(spots))] {
				cs.next = append(cs.next, spot.Slot)
			}
			m.Store.PrefetchSlots(cs.next)
			cs.keys.prefetch(cs.next)
		}
		// The first scan may just have given the key a slot.
		if slot, known := m.Store.FindNear(keys[i*keyBytes:][:keyBytes], []crdt.Slot{spots[i].Slot}); known {
			cs.age(slot, engine.Element(values[i*valueBytes:][:valueBytes]), at, wall, now)
		}
	}
}

// age refreshes or expires the entry in slot. The argument kernel is what the scan has read for its key.
func (cs *Conns) age(slot crdt.Slot, kernel engine.Content, at, wall, now int64) {
	m := cs.m
	e, _ := m.Store.At(slot)
	r := m.Keys.History(slot)
	u := m.Unsettled.Find(e.Key)
	if r.Active() >= at || u != nil || cs.mayEndSoon(slot, e, wall) {
		m.Rechecks.Postpone(slot)
	}
	if e.Deleted && onlyAwaitsDelete(u) && r.Active() < at && cs.Uses.revives(slot, u, kernel, at) {
		// The element is in use although its entry is deleted. It must be revived before its dependents are deleted, too.
		cs.LastLookups.spare(u, now)
	}
	if m.Keys.Reason(slot) == policy.Retained && m.Options.Refresh > 0 && !m.Standby.On() && u == nil && r.Active() < at {
		if cs.Uses.sawContent(slot, kernel, at) {
			cs.Uses.published(slot)
			m.LRU.UndoDrop(slot, e.Key, now)
		}
	}
	if policy.IsExcused(m.Keys.Reason(slot)) {
		cs.Numbers.sawExcused(slot, e, kernel, at)
	}
	if e.Deleted || r.Active() >= at || u != nil {
		return // The scan may have read the element before the entry was written.
	}
	if same := m.Values.Same(kernel, engine.ContentOf(e)); !m.Keys.Waits(slot) || same && m.Moved(slot) != 0 {
		if !same {
			return
		}
		// On a standby, a use does not count if the entry is from another host, or from before this host became a standby. The
		// use stems from the last packets before the traffic moved away, and must not make this host the owner.
		if m.Options.Refresh > 0 && cs.Uses.used(slot, e, kernel, at, wall) && (!m.Standby.On() || !m.Standby.Inherited(e)) {
			// A recent version does not imply a recent value, because agents also renew versions without reading the element (as
			// Keep does). If the packet time in the entry lags behind, other hosts' programs would take the connection for idle,
			// and delete it early.
			stale := m.Values.Lead(kernel.Value, e.Value) >= m.Options.Refresh
			isDue := cs.isDue(slot, e, at, wall) && !m.Grants.IsUse(engine.ContentOf(e), kernel) // A use in a list leaves the version old.
			if isDue || stale || m.Options.OneHost && e.Version.Member != m.Member && !m.Values.Untimed() {
				cs.refresh(slot, e, kernel, at, wall, now)
			}
			m.Rechecks.Postpone(slot) // The use may still need a version when no packet has followed it.
			return
		}
		if m.Options.Expire > 0 && e.Version.Time.Age(wall) >= m.Options.Expire/2 && cs.endsHere(slot, e) {
			cs.prolong(slot, e, crdt.Timestamp{Wall: wall}, now)
			return
		}
		if m.Values.Untimed() && cs.Uses.idle(slot, at) < m.Options.Expire {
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
	if m.Options.Expire == 0 {
		return cs.ImpliedExpiry.released(slot) != 0
	}
	return e.Version.Time.Age(wall)+m.Rechecks.Horizon >= m.Options.Expire
}

// overAt reports whether the entry e, which is no tombstone, is due to expire at the wall time wall, and returns the version for
// its tombstone. An entry whose value has a time in the future, such as the end of a ban, does not expire by age.
func (cs *Conns) overAt(slot crdt.Slot, e crdt.Entry, wall, now int64) (crdt.Version, bool) {
	m := cs.m
	if m.Options.Expire == 0 {
		return cs.ImpliedExpiry.end(slot, e, wall, now)
	}
	if e.Version.Time.Age(wall) < m.Options.Expire || m.Values.Latest(e.Value) > wall || m.Values.Deadline != nil && m.Values.Deadline(e.Value) > wall {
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
		age = time.Duration(at - m.Keys.History(slot).Since)
	}
	return age >= m.Options.Refresh || e.Version.Time.IsPreexisting() // The first use of a pre-existing element makes this host its owner.
}

// refresh gives an entry a new version because a program of this host uses the element.
func (cs *Conns) refresh(slot crdt.Slot, e crdt.Entry, kernel engine.Content, at, wall, now int64) {
	m := cs.m
	seenAt := wall - (at - cs.keys.last(usedHere, slot))
	version := cs.versionOfUse(e, kernel, seenAt, wall)
	m.KeepNames(slot, kernel)
	if m.Grants.IsUse(engine.ContentOf(e), kernel) {
		e = m.Grants.EntryOf(slot, e, kernel.Value)
		version = e.Version
	} else {
		e.Value = kernel.Value
	}
	wasRecheck := m.Rechecks.IsTouched(slot)
	if !m.Renew(slot, e, version, now) {
		return
	}
	if !wasRecheck { // The entry's state is as it was, so only a regular scan must compare it again.
		m.Rechecks.Untouch(slot)
	}
	m.Out.Use(slot, e.Version.Member != m.Member)
	// A clock change (Map.ClocksMoved) may have marked the entry as differing from its element. They are equal again.
	m.Keys.Synced(slot)
	if m.Options.Copies {
		m.Level(slot, m.Values.Fingerprint(kernel))
	}
	if m.Options.AnyCPU && m.Values.Steady != nil && !m.Standby.On() {
		m.LevelTimes(slot, kernel)
	}
	m.Keys.SetSince(slot, at, now)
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
		cs.Uses.saw(slot, cs.Uses.shows(engine.Element(value)), snapshotOf(m.Moved(slot)), at)
	case m.Keys.Base(slot) != engine.Absent: // The agent is about to undo a delete that no scan has seen yet.
		cs.searchDependents(slot, at)
	}
}

// expire deletes the entry of e.Key by merging a tombstone with the version of e.
func (cs *Conns) expire(e crdt.Entry, now int64) {
	m := cs.m
	slot, won, err := m.Receive(&crdt.Entry{Key: e.Key, Version: e.Version, Deleted: true}, "", false, now)
	if err == nil && won {
		m.Out.Announce(slot)
	}
}

// One call of AgeUnseen stops at either limit, so that it takes some milliseconds at most.
const (
	unseenWords  = 2048 // words of Scan.Seen, with 64 slots each
	unseenExpiry = 4096 // entries that expire
)

// AgeUnseen expires the old entries that the scan s has not found in the kernel map. Such an entry was evicted or refused by the
// kernel, is not written yet, or is deleted by a program again and again. Once the scan has read the whole map, call AgeUnseen
// until it returns true. It continues at the word next of s.Seen. The present is now in boot time, and wall in wall time.
func (cs *Conns) AgeUnseen(s *engine.Scan, next *int, wall, now int64) (done bool) {
	m := cs.m
	if (m.Options.Expire == 0 && m.Options.IdleTimeout == 0) || m.Phase != policy.Running {
		return true
	}
	expired := 0
	for end := min(*next+unseenWords, len(s.Seen)); *next < end && expired < unseenExpiry; *next++ {
		for slot := range s.UnseenIn(*next) {
			e, known := m.Store.At(slot)
			mayBeNew := !m.Keys.Waits(slot) && m.Keys.History(slot).Active() >= s.Began
			if !known || e.Deleted || mayBeNew {
				continue
			}
			if v, over := cs.overAt(slot, e, wall, now); over {
				cs.expire(crdt.Entry{Key: e.Key, Version: v}, now)
				expired++
			} else if cs.mayEndSoon(slot, e, wall) {
				m.Rechecks.Postpone(slot)
			}
		}
	}
	return *next == len(s.Seen)
}
