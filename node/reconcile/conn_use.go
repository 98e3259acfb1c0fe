package reconcile

import (
	"bytes"
	"cmp"
	"math"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

// A program ends what has been idle for at least four times Options.Refresh. So if this member knows of all
// uses until lateRefreshes ago, an idle element that another one deletes is not in use here.
const lateRefreshes = 3

// Uses knows which elements programs of this host use, and which of the others are kept by one that is in
// use. It answers, and Map refreshes and deletes.
//
// A use is a change of an element between two sights of it, other than by this member. The times in the
// element cannot prove one: they may have come from a host whose clock is wrong, or from before this host's was
// set. So what Uses knows depends on no wall clock, and each use counts once.
type Uses struct {
	options  *Options
	values   *Values
	keys     *keyTable
	activity *Activity

	firstWatermark, watermark int64 // boot: from the one to the other, Map.Keep was called for all uses; 0: not yet
	misled                    bool  // see SetMisled
	written                   int64 // boot: when a program last wrote an element
	changed                   int64 // boot: when a scan last saw a use
}

// A sight stands for what an element held when this member last read or wrote it; 0: that is not known.
type snapshot uint32

const (
	snapshotKnown       snapshot = 1 << iota // set in each sight of an element
	snapshotUnpublished                      // a program has used the element, and no version says so
)

// useTime names one of the times that are remembered of an element.
type useTime uint8

const (
	usedHere        useTime = iota // a program of this host used it, or one that refers to it
	parentUsedAt                   // a program of any host used one that refers to it
	sameSince                      // if Values.untimed: the first of its equal sights
	rankedAt                       // not boot but wall: see Cache.recency
	adoptedAt                      // not 0: the agent gave it its timer, see Remnants
	strandedAt                     // the agent restored it after its owner's program had deleted it; see Remnants
	releasedAt                     // an element with such a timer that referred to it was deleted
	rewrittenAt                    // a program gave it another value during a handover, see reuse.go
	hadAt                          // the agent noted that the kernel map has had it, see Leftovers
	stoppedCopyAt                  // it turned out to be the copy of an earlier run, see found_timers.go
	lapsesAt                       // the host stops defending it, see found_timers.go
	discardedAt                    // a standby first lacked it, see Remnants
	undoneAt                       // the incoming host of a handover undid its program's delete, see Owners.hasEndedHere
	parentDeletedAt                // the agent deleted an unused element that referred to it, see Endings
	neededAt                       // A connection whose deadline had not passed referred to the entry, see Deadlines.
	expiredAt                      // A sweep has found the entry in a connection whose deadline has passed.
	graceAt                        // As for expiredAt, but the owner may still publish a later deadline.
	orphanedAt                     // The entry has lost its connection, see orphans.go.
	takenAt                        // a program gave it another value, see Restorer
	useTimes
)

func snapshotOf(f fingerprint) snapshot { return snapshot(f>>32)&^snapshotUnpublished | snapshotKnown }

// shows returns the sight of an element.
func (u *Uses) shows(kernel Content) snapshot {
	if u.values.untimed() {
		return snapshotOf(u.values.whole(kernel))
	}
	return snapshotOf(u.values.heldFingerprint(kernel))
}

// saw notes what an element held at some time (boot), and reports whether a use of it is untold. If there
// is no earlier sight, unused counts as that.
func (u *Uses) saw(slot crdt.Slot, is, unused snapshot, at int64) bool {
	was := u.keys.seen(slot)
	if u.values.untimed() && was&^snapshotUnpublished != is {
		u.keys.advance(sameSince, slot, at)
	}
	if cmp.Or(was&^snapshotUnpublished, unused) != is {
		u.keys.advance(usedHere, slot, at)
		u.changed = max(u.changed, at)
		was = snapshotUnpublished
	}
	u.keys.see(slot, is|was&snapshotUnpublished)
	return was&snapshotUnpublished != 0
}

// inserted notes that a program has written an element at some time (boot). If others keep such elements, nothing
// else may ever show that it is this host's.
func (u *Uses) inserted(slot crdt.Slot, c Content, at int64) {
	u.keys.reset(stoppedCopyAt, slot)
	if u.keys.reset(strandedAt, slot); c.Present {
		u.written = max(u.written, at)
	}
	if u.options.Kept > 0 && c.Present && u.keys.last(parentUsedAt, slot) == 0 {
		u.keys.advance(usedHere, slot, at)
	}
}

// Latest returns when (boot) a program of this host last wrote or used an element; 0: not since the agent started. A delete is no use.
func (u *Uses) Latest() int64 { return max(u.written, u.changed) }

// isOrphan reports whether a program of this host has written an element that nothing has ever kept, nor shown in use.
func (u *Uses) isOrphan(slot crdt.Slot) bool {
	return u.options.Kept > 0 && u.options.Refresh == 0 && u.keys.last(usedHere, slot) != 0 && u.keys.last(parentUsedAt, slot) == 0
}

// told notes that a version says all that is known of the use of an element.
func (u *Uses) published(slot crdt.Slot) { u.keys.see(slot, u.keys.seen(slot)&^snapshotUnpublished) }

// wrote notes that this member has written an entry of the store to the kernel map, which then held kernel.
func (u *Uses) wrote(slot crdt.Slot, store *crdt.Store, kernel Content) {
	if u.options.Refresh == 0 || u.values.untimed() || !kernel.Present { // the element has local fields of its own
		u.keys.see(slot, 0)
	} else if e, _ := store.At(slot); bytes.Equal(kernel.Value, e.Value) {
		u.keys.see(slot, u.shows(kernel))
	} else {
		u.keys.see(slot, u.shows(kernel)|u.keys.seen(slot)&snapshotUnpublished)
	}
}

// reread notes that an element reads differently now, which the next sight must not take for a use.
func (u *Uses) reread(slot crdt.Slot, was, is Content) {
	if seen := u.keys.seen(slot); seen&^snapshotUnpublished == u.shows(was) {
		u.keys.see(slot, u.shows(is)|seen&snapshotUnpublished)
	}
}

// Altered notes that the agent has added to the counters of an element, which the next scan must not take for a use.
func (u *Uses) Altered(slot crdt.Slot) {
	if u.values.untimed() && u.options.OneHost {
		u.keys.see(slot, u.keys.seen(slot)&snapshotUnpublished)
	}
}

// used reports whether a program of this host has used an element since its entry came
// about. kernel was read at some time (boot, and as wall time) and is the same as e.
func (u *Uses) used(slot crdt.Slot, e crdt.Entry, kernel Content, at, wall int64) bool {
	is := u.shows(kernel)
	if u.values.untimed() {
		return u.saw(slot, is, is, at)
	}
	if is == u.keys.seen(slot) { // as most idle elements
		return false
	}
	if u.values.holds(kernel, contentOf(e)) {
		u.saw(slot, is, is, at)
		u.published(slot)
		return false
	}
	if !u.saw(slot, is, snapshotOf(u.keys.moved(slot)), at) {
		return false
	}
	// Another host may have used it later. Only clocks can tell, and not if the version lies in the future.
	packet, _ := u.values.later(kernel.Value, e.Value)
	return packet == 0 || packet > madeAt(e.Version) || madeAt(e.Version) > wall
}

// mayBeInUse reports whether programs of this host have used an element lately, or one that refers to
// it. It is also true if that is not known: the agent stalled, has just started, or has not scanned since tookOver (boot). found
// means that it has found elements at its start: only the second scan shows which of these are kept.
func (u *Uses) mayBeInUse(slot crdt.Slot, found bool, tookOver, now int64) bool {
	if u.options.Kept > 0 && (found && u.watermark <= u.firstWatermark || u.watermark < tookOver) {
		return true
	}
	lately, last := lateRefreshes*int64(max(u.options.Refresh, u.options.Kept/2)), u.keys.last(usedHere, slot)
	return lately > 0 && (now-u.watermark > lately || last != 0 && now-last < lately)
}

// idle returns for how long an element without times has certainly been idle at a time (boot).
func (u *Uses) idle(slot crdt.Slot, at int64) time.Duration {
	if u.keys.seen(slot) == 0 {
		return 0
	}
	return time.Duration(at - u.keys.last(sameSince, slot))
}

// revives reports whether an element stays although its entry has ended, because a program
// uses it. held is as for deleteUnused; kernel was read at some time (boot).
func (u *Uses) revives(slot crdt.Slot, held fingerprint, kernel Content, at int64) bool {
	switch seen := u.keys.seen(slot); {
	case held == spared:
		return true
	case u.values.untimed():
		changed := seen&^snapshotUnpublished != u.shows(kernel)
		if seen == 0 { // no scan has read the element since the agent wrote it
			changed = u.values.IsBlank != nil && !u.values.IsBlank(kernel.Value)
		}
		return changed || u.idle(slot, at) < u.options.Expire
	default:
		return seen != u.shows(kernel) && u.values.heldFingerprint(kernel) != held
	}
}

// Heard notes that Keep was called for all uses before at (boot) that this host can know of.
func (u *Uses) SetWatermark(at int64) {
	if u.firstWatermark == 0 {
		u.firstWatermark = max(at, 1) // the host may have just booted
	}
	u.watermark = at
}

// SetMisled notes whether Keep may be called with wrong keys. Any element may be in use then.
func (u *Uses) SetMisled(misled bool) { u.misled = misled }

// mayExpire reports whether an element may expire that is old enough: nothing that refers to it, or may refer to it,
// has been in use for that time. What was before the first Heard is not known.
func (u *Uses) mayExpire(slot crdt.Slot) bool {
	if u.options.Kept == 0 {
		return !u.hidden()
	}
	return !u.misled && u.firstWatermark != 0 && u.watermark-max(u.keys.last(parentUsedAt, slot), u.firstWatermark) >= int64(u.options.Expire)
}

// hidden reports whether any element may be in use without showing it.
func (u *Uses) hidden() bool { return u.misled || u.activity.hides(u.firstWatermark, u.watermark) }

// parentsKnownUntil returns until when (boot) it is known what is kept.
func (u *Uses) parentsKnownUntil() int64 {
	if u.options.Kept == 0 {
		return math.MaxInt64
	}
	return u.watermark
}
