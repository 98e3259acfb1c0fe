package reconcile

import (
	"bytes"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

// Implied expiry follows from Options.IdleTimeout. It deletes four kinds of entries, which no program will delete:
//
//   - Abandoned: the owner is absent, see conn_owners.go.
//   - Released: the agent's timer has deleted a parent of the entry, where the program's own callback would have deleted both.
//     What a program's callback leaves behind is never released, so a wrong link cannot harm a host that has taken over no
//     connection. An entry is also released if another member's entry has replaced its parent on this host.
//   - Stranded: the owner's program has deleted a dependent, the agent has restored it, and it has no parent. See
//     ImpliedExpiry.received. While a link leads to no element, nothing is stranded.
//   - Discarded: the connection pre-existed on a standby, and the program there has removed it. The active host withholds such
//     a stale connection, so its cleanup would never see it. If that host does have the element, it refuses the delete.
//
// Several connections can share a dependent, and an idle connection causes no call of Keep. So a dependent is deleted only
// after a mark phase, as of a garbage collector, has shown that no other entry refers to it. The caller runs one when
// WantsMarkPhase says so: it passes the dependents of each IsRoot entry to Mark, and then calls Marked.
//
// HAZARD: the agent restarts before a stranded entry is deleted, or packets can change the entry's map (Options.Refresh). The
// entry then stays until a program deletes it or the owner is absent.

// ImpliedExpiry decides when the agent deletes an entry that no program will delete.
type ImpliedExpiry struct {
	options     *Options
	store       *crdt.Store
	keys        *keyTable
	owners      *Owners
	uses        *Uses
	preexisting *Preexisting
	stamps      *Stamps
	out         *Ready
	array       bool

	adopts bool  // an element of this kernel map has had the agent's timer
	wanted bool  // an entry waits for a mark phase
	marked int64 // boot time: when the latest complete mark phase began
}

// end reports whether implied expiry deletes the live entry e now, and returns the version of the tombstone. wall is now as
// wall time.
func (r *ImpliedExpiry) end(slot crdt.Slot, e crdt.Entry, wall, now int64) (v crdt.Version, ends bool) {
	if !r.options.impliesExpiry() || r.array {
		return v, false
	}
	timeout := r.options.IdleTimeout
	// While a handover lasts, a stranded entry gets its full time: its parent may still be on its way.
	waits := r.owners.standby.incoming && r.keys.last(strandedAt, slot) != 0
	if at := r.released(slot); at != 0 && !waits {
		switch {
		case r.owners.isAbsent(e.Version.Member), e.Version.Member == r.owners.member:
			return byProxy(e.Version), r.isUnreferred(slot, at)
		case r.options.Deletes == FateSpread && !r.owners.standby.now:
			return crdt.Version{Time: e.Version.Time.Next(), Member: r.owners.member}, r.isUnreferred(slot, at)
		}
	}
	if r.options.movesTimers() && r.preexisting.isOwnCopy(slot, e) {
		return byProxy(e.Version), r.preexisting.copyTimedOut(slot, now) && r.isUnreferred(slot, 0)
	}
	if r.isDiscarded(slot, e, now) {
		return r.stamps.afterPreexisting(e.Version), true
	}
	if at := r.keys.last(strandedAt, slot); at != 0 && e.Version.Member == r.owners.member && !r.uses.misled {
		due := max(at, r.keys.last(parentUsedAt, slot)) + int64(timeout/2) // Any parent has arrived by then.
		return byProxy(e.Version), now >= due && r.isUnreferred(slot, due)
	}
	since := r.owners.abandoned(slot, e, wall)
	absent := time.Duration(now - since)
	// The mark phase is requested early, so that all elements of a connection are deleted together.
	if since == 0 || absent < timeout/2 || !r.isUnreferred(slot, since) {
		return v, false
	}
	return byProxy(e.Version), absent >= timeout && ageOf(e.Version, wall) >= timeout
}

// isDiscarded reports whether a connection that pre-existed on this standby has been missing here for Options.IdleTimeout,
// while another host was active. Any sooner, a takeover must still restore the connection.
func (r *ImpliedExpiry) isDiscarded(slot crdt.Slot, e crdt.Entry, now int64) bool {
	standby := r.owners.standby
	if !standby.Idle() || !standby.otherActive || r.mayBeStatic() || r.keys.prior(slot) != absence || !isPreexisting(e.Version) || e.Version.Member != r.owners.member {
		r.keys.reset(discardedAt, slot)
		return false
	}
	if r.keys.last(discardedAt, slot) == 0 {
		r.keys.advance(discardedAt, slot, now)
	}
	return time.Duration(now-r.keys.last(discardedAt, slot)) >= r.options.IdleTimeout
}

// mayBeStatic reports whether only a parent can show that an element of this map is part of a connection, and not a static
// entry such as a port forward. With Options.Refresh it is false, because a program's write can go unnoticed.
func (r *ImpliedExpiry) mayBeStatic() bool { return r.options.Kept > 0 && r.options.Refresh == 0 }

// isUnreferred reports whether a mark phase that began later than the boot time after has found no parent of an entry. If not,
// it requests another mark phase.
func (r *ImpliedExpiry) isUnreferred(slot crdt.Slot, after int64) bool {
	if r.options.Kept == 0 || r.marked > max(after, r.keys.last(parentUsedAt, slot)) {
		return true
	}
	r.wanted = true
	return false
}

// released returns the boot time at which an entry was released. It returns 0 if the entry was not released, or if it or a
// parent has been used since.
func (r *ImpliedExpiry) released(slot crdt.Slot) int64 {
	if at := r.keys.last(releasedAt, slot); at >= max(r.keys.last(parentUsedAt, slot), r.keys.last(usedHere, slot)) {
		return at
	}
	return 0
}

// received strands an entry in this member's name that has arrived from another member's store, if it may restore what this
// host's program has deleted. There are two such cases:
//
//   - missing: an earlier run has written the entry since this host booted, and has left no state. The kernel map has other
//     elements, but not this one.
//   - released: the outgoing host of a handover has removed the element.
func (r *ImpliedExpiry) received(slot crdt.Slot, missing, released bool, at int64) {
	if missing {
		r.strand(slot, at)
	} else if released {
		r.strandIfDependent(slot, at)
	}
}

// strandIfDependent is strand for an entry that has had a parent. Any other entry, such as a port forward, stays.
func (r *ImpliedExpiry) strandIfDependent(slot crdt.Slot, at int64) {
	if r.keys.last(parentUsedAt, slot) != 0 {
		r.strand(slot, at)
	}
}

// releaseIfDependent releases a dependent that the incoming host of a handover restores. Its parent may stay deleted, because
// the outgoing host passes on the entries of each map separately.
func (r *ImpliedExpiry) releaseIfDependent(slot crdt.Slot, at int64) {
	if r.mayBeStatic() && r.options.impliesExpiry() && r.keys.last(parentUsedAt, slot) != 0 {
		r.keys.advance(releasedAt, slot, at)
	}
}

// recallDependents marks the dependents of all restored entries, for strandIfDependent. A mark phase would come too late, after
// the first exchange with other members.
func (r *ImpliedExpiry) recallDependents(l Links) {
	for e := range r.store.All() {
		if e.Deleted {
			continue
		}
		for to, key := range l.dependents(e) {
			if slot, known := to.Store.Find(key); known && to.options.impliesExpiry() {
				to.keys.advance(parentUsedAt, slot, 1)
			}
		}
	}
}

// strand notes that a dependent stays only as long as a parent refers to it, from the boot time at on.
func (r *ImpliedExpiry) strand(slot crdt.Slot, at int64) {
	if r.mayBeStatic() && r.options.impliesExpiry() {
		r.keys.advance(strandedAt, slot, at)
	}
}

// adopt notes that the agent has given an element the agent's timer, in place of the program's.
func (r *ImpliedExpiry) adopt(slot crdt.Slot) {
	if r.options.adoptsTimers() && r.options.impliesExpiry() {
		r.keys.advance(adoptedAt, slot, 1)
		r.adopts = true
	}
}

// Adopts reports whether an element of this kernel map has had the agent's timer.
func (r *ImpliedExpiry) Adopts() bool { return r.adopts }

// RecallAdopts notes that Adopts was true in the agent's earlier run. Any restored element may then have the agent's timer.
func (r *ImpliedExpiry) RecallAdopts() {
	for slot := range r.store.Slots() {
		if e, known := r.store.At(slot); known && !e.Deleted {
			r.adopt(slot)
		}
	}
}

// deleting notes a program's delete that counts, before it is merged. It returns the version of the tombstone: v, or that of a
// delete by proxy if the owner is absent.
func (r *ImpliedExpiry) deleting(key []byte, v crdt.Version) crdt.Version {
	if !r.options.OneHost || !r.options.owned() {
		return v
	}
	slot, known := r.store.Find(key)
	if !known {
		return v
	}
	e, _ := r.store.At(slot)
	r.timingOut(slot)
	if r.owners.isAbsent(e.Version.Member) {
		return byProxy(e.Version)
	}
	return v
}

// timingOut adds the entry in a slot to Ready.TimedOut if its element is gone and had the agent's timer. No program deletes the
// dependents of such an element.
func (r *ImpliedExpiry) timingOut(slot crdt.Slot) {
	if e, _ := r.store.At(slot); !e.Deleted && r.keys.last(adoptedAt, slot) != 0 {
		r.out.TimedOut = append(r.out.TimedOut, crdt.Entry{Key: bytes.Clone(e.Key), Value: bytes.Clone(e.Value), Version: e.Version})
	}
}

// replacing adds cur to Ready.TimedOut if e is about to replace it with another value. The element of cur pre-existed on this
// host, belongs to it or is being taken over. No program will delete the dependents that only this element referred to.
func (r *ImpliedExpiry) replacing(cur, e crdt.Entry, values *Values) {
	if r.options.impliesExpiry() && e.Compare(cur) > 0 && !values.Same(contentOf(cur), contentOf(e)) {
		r.out.TimedOut = append(r.out.TimedOut, crdt.Entry{Key: bytes.Clone(cur.Key), Value: bytes.Clone(cur.Value), Version: cur.Version})
	}
}

// ended forgets the times of a deleted entry, because the key's next element belongs to another connection.
func (r *ImpliedExpiry) ended(slot crdt.Slot) {
	if r.options.IdleTimeout > 0 {
		r.keys.reset(adoptedAt, slot)
		r.keys.reset(strandedAt, slot)
		r.keys.reset(releasedAt, slot)
		r.keys.reset(stoppedCopyAt, slot)
	}
}

// Release notes that key is a dependent of an entry in Ready.TimedOut, or of a released entry. It returns the key's entry and
// true if the caller must release that entry's dependents, too.
func (r *ImpliedExpiry) Release(key []byte, now int64) (crdt.Entry, bool) {
	slot, known := r.store.Find(key)
	if !known || !r.options.impliesExpiry() || r.released(slot) != 0 {
		return crdt.Entry{}, false
	}
	e, _ := r.store.At(slot)
	if e.Deleted {
		return crdt.Entry{}, false
	}
	r.keys.advance(releasedAt, slot, now)
	if r.preexisting.startedWith(slot, e) { // another host's connection may refer to the same key for a while
		r.keys.advance(strandedAt, slot, now)
	}
	r.wanted = true
	return e, true
}

// WantsMarkPhase reports whether an entry has asked for a mark phase since the last call.
func (r *ImpliedExpiry) WantsMarkPhase() bool {
	wanted := r.wanted
	r.wanted = false
	return wanted
}

// IsRoot returns the entry in a slot, and whether it is a root of the mark phase: an entry that stays even without a parent.
// wall and now are the present.
func (r *ImpliedExpiry) IsRoot(slot crdt.Slot, wall, now int64) (crdt.Entry, bool) {
	e, known := r.store.At(slot)
	if !known || e.Deleted || r.released(slot) != 0 {
		return e, false
	}
	since := r.owners.abandoned(slot, e, wall)
	return e, since == 0 || time.Duration(now-since) < r.options.IdleTimeout/2 // the owner's agent may only be restarting
}

// Mark notes that key is a dependent of an entry that stays, in the mark phase that began at the boot time began. It returns
// the key's entry and true if the caller must mark that entry's dependents, too.
func (r *ImpliedExpiry) Mark(key []byte, began, wall, now int64) (crdt.Entry, bool) {
	slot, known := r.store.Find(key)
	if !known {
		return crdt.Entry{}, false
	}
	e, root := r.IsRoot(slot, wall, now)
	if e.Deleted {
		return crdt.Entry{}, false
	}
	followed := root || r.keys.last(parentUsedAt, slot) >= began && r.released(slot) == 0
	r.keys.reset(releasedAt, slot)
	r.keys.advance(parentUsedAt, slot, now)
	return e, !followed
}

// Marked notes that the mark phase that began at the boot time began is complete.
func (r *ImpliedExpiry) Marked(began int64) { r.marked = max(r.marked, began) }
