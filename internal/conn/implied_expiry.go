package conn

import (
	"bytes"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
)

// Implied expiry is the cleanup that Options.IdleTimeout turns on, without Options.Expire. It
// deletes four kinds of entries, which no program will delete:
//
//   - Abandoned: the owner is absent, and no other host has used the entry for Options.IdleTimeout.
//     See owners.go.
//   - Released: a dependent whose parent was deleted by a bpf_timer that the agent had set up. Such
//     a timer runs the agent's callback, which deletes one element, where the program's own
//     callback would have deleted both. What a program's callback leaves behind is never released,
//     so a wrongly configured link cannot harm a host that has taken over no connection. A
//     dependent is also released if another member's entry has replaced its parent on this host.
//   - Stranded: the owner's program has deleted a dependent, the agent has restored it, and it has
//     no parent. See ImpliedExpiry.received. While a link leads to no element, and so may be
//     configured wrongly, nothing is deleted as stranded.
//   - Discarded: a standby had the connection before its agent ran, and the program there has since
//     removed it. The active host keeps such a stale connection out of its kernel map, so its program
//     would never delete it. If the active host does have the element, it refuses the delete.
//
// Several connections can share a dependent, and Conns.Keep is called only for a parent in use, not
// for an idle one. So a dependent is deleted only after a mark phase, as of a garbage collector,
// has shown that no other entry refers to it. The caller runs one when WantsMarkPhase says so: for
// each entry that IsRoot accepts, it passes the dependents to Mark. Then it calls Marked.
//
// HAZARD: the agent restarts before a stranded entry is deleted, or packets can change the entry's
// map (Options.Refresh). The entry then stays until a program deletes it or the owner is absent.

// ImpliedExpiry decides when the agent deletes an entry that no program will delete.
type ImpliedExpiry struct {
	m           *policy.Map
	options     *policy.Options
	store       *crdt.Store
	keys        *keyTable
	owners      *Owners
	uses        *Uses
	preexisting *Preexisting

	adopts bool  // the agent has set its own callback on at least one bpf_timer in this kernel map
	wanted bool  // an entry waits for a mark phase
	marked int64 // boot time: when the latest complete mark phase began
}

// end reports whether the entry e must be deleted now because no program will delete it, and
// returns the version of the tombstone. The present is now in boot time, and wall in wall time.
func (r *ImpliedExpiry) end(slot crdt.Slot, e crdt.Entry, wall, now int64) (v crdt.Version, ends bool) {
	if !r.options.ImpliesExpiry() || r.m.Array {
		return v, false
	}
	timeout := r.options.IdleTimeout
	// While this host takes over the traffic of another, a restored dependent without a parent is
	// not deleted early: the parent's entry may still be on its way.
	waits := r.owners.standby.Incoming() && r.keys.last(strandedAt, slot) != 0
	if at := r.released(slot); at != 0 && !waits {
		switch {
		case r.owners.isAbsent(e.Version.Member), e.Version.Member == r.owners.member:
			return e.Version.ByProxy(), r.isUnreferred(slot, at)
		case r.options.Deletes == policy.FateSpread && !r.owners.standby.On():
			return crdt.Version{Time: e.Version.Time.Next(), Member: r.owners.member}, r.isUnreferred(slot, at)
		}
	}
	if r.options.MovesTimers() && r.preexisting.isOwnCopy(slot, e) {
		return e.Version.ByProxy(), r.preexisting.copyTimedOut(slot, now) && r.isUnreferred(slot, 0)
	}
	if r.isDiscarded(slot, e, now) {
		return r.m.AfterPreexisting(e.Version), true
	}
	if at := r.keys.last(strandedAt, slot); at != 0 && e.Version.Member == r.owners.member && !r.uses.misled {
		// The delete waits for half of Options.IdleTimeout. If the dependent has a parent on
		// another host, the parent's entry will have arrived by then.
		due := max(at, r.keys.last(parentUsedAt, slot)) + int64(timeout/2)
		return e.Version.ByProxy(), now >= due && r.isUnreferred(slot, due)
	}
	since := r.owners.abandoned(slot, e, wall)
	absent := time.Duration(now - since)
	// isUnreferred requests a mark phase (a search for parents) once the owner has been absent for
	// half of Options.IdleTimeout. The result is then ready in time to delete the dependents
	// together with their parents.
	if since == 0 || absent < timeout/2 || !r.isUnreferred(slot, since) {
		return v, false
	}
	return e.Version.ByProxy(), absent >= timeout && e.Version.Time.Age(wall) >= timeout
}

// isDiscarded reports whether a connection that pre-existed on this standby has been missing here
// for Options.IdleTimeout, while another host was active. Until that time has passed, a takeover
// must still restore the connection.
func (r *ImpliedExpiry) isDiscarded(slot crdt.Slot, e crdt.Entry, now int64) bool {
	standby := r.owners.standby
	otherHasTraffic := standby.Idle() && standby.OtherActive
	missing := otherHasTraffic && !r.mayBeStatic() && r.keys.Base(slot) == engine.Absent
	discarded := missing && e.Version.Time.IsPreexisting() && e.Version.Member == r.owners.member
	if !discarded {
		r.keys.reset(discardedAt, slot)
		return false
	}
	if r.keys.last(discardedAt, slot) == 0 {
		r.keys.advance(discardedAt, slot, now)
	}
	return time.Duration(now-r.keys.last(discardedAt, slot)) >= r.options.IdleTimeout
}

// mayBeStatic reports whether this is a map of dependents that may also hold static elements, such as
// port forwards. Only a parent then shows that an element belongs to a connection. The result is false
// with Options.Refresh, because a program's write may then count as a mere use, and go unnoticed.
func (r *ImpliedExpiry) mayBeStatic() bool { return r.options.Kept > 0 && r.options.Refresh == 0 }

// isUnreferred reports whether an entry is known to have no parent. In a map of dependents, a
// complete mark phase (a pass over all links) must have begun after the given boot time, and must
// have found no parent. If isUnreferred returns false, it requests another mark phase.
func (r *ImpliedExpiry) isUnreferred(slot crdt.Slot, after int64) bool {
	if r.options.Kept == 0 || r.marked > max(after, r.keys.last(parentUsedAt, slot)) {
		return true
	}
	r.wanted = true
	return false
}

// released returns the boot time at which a dependent lost a parent in a way that makes the agent
// responsible for deleting it. It returns 0 if that has not happened, or if the dependent or a
// parent has been used since.
func (r *ImpliedExpiry) released(slot crdt.Slot) int64 {
	if at := r.keys.last(releasedAt, slot); at >= max(r.keys.last(parentUsedAt, slot), r.keys.last(usedHere, slot)) {
		return at
	}
	return 0
}

// received handles an entry in this member's name that another member has sent. Writing it may
// restore an element that this host's program has deleted, and will not delete again. If so, the
// entry is marked to stay only while a parent refers to it. The arguments name the two cases:
//
//   - missing: the agent published the entry since this host booted, and then restarted without
//     saved state. The kernel map has other elements, but not this one.
//   - released: the host that is handing its traffic over has removed the element, and has passed
//     the entry on to this member.
func (r *ImpliedExpiry) received(slot crdt.Slot, missing, released bool, at int64) {
	if missing {
		r.strand(slot, at)
	} else if released {
		r.strandIfDependent(slot, at)
	}
}

// strandIfDependent marks an entry to be deleted once no parent refers to it, provided that it has
// ever had a parent. Any other entry, such as a static port forward, stays.
func (r *ImpliedExpiry) strandIfDependent(slot crdt.Slot, at int64) {
	if r.keys.last(parentUsedAt, slot) != 0 {
		r.strand(slot, at)
	}
}

// releaseIfDependent marks a dependent to be deleted if no parent refers to it. It is called when the
// agent restores a dependent while this host is taking over another host's traffic. The parent may not
// be restored with the dependent, because the other host hands over the entries of each map separately.
func (r *ImpliedExpiry) releaseIfDependent(slot crdt.Slot, at int64) {
	if r.mayBeStatic() && r.options.ImpliesExpiry() && r.keys.last(parentUsedAt, slot) != 0 {
		r.keys.advance(releasedAt, slot, at)
		r.m.Rechecks.Postpone(slot)
	}
}

// recallDependents notes which entries of the saved state have a parent, so that strandIfDependent
// can tell them from static entries. A regular mark phase would find that out too late, after the
// first entries of other members have arrived.
func (r *ImpliedExpiry) recallDependents(l Links) {
	for e := range r.store.All() {
		if e.Deleted {
			continue
		}
		for to, key := range l.dependents(e) {
			if slot, known := to.m.Store.Find(key); known && to.m.Options.ImpliesExpiry() {
				to.keys.advance(parentUsedAt, slot, 1)
			}
		}
	}
}

// strand marks a dependent to be deleted once no parent refers to it. The argument at is the boot
// time of the marking.
func (r *ImpliedExpiry) strand(slot crdt.Slot, at int64) {
	if r.mayBeStatic() && r.options.ImpliesExpiry() {
		r.keys.advance(strandedAt, slot, at)
	}
}

// adopt notes that the element's bpf_timer has the agent's callback, in place of the program's.
// That callback deletes only the element, so the agent must delete the element's dependents.
func (r *ImpliedExpiry) adopt(slot crdt.Slot) {
	if r.options.AdoptsTimers() && r.options.ImpliesExpiry() {
		r.keys.advance(adoptedAt, slot, 1)
		r.adopts = true
	}
}

// Adopts reports whether the agent has ever replaced the program's callback by its own on a
// bpf_timer in this kernel map.
func (r *ImpliedExpiry) Adopts() bool { return r.adopts }

// RecallAdopts is called at the agent's start if its earlier run had given timers in this kernel
// map the agent's callback. The saved state does not say for which elements, so all of them count
// as having such a timer.
func (r *ImpliedExpiry) RecallAdopts() {
	for slot := range r.store.Slots() {
		if e, known := r.store.At(slot); known && !e.Deleted {
			r.adopt(slot)
		}
	}
}

// deleting notes a program's delete that will be replicated, before it is merged. It returns the
// version of the tombstone. That is v, unless the owner is absent: the tombstone then gets the
// version that the owner would have given it (a delete by proxy).
func (r *ImpliedExpiry) deleting(slot crdt.Slot, v crdt.Version) crdt.Version {
	if !r.options.OneHost || !r.options.Owned() {
		return v
	}
	e, _ := r.store.At(slot)
	r.timingOut(slot)
	if r.owners.isAbsent(e.Version.Member) {
		return e.Version.ByProxy()
	}
	return v
}

// timingOut is called when the element in a slot is gone. If its timer had the agent's callback, no
// program deletes its dependents. timingOut then adds the entry to Ready.TimedOut, so that the
// caller passes the dependents to Release.
func (r *ImpliedExpiry) timingOut(slot crdt.Slot) {
	if e, _ := r.store.At(slot); !e.Deleted && r.keys.last(adoptedAt, slot) != 0 {
		r.m.Out.TimedOut = append(r.m.Out.TimedOut, crdt.Entry{Key: bytes.Clone(e.Key), Value: bytes.Clone(e.Value), Version: e.Version})
	}
}

// replacing adds cur to Ready.TimedOut if the incoming entry e is about to replace cur with another
// value. The caller then passes the dependents of cur to Release, because no program will delete
// those that only the old value referred to. replacing is called if the element pre-existed on this
// host, if this host owns it, or if this host is taking over the traffic.
func (r *ImpliedExpiry) replacing(cur, e crdt.Entry) {
	if r.options.ImpliesExpiry() && e.Compare(cur) > 0 && !r.m.Values.Same(engine.ContentOf(cur), engine.ContentOf(e)) {
		r.m.Out.TimedOut = append(r.m.Out.TimedOut, crdt.Entry{Key: bytes.Clone(cur.Key), Value: bytes.Clone(cur.Value), Version: cur.Version})
	}
}

// ended forgets what implied expiry knew of a deleted entry, such as whether its timer ran the agent's
// callback and when it lost its parent. The key's next element belongs to another connection.
func (r *ImpliedExpiry) ended(slot crdt.Slot) {
	if r.options.IdleTimeout > 0 {
		r.keys.reset(adoptedAt, slot)
		r.keys.reset(strandedAt, slot)
		r.keys.reset(releasedAt, slot)
		r.keys.reset(stoppedCopyAt, slot)
	}
}

// Release notes that the dependent key has lost a parent, and that no program will delete it. The agent
// deletes it if a mark phase finds no other parent. Call Release for the dependents of each entry in
// Ready.TimedOut. If it returns true, call it for the dependents of the returned entry, too.
func (r *ImpliedExpiry) Release(key []byte, now int64) (crdt.Entry, bool) {
	slot, known := r.store.Find(key)
	if !known || !r.options.ImpliesExpiry() || r.released(slot) != 0 {
		return crdt.Entry{}, false
	}
	e, _ := r.store.At(slot)
	if e.Deleted {
		return crdt.Entry{}, false
	}
	r.keys.advance(releasedAt, slot, now)
	r.m.Rechecks.Postpone(slot)
	if r.preexisting.startedWith(slot, e) {
		// This host had the dependent before its agent ran, and another host's connection may refer
		// to the same key for a while. The dependent is also marked as stranded, so that the agent
		// still deletes it when that connection has ended.
		r.keys.advance(strandedAt, slot, now)
	}
	r.wanted = true
	return e, true
}

// WantsMarkPhase reports whether the caller must run a mark phase: a pass over all links that finds
// the dependents which still have a parent. It clears the request.
func (r *ImpliedExpiry) WantsMarkPhase() bool {
	wanted := r.wanted
	r.wanted = false
	return wanted
}

// IsRoot returns the entry in a slot, and whether it is a root of the mark phase: an entry that
// stays even without a parent. The present is now in boot time, and wall in wall time.
func (r *ImpliedExpiry) IsRoot(slot crdt.Slot, wall, now int64) (crdt.Entry, bool) {
	e, known := r.store.At(slot)
	if !known || e.Deleted || r.released(slot) != 0 {
		return e, false
	}
	since := r.owners.abandoned(slot, e, wall)
	// The entry of an absent owner remains a root for half of Options.IdleTimeout, because the
	// owner's agent may only be restarting.
	return e, since == 0 || time.Duration(now-since) < r.options.IdleTimeout/2
}

// Mark notes that the mark phase has reached the dependent key from an entry that will not be
// deleted. The argument began is the boot time at which the phase started. Mark returns the key's
// entry and true if the caller must mark that entry's dependents, too.
func (r *ImpliedExpiry) Mark(key []byte, began, wall, now int64) (crdt.Entry, bool) {
	slot, known := r.store.Find(key)
	if !known {
		return crdt.Entry{}, false
	}
	e, root := r.IsRoot(slot, wall, now)
	if e.Deleted {
		return crdt.Entry{}, false
	}
	markedAlready := !root && r.keys.last(parentUsedAt, slot) >= began && r.released(slot) == 0
	followed := root || markedAlready
	r.keys.reset(releasedAt, slot)
	r.keys.advance(parentUsedAt, slot, now)
	return e, !followed
}

// Marked notes that a mark phase is complete. The argument began is the boot time at which the
// phase started.
func (r *ImpliedExpiry) Marked(began int64) { r.marked = max(r.marked, began) }
