package reconcile

import (
	"bytes"
	"cmp"
	"math"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

// lateRefreshes is by how many periods of Options.Refresh the agent may lag in noticing that this
// host uses an element. A program deletes an element only after at least four such periods without
// a packet. So when another member deletes an element, the element is not in use here if this host
// had not used it up to lateRefreshes periods ago.
const lateRefreshes = 3

// Uses knows which elements the programs of this host use, and which dependents have a parent in
// use. It only answers questions: Conns refreshes and deletes the entries.
//
// An element was used if it has changed between two snapshots, and the agent did not make that change.
// The times in the element cannot prove a use: they may come from a host whose clock is wrong, or from
// before this host's clock was set. So Uses depends on no wall clock, and each use counts once.
type Uses struct {
	options  *Options
	values   *Values
	keys     *keyTable
	activity *Activity
	member   string // this member's ID

	// Every use of a parent between the boot times firstWatermark and watermark was reported to the
	// parent's dependents (Conns.Keep). Both are 0 until the first SetWatermark.
	firstWatermark, watermark int64
	misled                    bool  // any dependent may be in use unnoticed, for example because a link leads to wrong keys
	written                   int64 // boot time: when a program last wrote an element
	changed                   int64 // boot time: when a scan last saw a use
}

// A snapshot is a hash of what an element held when the agent last read or wrote it, with two flag
// bits. 0 means unknown.
type snapshot uint32

const (
	snapshotKnown       snapshot = 1 << iota // set in each snapshot, so that none is 0
	snapshotUnpublished                      // a program has used the element, and no version says so yet
)

// useTime selects one of the boot times that keyTable remembers for an element.
type useTime uint8

const (
	usedHere        useTime = iota // when a program of this host last used the element or a parent of it
	parentUsedAt                   // when a program of any host last used a parent of the element
	sameSince                      // in a map without time fields: the latest time at which a program may have used the element
	keptTrace                      // not a time: the element's trace at the last scan, see Uses.resume
	rankedAt                       // the wall time, not boot time, that decides which entries an LRU map should hold
	adoptedAt                      // not 0: the agent, not a program, has set up the element's timer
	strandedAt                     // when the agent restored the element after its owner's program had deleted it, see ImpliedExpiry
	releasedAt                     // when the dependent lost a parent and was left behind, see ImpliedExpiry.released
	rewrittenAt                    // when a program gave the element another value during a handover, see standby_reuse.go
	hadAt                          // when the agent learned that this kernel map has had the element, see Stale
	stoppedCopyAt                  // when a stopped timer showed that an earlier run replicated the element to this host
	lapsesAt                       // from when this host accepts other hosts' deletes of the pre-existing element
	discardedAt                    // when the kernel map of a standby first lacked the element, see ImpliedExpiry
	undoneAt                       // when the agent undid a program's delete on the incoming host of a handover
	parentDeletedAt                // when the agent deleted an unused parent of the element, see LastLookups
	neededAt                       // when a connection whose deadline had not passed last referred to the entry, see Deadlines
	expiredAt                      // when Restorer.Sweep found that the entry's connection was past its deadline
	graceAt                        // when Restorer.Sweep found a passed deadline that the owner may still extend
	orphanedAt                     // when the connection that the dependent belonged to was deleted
	takenAt                        // when a program overwrote the dependent with a different value, see Restorer
	useTimes
)

func snapshotOf(f fingerprint) snapshot { return snapshot(f>>32)&^snapshotUnpublished | snapshotKnown }

// shows returns the snapshot of an element with the given content.
func (u *Uses) shows(kernel Content) snapshot {
	if u.values.untimed() {
		return snapshotOf(u.values.whole(kernel))
	}
	return snapshotOf(u.values.heldFingerprint(kernel))
}

// saw stores a new snapshot of an element, taken at the boot time at. It reports whether the
// element has a use that no version has published yet. A use is a difference from the previous
// snapshot or, if there is none, from the argument unused: the snapshot that the element would have
// if no program had touched it.
func (u *Uses) saw(slot crdt.Slot, is, unused snapshot, at int64) bool {
	was := u.keys.seen(slot)
	if u.values.untimed() && was&^snapshotUnpublished != is {
		u.keys.advance(sameSince, slot, max(at, 1))
	}
	if cmp.Or(was&^snapshotUnpublished, unused) != is {
		u.keys.advance(usedHere, slot, at)
		u.changed = max(u.changed, at)
		was = snapshotUnpublished
	}
	u.keys.see(slot, is|was&snapshotUnpublished)
	return was&snapshotUnpublished != 0
}

// inserted notes that a program has written an element at the boot time at. For a dependent, the
// write counts as a use, because nothing else may ever show that the element belongs to this host.
func (u *Uses) inserted(slot crdt.Slot, c Content, at int64) {
	u.keys.reset(stoppedCopyAt, slot)
	u.keys.reset(strandedAt, slot)
	if c.Present {
		u.written = max(u.written, at)
	}
	if u.options.Kept > 0 && c.Present && u.keys.last(parentUsedAt, slot) == 0 {
		u.keys.advance(usedHere, slot, at)
	}
}

// Latest returns the boot time at which a program of this host last wrote or used an element, or 0
// if none has since the agent started. A delete is not a use.
func (u *Uses) Latest() int64 { return max(u.written, u.changed) }

// isOrphan reports whether a program of this host has written a dependent that no parent has ever
// referred to. It is true only in a map without Options.Refresh, where scans cannot see that the
// dependent itself is used.
func (u *Uses) isOrphan(slot crdt.Slot) bool {
	useIsInvisible := u.options.Kept > 0 && u.options.Refresh == 0
	return useIsInvisible && u.keys.last(usedHere, slot) != 0 && u.keys.last(parentUsedAt, slot) == 0
}

// published notes that an element's version includes all its known uses.
func (u *Uses) published(slot crdt.Slot) { u.keys.see(slot, u.keys.seen(slot)&^snapshotUnpublished) }

// wrote stores the snapshot of an element that the agent has just written. The argument kernel is
// the element's new content.
func (u *Uses) wrote(slot crdt.Slot, store *crdt.Store, kernel Content) {
	// Store no snapshot if none is needed, or if it would have to cover fields that are not
	// replicated: the agent has not read those fields.
	if u.options.Refresh == 0 || u.values.untimed() || !kernel.Present {
		u.keys.see(slot, 0)
	} else if e, _ := store.At(slot); bytes.Equal(kernel.Value, e.Value) {
		u.keys.see(slot, u.shows(kernel))
	} else {
		u.keys.see(slot, u.shows(kernel)|u.keys.seen(slot)&snapshotUnpublished)
	}
}

// reread corrects an element's snapshot after a host-specific number in the element, such as an
// interface index, has changed its meaning. The element's bytes are unchanged, but they translated
// to the content was before, and translate to is now. Without the correction, the next scan would
// take that difference for a use.
func (u *Uses) reread(slot crdt.Slot, was, is Content) {
	if seen := u.keys.seen(slot); seen&^snapshotUnpublished == u.shows(was) {
		u.keys.see(slot, u.shows(is)|seen&snapshotUnpublished)
	}
}

// Altered notes that the agent has added to the counters of an element, which the next scan must
// not take for a use.
func (u *Uses) Altered(slot crdt.Slot) {
	if u.values.untimed() && u.options.OneHost {
		u.keys.see(slot, u.keys.seen(slot)&snapshotUnpublished)
	}
	if was := trace(u.keys.last(keptTrace, slot)); was&tracePristine != 0 {
		u.setTrace(slot, was|traceAltered)
	}
}

// A trace is a hash of an element's local fields and counters, with three flag bits. Unlike a
// snapshot, a trace stays valid when the agent overwrites the element. 0 means unknown.
type trace int64

const (
	traceKnown    trace = 1 << iota // set in each trace, so that none is 0
	tracePristine                   // the fields were as the agent inserts them
	traceAltered                    // the fields were pristine, and the agent has added to the counters since
	traceFlags    = tracePristine | traceAltered
)

func (u *Uses) setTrace(slot crdt.Slot, t trace) {
	u.keys.reset(keptTrace, slot)
	u.keys.advance(keptTrace, slot, int64(t))
}

// resume prepares the comparison of an element without time fields, which a scan has read at the
// boot time at and the wall time wall. The element has no snapshot after the agent's start and after
// each write of the agent. saw must then assume a use just before the scan, which delays the expiry.
// That delay revives the entry on the other hosts, whose agents write it and assume a use in turn.
// So resume supplies the snapshot if the element itself shows that no program has used it.
func (u *Uses) resume(slot crdt.Slot, e crdt.Entry, kernel Content, at, wall int64) {
	was := trace(u.keys.last(keptTrace, slot))
	is := trace(u.values.kept(kernel)>>1)&^traceFlags | traceKnown
	unchanged := was&^traceFlags == is
	pristine := u.values.IsPristine == nil || u.values.IsPristine(kernel.Value, e.Value)
	if pristine {
		is |= tracePristine
	}
	u.setTrace(slot, is)

	seen := u.keys.seen(slot)
	unpublished := seen & snapshotUnpublished
	own := e.Version.Member == u.member
	// This host's entry has the fields as its programs had left them. If the fields are pristine
	// instead, and the agent has not written the element, a program has cleared them.
	cleared := own && u.keys.recent(slot).applied == 0
	switch {
	case seen != unpublished: // The element has a snapshot.
		if was&traceAltered == 0 || unchanged || !pristine {
			return
		}
	case own && bytes.Equal(kernel.Value, e.Value):
		u.keys.advance(sameSince, slot, at-int64(max(ageOf(e.Version, wall), 0)))
	case unchanged, pristine && !cleared:
	case was != 0 && !u.options.OneHost:
		// The fields have changed since the last scan, and the agent's write must not hide that use.
		u.keys.see(slot, snapshotUnpublished)
		return
	default:
		return
	}
	u.keys.see(slot, u.shows(kernel)|unpublished)
}

// used reports whether a program of this host has used an element since its entry e was made.
// kernel is the element's content, which differs from e at most in the fields that a mere use
// changes. at and wall are the time of the read, as boot time and as wall time.
func (u *Uses) used(slot crdt.Slot, e crdt.Entry, kernel Content, at, wall int64) bool {
	is := u.shows(kernel)
	if u.values.untimed() {
		if u.options.Expire > 0 {
			u.resume(slot, e, kernel, at, wall)
		}
		return u.saw(slot, is, is, at)
	}
	if is == u.keys.seen(slot) { // This is the common case for an idle element.
		return false
	}
	if u.values.holds(kernel, contentOf(e)) {
		// The snapshot may belong to another copy with a later time. If this copy replaced the snapshot,
		// the other one would look newly used in each scan.
		if u.options.Copies && u.keys.seen(slot) != 0 {
			return false
		}
		u.saw(slot, is, is, at)
		u.published(slot)
		return false
	}
	if !u.saw(slot, is, snapshotOf(u.keys.moved(slot)), at) {
		return false
	}
	// Without owners, the order of uses does not matter. A coarse time can also look older than the
	// version that it follows, and a use that stays unpublished revives the entry when it expires.
	if !u.options.OneHost {
		return true
	}
	// Another host may have used the element later than this host. Only the times can show that,
	// and they are useless if the entry's version lies in the future.
	packet, _ := u.values.later(kernel.Value, e.Value)
	return packet == 0 || packet > madeAt(e.Version) || madeAt(e.Version) > wall
}

// mayBeInUse reports whether programs of this host have lately used an element or a parent of it.
// It is also true if that is unknown, because the agent has stalled, has just started, or has not
// scanned since the last takeover. tookOver is the boot time of that takeover. The argument found
// says that the map had elements before the agent started: only the second scan shows which of
// those elements have a parent in use.
func (u *Uses) mayBeInUse(slot crdt.Slot, found bool, tookOver, now int64) bool {
	awaitsSecondScan := found && u.watermark <= u.firstWatermark
	parentsUnknown := awaitsSecondScan || u.watermark < tookOver
	if u.options.Kept > 0 && parentsUnknown {
		return true
	}
	lately := lateRefreshes * int64(max(u.options.Refresh, u.options.Kept/2))
	last := u.keys.last(usedHere, slot)
	stalled := now-u.watermark > lately
	usedLately := last != 0 && now-last < lately
	return lately > 0 && (stalled || usedLately)
}

// idle returns for how long an element without time fields has certainly been idle, as of the boot
// time at.
func (u *Uses) idle(slot crdt.Slot, at int64) time.Duration {
	if u.keys.seen(slot) == 0 {
		return 0
	}
	since := u.keys.last(sameSince, slot)
	if since == 0 { // No program has used the element since this host booted.
		return math.MaxInt64
	}
	return time.Duration(at - since)
}

// revives reports whether a program uses an element whose entry is deleted, so that the element must
// stay. held is the fingerprint that the element has as long as no program uses it. If a use is known
// already, held is the constant spared. kernel is the element's content, read at the boot time at.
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

// SetWatermark notes that each use of a parent before the boot time at has been reported to its
// dependents (Conns.Keep), as far as this host can know of it.
func (u *Uses) SetWatermark(at int64) {
	if u.firstWatermark == 0 {
		u.firstWatermark = max(at, 1) // 0 means none, but the boot time can be 0 just after a boot.
	}
	u.watermark = at
}

// SetMisled sets whether the use of a parent can go unreported to its dependents, because a link
// may compute wrong keys or because scans cannot detect that use. If so, any element may be in use.
func (u *Uses) SetMisled(misled bool) { u.misled = misled }

// mayExpire reports whether an element that is old enough may expire. It may not if a parent, or an
// element that could be its parent, has been in use within Options.Expire. The uses before the
// first SetWatermark are unknown.
func (u *Uses) mayExpire(slot crdt.Slot) bool {
	if u.options.Kept == 0 {
		return !u.hidden()
	}
	return !u.misled && u.firstWatermark != 0 && u.watermark-max(u.keys.last(parentUsedAt, slot), u.firstWatermark) >= int64(u.options.Expire)
}

// hidden reports whether any element of the map may be in use although no scan would show that.
func (u *Uses) hidden() bool { return u.misled || u.activity.hides(u.firstWatermark, u.watermark) }

// parentsKnownUntil returns the boot time up to which all uses of parents are known.
func (u *Uses) parentsKnownUntil() int64 {
	if u.options.Kept == 0 {
		return math.MaxInt64
	}
	return u.watermark
}
