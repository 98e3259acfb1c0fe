package reconcile

import (
	"bytes"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

// Implied expiry ends four kinds of entries, which no program will end:
//
//   - Abandoned: the owner is absent, see owners.go.
//   - Released: the agent's timer has deleted an element that referred to this one. The program's own callback would
//     have deleted both. What a program's callback leaves is never released, so a wrong link cannot harm a host that
//     has taken over no connection. Or another member's entry has replaced an element of this host that referred to this one.
//   - Stranded: the owner's program has deleted a kept element, the agent has restored it, and nothing refers to it.
//     See Remnants.received. While a link leads to no element, nothing is stranded.
//   - Discarded: a standby has found the connection, and its program has removed it. The active host withholds such a leftover, so
//     its cleanup would never see it. If that host does have the element, it refuses the delete.
//
// Several connections can share a kept element, and an idle connection does not call Keep. So a kept entry ends only after a
// survey has shown that no other entry refers to it. The caller makes a survey when WantsMarkPhase says so: it passes what each
// IsRoot entry refers to to Refer, and then calls Surveyed.
//
// HAZARD: the agent restarts before a stranded entry ends, or packets can change the entry's map (Options.Refresh). The entry then stays
// until a program deletes it or the owner is absent.

// Remnants decides when implied expiry ends an entry.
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
	wanted bool  // an entry waits for a survey
	marked int64 // boot: when the latest complete survey began
}

// end returns the version of the tombstone if implied expiry ends a live entry now (boot, and as wall time).
func (r *ImpliedExpiry) end(slot crdt.Slot, e crdt.Entry, wall, now int64) (v crdt.Version, ends bool) {
	if !r.options.impliesExpiry() || r.array {
		return v, false
	}
	timeout := r.options.IdleTimeout
	// While a handover lasts, a stranded entry gets its full time: what refers to it may still be on its way.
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
		due := max(at, r.keys.last(parentUsedAt, slot)) + int64(timeout/2) // what refers to it has arrived by then
		return byProxy(e.Version), now >= due && r.isUnreferred(slot, due)
	}
	since := r.owners.abandoned(slot, e, wall)
	absent := time.Duration(now - since)
	// The survey begins early, so that all elements of a connection end together.
	if since == 0 || absent < timeout/2 || !r.isUnreferred(slot, since) {
		return v, false
	}
	return byProxy(e.Version), absent >= timeout && ageOf(e.Version, wall) >= timeout
}

// isDiscarded reports whether this host has lacked a connection that it had found for Options.IdleTimeout at now (boot), while
// another host was active. Any sooner, a takeover must still restore the connection.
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

// mayBeStatic reports whether only the entries that refer to an element show that it is a part of a connection. With
// Options.Refresh, a program's write can go unnoticed.
func (r *ImpliedExpiry) mayBeStatic() bool { return r.options.Kept > 0 && r.options.Refresh == 0 }

// isUnreferred reports whether a survey after some time (boot) has found no entry that refers to this one. If not, it wants another.
func (r *ImpliedExpiry) isUnreferred(slot crdt.Slot, after int64) bool {
	if r.options.Kept == 0 || r.marked > max(after, r.keys.last(parentUsedAt, slot)) {
		return true
	}
	r.wanted = true
	return false
}

// released returns when (boot) an entry was released; 0 if it was not, or was used or kept since.
func (r *ImpliedExpiry) released(slot crdt.Slot) int64 {
	if at := r.keys.last(releasedAt, slot); at >= max(r.keys.last(parentUsedAt, slot), r.keys.last(usedHere, slot)) {
		return at
	}
	return 0
}

// received notes an entry of another member's store that has won at some time (boot). It may restore what its owner's program has deleted:
//
//   - missing: an earlier run has left no state, and has written the entry since this host booted. The kernel map has other elements, but
//     not this one.
//   - released: the outgoing host of a handover has removed the element.
func (r *ImpliedExpiry) received(slot crdt.Slot, missing, released bool, at int64) {
	if missing {
		r.strand(slot, at)
	} else if released {
		r.strandIfDependent(slot, at)
	}
}

// strandIfDependent is strand, but what no connection has ever kept, such as a port forward, stays.
func (r *ImpliedExpiry) strandIfDependent(slot crdt.Slot, at int64) {
	if r.keys.last(parentUsedAt, slot) != 0 {
		r.strand(slot, at)
	}
}

// releaseIfDependent notes at some time (boot) that the incoming host of a handover restores a kept element. Its keeper may stay
// deleted, because the outgoing host passes the ownership of each map's entries on separately.
func (r *ImpliedExpiry) releaseIfDependent(slot crdt.Slot, at int64) {
	if r.mayBeStatic() && r.options.impliesExpiry() && r.keys.last(parentUsedAt, slot) != 0 {
		r.keys.advance(releasedAt, slot, at)
	}
}

// recallDependents notes which elements the restored entries refer to, for strandIfDependent. A survey would come after the first exchange.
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

// strand notes at some time (boot) that an element stays only for the entries that refer to it.
func (r *ImpliedExpiry) strand(slot crdt.Slot, at int64) {
	if r.mayBeStatic() && r.options.impliesExpiry() {
		r.keys.advance(strandedAt, slot, at)
	}
}

// adopt notes that the agent has given an element its own timer.
func (r *ImpliedExpiry) adopt(slot crdt.Slot) {
	if r.options.adoptsTimers() && r.options.impliesExpiry() {
		r.keys.advance(adoptedAt, slot, 1)
		r.adopts = true
	}
}

// Adopts reports whether an element of this kernel map has had the agent's timer.
func (r *ImpliedExpiry) Adopts() bool { return r.adopts }

// RecallAdopts takes an Adopts of the last run that was true. Any restored element may have the agent's timer then.
func (r *ImpliedExpiry) RecallAdopts() {
	for slot := range r.store.Slots() {
		if e, known := r.store.At(slot); known && !e.Deleted {
			r.adopt(slot)
		}
	}
}

// deleting notes a local delete that counts, before it is merged. It returns the version of the tombstone, which is v unless
// the owner is absent.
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

// timingOut notes that the kernel map no longer has the entry in a slot. If the element had the agent's timer, no program
// deletes what it referred to.
func (r *ImpliedExpiry) timingOut(slot crdt.Slot) {
	if e, _ := r.store.At(slot); !e.Deleted && r.keys.last(adoptedAt, slot) != 0 {
		r.out.TimedOut = append(r.out.TimedOut, crdt.Entry{Key: bytes.Clone(e.Key), Value: bytes.Clone(e.Value), Version: e.Version})
	}
}

// replacing notes that e is about to be merged with cur, whose element this host has found, owns or is taking over. If e wins,
// no program will delete what only that element referred to.
func (r *ImpliedExpiry) replacing(cur, e crdt.Entry, values *Values) {
	if r.options.impliesExpiry() && e.Compare(cur) > 0 && !values.Same(contentOf(cur), contentOf(e)) {
		r.out.TimedOut = append(r.out.TimedOut, crdt.Entry{Key: bytes.Clone(cur.Key), Value: bytes.Clone(cur.Value), Version: cur.Version})
	}
}

// ended notes that the entry in a slot was deleted. The next element is of another connection.
func (r *ImpliedExpiry) ended(slot crdt.Slot) {
	if r.options.IdleTimeout > 0 {
		r.keys.reset(adoptedAt, slot)
		r.keys.reset(strandedAt, slot)
		r.keys.reset(releasedAt, slot)
		r.keys.reset(stoppedCopyAt, slot)
	}
}

// Release notes that an entry of Ready.TimedOut, or a released one, referred to key. It returns the key's entry and true if the
// caller must release what that entry refers to.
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

// WantsMarkPhase reports whether an entry has waited for a survey since the last call.
func (r *ImpliedExpiry) WantsMarkPhase() bool {
	wanted := r.wanted
	r.wanted = false
	return wanted
}

// IsRoot returns the entry in a slot and true if it stays at wall and now (boot), whatever refers to it.
func (r *ImpliedExpiry) IsRoot(slot crdt.Slot, wall, now int64) (crdt.Entry, bool) {
	e, known := r.store.At(slot)
	if !known || e.Deleted || r.released(slot) != 0 {
		return e, false
	}
	since := r.owners.abandoned(slot, e, wall)
	return e, since == 0 || time.Duration(now-since) < r.options.IdleTimeout/2 // the owner's agent may only be restarting
}

// Refer notes that an entry that stays refers to key, in a survey that began at some time (boot). It returns the key's entry and
// true if the caller must pass on what that entry refers to.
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

// Surveyed notes that the survey is complete that began at some time (boot).
func (r *ImpliedExpiry) Marked(began int64) { r.marked = max(r.marked, began) }
