package conn

import (
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
)

// The packets of a connection can move to this host at any time. The old owner's program then finds
// the connection idle, and may delete it before a scan here has seen the packets. So with
// Options.IdleTimeout, the agent makes a "last lookup" of an element just before it applies another
// member's delete. If a program has used the element, the element gets a new version instead.
//
// Packets do not change a dependent, so its delete waits until the uses of its parents are known.
// Usually a parent is deleted at the same time, and the parent's last lookup gives the answer.
// Otherwise the dependent waits for a scan of all parents.
//
// HAZARD: the kernel map is nearly full, or more than maxLastLookups elements wait. The oldest ones
// are then deleted early, and a connection in use lacks its dependent until DeletedDependents has
// restored it.

// maxLastLookups is how many elements may wait for the lookup before their delete. It stays below
// maxDeletedDependents, because DeletedDependents also remembers the value of each waiting element.
const maxLastLookups = maxDeletedDependents / 2

// LastLookups delays other members' deletes until a last lookup has shown that no program of this
// host uses the element.
//
// The waiting keys are "parked": they are in Unsettled, but no lookup is scheduled for them there.
// Any other event for such a key schedules an ordinary lookup, which then decides.
type LastLookups struct {
	m     *policy.Map
	keys  *keyTable
	uses  *Uses
	links *Links

	all lastLookupQueue
	// released holds the dependents of which a parent was deleted without having been used. They
	// need not wait for a scan of all parents. Each of them is also in LastLookups.all.
	released lastLookupQueue
	spared   []*engine.UnsettledKey // These elements are in use although their entries are deleted.
	budget   int                    // The next Ready may look up this many of the elements that are due.
	hurried  bool                   // Dependents are deleted without waiting for the uses of their parents to be known, see Hurry.
}

// lastLookupQueue holds keys that wait for the lookup before their delete, oldest first. A key
// stays in the queue even if another event has ended its wait.
type lastLookupQueue struct {
	keys  []lastLookupKey
	until int64 // boot time: the keys that arrived before this time are due
}

type lastLookupKey struct {
	key string
	u   *engine.UnsettledKey
	at  int64 // boot time: when the key was queued
}

func (q *lastLookupQueue) due() bool { return len(q.keys) > 0 && q.keys[0].at < q.until }

// popTo removes the oldest key from the queue, and appends it to keys if it still waits for its lookup.
func (q *lastLookupQueue) popTo(keys []string) []string {
	k := q.keys[0]
	q.keys[0] = lastLookupKey{}
	q.keys = q.keys[1:]
	if k.u.IsParked() {
		return append(keys, k.key)
	}
	return keys
}

// add queues a key whose entry has just been deleted, and that has no other lookup pending. The
// argument held is the fingerprint that the element has as long as no program uses it.
func (e *LastLookups) add(slot crdt.Slot, key []byte, held engine.Fingerprint, now int64) *engine.UnsettledKey {
	k := lastLookupKey{string(key), e.m.Unsettled.Park(key), now}
	setHeld(k.u, held)
	// Any queued or failed write of this key is obsolete, because its entry has just been deleted.
	e.keys.Unqueue(slot)
	e.keys.Release(slot, engine.Refused)
	e.all.keys = append(e.all.keys, k)
	if at := e.keys.last(parentDeletedAt, slot); at != 0 && now-at < parentDelay {
		e.released.keys = append(e.released.keys, k)
	}
	return k.u
}

// replacing notes that a tombstone is about to be merged over cur. Normally the dependents of cur
// wait until a lookup has shown that the element of cur is unused. If this host's program has
// deleted that element already, there will be no such lookup, so the dependents stop waiting now.
func (e *LastLookups) replacing(slot crdt.Slot, cur, tombstone crdt.Entry, now int64) {
	u := e.m.Unsettled.Find(cur.Key)
	deletedByProgram := u != nil && u.Removed.ByProgram
	gone := e.keys.Base(slot) == engine.Absent || deletedByProgram
	if gone && tombstone.Compare(cur) > 0 {
		e.releaseDependents(cur, now)
	}
}

// releaseDependents lets the dependents of a deleted, unused parent have their last lookup without
// waiting for a scan.
func (e *LastLookups) releaseDependents(parent crdt.Entry, now int64) {
	if !e.m.Options.Keeps {
		return
	}
	for to, key := range e.links.dependents(parent) {
		to.LastLookups.parentDeleted(key, now)
	}
}

// parentDeleted notes that a parent of the dependent key was deleted without having been used, so
// the dependent's own delete need not wait for a scan. If the dependent's tombstone has not arrived
// yet, the time is remembered for when it does.
func (e *LastLookups) parentDeleted(key []byte, now int64) {
	if u := e.m.Unsettled.Find(key); u != nil && u.IsParked() && len(e.released.keys) < maxLastLookups {
		e.released.keys = append(e.released.keys, lastLookupKey{string(key), u, now})
	} else if slot, known := e.m.Store.Find(key); known {
		e.keys.advance(parentDeletedAt, slot, now)
	}
}

// ParentsKnown lets the deletes of waiting dependents proceed. Call it when no deleted parent is
// about to be published again (see LastLookups.Reviving). The argument scanned is the boot time up to
// which scans have shown all uses of parents.
func (e *LastLookups) ParentsKnown(scanned, now int64) {
	// A parent's tombstone can come a little after that of its dependent.
	e.all.until = scanned - parentDelay
	e.released.until = now
}

// Hurry stops all dependents from waiting for their parents before they are deleted, because the
// agent is about to stop replicating the map. A dependent that it left behind would stay
// indefinitely, since no program deletes one whose parent is gone.
func (e *LastLookups) Hurry() { e.hurried = true }

// Due reports whether a dependent has waited long enough for the lookup that precedes its delete.
func (e *LastLookups) Due() bool { return e.released.due() || e.all.due() }

// Admit lets the next Map.Ready look up at most limit of the elements that have waited long enough,
// so that a burst of deletes does not stall the event loop.
func (e *LastLookups) Admit(limit int) { e.budget = limit }

// mayWait reports whether the given number of dependents can stay in the kernel map while they wait
// for their delete. They may take at most half of the map's free capacity, because programs of this
// host may insert elements, too.
func (e *LastLookups) mayWait(elements int) bool {
	waits := e.m.Options.Kept > 0 && !e.hurried
	queueHasSpace := len(e.all.keys) <= maxLastLookups
	return waits && queueHasSpace && e.m.Capacity.Holds(2*elements)
}

// Take returns at most limit keys that must be looked up now and deleted if unused. A key can occur
// twice.
func (e *LastLookups) Take(limit int) (keys []string) {
	for len(keys) < limit {
		switch {
		case e.budget > 0 && e.released.due():
			keys = e.released.popTo(keys)
			e.budget--
		case e.budget > 0 && e.all.due():
			keys = e.all.popTo(keys)
			e.budget--
		case len(e.all.keys) > 0 && !e.mayWait(e.m.Unsettled.Parked()-len(keys)):
			keys = e.all.popTo(keys)
		default:
			return keys
		}
	}
	return keys
}

// LookedUp takes the result of the lookup of a key in Ready.LastLookup. The slice kernel normally has
// one content. It has one for each CPU if those differ, and none if the lookup has failed. LookedUp
// queues the delete of an unused element, and leaves all other cases to an ordinary lookup.
func (e *LastLookups) LookedUp(key string, kernel []engine.Content, now int64) {
	u := e.m.Unsettled.Find([]byte(key))
	slot, _ := e.m.Store.Find([]byte(key))
	switch {
	case u == nil || !u.IsParked():
		// The key is not waiting any more: it was in Ready.LastLookup twice and has been handled,
		// or the element's running timer has shown a use (Conns.TimerRuns).
	case len(kernel) != 1: // The lookup has failed, or the CPUs differ.
		e.m.Unsettled.Schedule(u, now)
	case kernel[0].Present && e.m.Values.Fingerprint(kernel[0]) != e.keys.Base(slot):
		e.m.Unsettled.Schedule(u, now)
	case kernel[0].Present && e.uses.revives(slot, u, kernel[0], now):
		e.spare(u, now)
	default:
		e.m.Unsettled.Remove(u)
		if u.Older != nil {
			e.m.Resave(slot)
		}
		e.m.Write(slot)
		if kernel[0].Present {
			e.releaseDependents(crdt.Entry{Key: []byte(key), Value: kernel[0].Value}, now)
		}
	}
}

// endCause says why a tombstone has replaced a live entry.
type endCause uint8

const (
	endDeleted   endCause = iota // a program deleted the key, or there was no live entry
	endExpired                   // no member used the element: the tombstone has the version of the entry
	endByProxy                   // a member deleted the entry in its owner's name, and may not know of a use here
	endElsewhere                 // another host has deleted the connection, but its packets may just have moved here
	endUnclear                   // a program of this host may be using the element, so the lookup waits for Options.Refresh
)

// classifyDelete returns why the tombstone e deletes the entry cur, assuming that e is newer. If
// the element must be looked up before it is deleted, held is the fingerprint
// (Values.HeldFingerprint) that the element has as long as no program uses it. Otherwise held is 0.
func (cs *Conns) classifyDelete(slot crdt.Slot, cur, e crdt.Entry, now int64) (how endCause, held engine.Fingerprint) {
	m := cs.m
	switch u := m.Unsettled.Find(e.Key); {
	case cur.Deleted && heldOf(u) != 0: // The last lookup for an earlier tombstone is still to come.
		return endUnclear, heldOf(u)
	case cur.Deleted:
		return endDeleted, 0
	case cs.mayHaveUndatedUse(slot, cur.Version):
		// The element is from before the agents ran, so its version does not say when it was last used.
		how = endUnclear
	case e.Version == cur.Version && now-max(m.Keys.History(slot).Since, m.MovedAt(), cs.Preexisting.watched) < int64(m.Options.Refresh):
		// The entry has expired by its version, but this host got or read it only a moment ago. The
		// element may then be in use in spite of the old version: a clock was behind, this host was
		// suspended, or the agent has just started.
		how = endUnclear
	case e.Version == cur.Version:
		how = endExpired
	case cs.mayUseHere(slot, cur.Version.Member, now):
		// This host owns the connection or may be using it, and the deleting member did not know of
		// that use.
		how = endUnclear
	case cs.Owners.isAbsent(e.Version.Member):
		how = endByProxy
	case cs.mayMoveHere():
		how = endElsewhere
	case m.Standby.Incoming() && m.Options.Connects():
		// This host is taking over the traffic, and the old host deletes entries without knowing
		// which are in use here.
		how = endByProxy
	default:
		return endDeleted, 0
	}
	// A standby may delay the write of cur until a takeover. The element then has an older value, whose
	// difference from cur would be mistaken for a use. Such an element is deleted without a lookup.
	if m.Keys.Base(slot) != engine.Absent && !m.Closed && !m.Backlog.HoldsBack(slot) {
		held = m.Moved(slot)
		if held == 0 {
			held = m.Values.HeldFingerprint(engine.ContentOf(cur))
		}
		if how == endElsewhere && m.Options.Refresh == 0 && m.Keys.Waits(slot) {
			// cur is not written yet, so an unused element still has the value of an earlier entry.
			// Compare with that value.
			held = m.Keys.Base(slot)
		}
	}
	return how, held
}

// endedByProgram reports whether the tombstone e cannot be an expiry of the connection in cur. An expiry
// has the version of cur, or an old version that this host has missed.
func (cs *Conns) endedByProgram(cur, e crdt.Entry, now int64) bool {
	o := &cs.m.Options
	tooYoung := cs.booted != 0 && e.Version.Time.Age(cs.booted+now) < o.Expire
	return o.Connects() && e.Version != cur.Version && tooYoung
}

// mayHaveUndatedUse reports whether the entry in slot, with the version v, is pre-existing, and
// whether a lookup can show a use that v does not.
func (cs *Conns) mayHaveUndatedUse(slot crdt.Slot, v crdt.Version) bool {
	m := cs.m
	o := &m.Options
	foundHere := v.Time.IsFound() && (v.Member == m.Member || cs.keys.alsoPreexisting(slot))
	undated := foundHere || (v.Time.IsPreexisting() && o.Expire > 0)
	if !undated {
		return false
	}
	timeShowsUse := o.Refresh > 0 && !m.Values.Untimed()
	return o.EndsByOthers() || timeShowsUse
}

// mayUseHere reports whether the entry in slot is part of a connection that this host owns or may
// be using. The argument owner is the member that the entry names.
func (cs *Conns) mayUseHere(slot crdt.Slot, owner string, now int64) bool {
	m := cs.m
	if !m.Options.Connects() || m.Standby.Idle() {
		return false
	}
	return owner == m.Member || cs.Uses.mayBeInUse(slot, cs.Preexisting.imported, m.Standby.TookOver, now)
}

// mayMoveHere reports whether the packets of another host's connection may move to this host at any
// time, and make it the owner.
func (cs *Conns) mayMoveHere() bool {
	o := &cs.m.Options
	bothDirections := o.Updates == policy.FateSpread && !o.SendOnly
	return o.IdleTimeout > 0 && !cs.m.Standby.Idle() && bothDirections
}

// deleteUnused schedules a lookup of a key whose entry is deleted. The element is then deleted
// unless a program uses it. The argument held is the fingerprint of the element if it is unused,
// and how is the cause of the delete.
func (cs *Conns) deleteUnused(slot crdt.Slot, key []byte, held engine.Fingerprint, how endCause, now int64) *engine.UnsettledKey {
	m := cs.m
	if how == endElsewhere && m.Unsettled.Find(key) == nil {
		return cs.LastLookups.add(slot, key, held, now)
	}
	m.Keys.Unqueue(slot) // A queued write is obsolete, because the key's entry is deleted.
	m.Unsettled.Again(key, now)
	u := m.Unsettled.Add(key, now)
	setHeld(u, held)
	delayOf(u).endedAt = now
	switch kept := cs.keys.last(parentUsedAt, slot); {
	case how == endUnclear:
		m.Unsettled.Schedule(u, now+int64(m.Options.Refresh))
	case m.Options.Expire > 0 && cs.Uses.mayExpire(slot):
		delayOf(u).endedAt = 0
	case m.Options.Expire > 0 && how == endExpired && kept != 0:
		m.Unsettled.Schedule(u, max(now+engine.LookupDelay, kept+int64(m.Options.Expire)))
	}
	m.Postpone(slot)
	return u
}

// delayedDelete is the note of an unsettled key whose entry is a tombstone, and whose element stays until
// a lookup has shown whether a program uses it.
type delayedDelete struct {
	held           engine.Fingerprint // The element has this HeldFingerprint if it is unused.
	events         int                // held is valid while UnsettledKey.Events has this value.
	endedAt        int64              // The delete began to wait at this boot time.
	endedByProgram bool               // The delete is no expiry, but a program's delete of a connection.
}

// spared is the value of delayedDelete.held for an element that has turned out to be in use.
const spared = engine.Absent

func delayOf(u *engine.UnsettledKey) *delayedDelete { return engine.MakeNote[delayedDelete](u) }

// heldOf returns delayedDelete.held, or 0 if no delete of the key waits. u may be nil.
func heldOf(u *engine.UnsettledKey) engine.Fingerprint {
	if d := engine.Note[delayedDelete](u); d != nil && d.events == u.Events {
		return d.held
	}
	return 0
}

func setHeld(u *engine.UnsettledKey, held engine.Fingerprint) {
	d := delayOf(u)
	d.held, d.events = held, u.Events
}

// onlyAwaitsDelete reports whether the delete of a key waits, and no use has shown so far. u may be nil.
func onlyAwaitsDelete(u *engine.UnsettledKey) bool {
	held := heldOf(u)
	return held != 0 && held != spared
}

// AwaitsDelete reports whether the agent is about to delete an element, unless a last lookup shows a use.
func (e *LastLookups) AwaitsDelete(key []byte) bool { return onlyAwaitsDelete(e.m.Unsettled.Find(key)) }

// Unused returns the HeldFingerprint that an element has if its delete waits and it is unused, or 0.
func (e *LastLookups) Unused(key []byte) engine.Fingerprint { return heldOf(e.m.Unsettled.Find(key)) }

// Delays postpones the lookup that precedes a dependent's delete, and reports whether it did. The lookup
// waits until the agent knows all uses of parents up to the time of the delete.
func (e *LastLookups) Delays(u *engine.UnsettledKey, now int64) bool {
	delays := onlyAwaitsDelete(u) && e.uses.parentsKnownUntil() <= delayOf(u).endedAt
	if delays {
		e.m.Unsettled.Schedule(u, now+parentDelay)
	}
	return delays
}

// HidesChanges reports whether an unsettled key may have a change that other members do not know.
// An element that only waits for its delete has no such change, and can wait for many seconds.
func (e *LastLookups) HidesChanges() bool {
	if e.m.Unsettled.Len() == 0 {
		return false
	}
	for _, u := range e.m.Unsettled.All() {
		if !onlyAwaitsDelete(u) || u.HidesWrite() {
			return true
		}
	}
	return false
}

// spare notes that an element is in use although its entry is deleted. It schedules a lookup, which
// publishes the element again.
func (e *LastLookups) spare(u *engine.UnsettledKey, now int64) {
	setHeld(u, spared)
	e.m.Unsettled.Hasten(u, now)
	e.spared = append(e.spared, u)
}

// Reviving reports whether an element whose entry is deleted has turned out to be in use, and is
// not published again yet. Until it is, the agent does not know which dependents it needs.
func (e *LastLookups) Reviving() bool {
	e.spared = slices.DeleteFunc(e.spared, func(u *engine.UnsettledKey) bool { return u.IsSettled() || heldOf(u) != spared })
	return len(e.spared) > 0
}
