package conn

import (
	"bytes"
	"cmp"
	"math"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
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
	options  *policy.Options
	values   *policy.Values
	keys     *keyTable
	activity *Activity
	member   string // this member's ID
	array    bool   // the kernel map is an array, whose local fields and counters outlast a delete

	// Every use of a parent between the boot times firstWatermark and watermark was reported to the
	// parent's dependents (Conns.Keep). Both are 0 until the first SetWatermark.
	firstWatermark, watermark int64
	misled                    bool  // any dependent may be in use unnoticed, for example because a link leads to wrong keys
	written                   int64 // boot time: when a program last wrote an element
	changed                   int64 // boot time: when a scan last saw a use
}

// A snapshot is a hash of what an element held when the agent last read or wrote it, with three flag
// bits. 0 means unknown. In a map without time fields, the hash covers only the local fields.
type snapshot uint32

const (
	snapshotKnown       snapshot = 1 << iota // set in each snapshot, so that none is 0
	snapshotUnpublished                      // a program has used the element, and no version says so yet
	snapshotAltered                          // without time fields: the agent has since written the element or its counters
	snapshotNotes       = snapshotUnpublished | snapshotAltered
)

func snapshotOf(f engine.Fingerprint) snapshot { return snapshot(f>>32)&^snapshotNotes | snapshotKnown }

// shows returns the snapshot of an element with the given content.
func (u *Uses) shows(kernel engine.Content) snapshot {
	if u.values.Untimed() {
		return snapshotOf(u.values.Hash(u.values.AppendLocal, kernel.Value))
	}
	return snapshotOf(u.values.HeldFingerprint(kernel))
}

// saw stores a new snapshot of an element with time fields, taken at the boot time at. It reports whether the
// element has a use that no version has published yet. A use is a difference from the previous
// snapshot or, if there is none, from the argument unused: the snapshot that the element would have
// if no program had touched it.
func (u *Uses) saw(slot crdt.Slot, is, unused snapshot, at int64) bool {
	was := u.keys.seen(slot)
	if cmp.Or(was&^snapshotUnpublished, unused) != is {
		u.noteUse(slot, at)
		was = snapshotUnpublished
	}
	u.keys.see(slot, is|was&snapshotUnpublished)
	return was&snapshotUnpublished != 0
}

// sawContent is saw for any element whose entry does not show what the element should hold.
func (u *Uses) sawContent(slot crdt.Slot, kernel engine.Content, at int64) bool {
	if u.values.Untimed() {
		return u.sawUntimed(slot, crdt.Entry{}, kernel, at, 0)
	}
	is := u.shows(kernel)
	return u.saw(slot, is, is, at)
}

// noteUse notes that a read at the boot time at has shown a use of an element.
func (u *Uses) noteUse(slot crdt.Slot, at int64) {
	u.keys.advance(usedHere, slot, at)
	u.changed = max(u.changed, at)
}

// take makes a content the snapshot of its element, with the given flags.
func (u *Uses) take(slot crdt.Slot, kernel engine.Content, notes snapshot) {
	u.keys.see(slot, u.shows(kernel)|notes)
	if u.values.Untimed() {
		u.setCounts(slot, u.values.Hash(u.values.AppendCounts, kernel.Value))
	}
}

// inserted notes that a program has written an element at the boot time at. For a dependent, the
// write counts as a use, because nothing else may ever show that the element belongs to this host.
func (u *Uses) inserted(slot crdt.Slot, c engine.Content, at int64) {
	u.keys.reset(stoppedCopyAt, slot)
	u.keys.reset(strandedAt, slot)
	if c.Present {
		u.written = max(u.written, at)
	}
	if u.options.Kept > 0 && c.Present && u.keys.last(parentUsedAt, slot) == 0 {
		u.keys.advance(usedHere, slot, at)
	}
	if u.values.Untimed() {
		u.stampedUntimed(slot, c, at)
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
func (u *Uses) wrote(slot crdt.Slot, store *crdt.Store, kernel engine.Content) {
	if u.values.Untimed() {
		u.wroteUntimed(slot, kernel)
	} else if u.options.Refresh == 0 || !kernel.Present {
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
func (u *Uses) reread(slot crdt.Slot, was, is engine.Content) {
	if seen := u.keys.seen(slot); seen&^snapshotUnpublished == u.shows(was) {
		u.keys.see(slot, u.shows(is)|seen&snapshotUnpublished)
	}
}

// used reports whether a program of this host has used an element since its entry e was made.
// kernel is the element's content, which differs from e at most in the fields that a mere use
// changes. at and wall are the time of the read, as boot time and as wall time.
func (u *Uses) used(slot crdt.Slot, e crdt.Entry, kernel engine.Content, at, wall int64) bool {
	if u.values.Untimed() {
		return u.sawUntimed(slot, e, kernel, at, wall)
	}
	is := u.shows(kernel)
	if is == u.keys.seen(slot) { // This is the common case for an idle element.
		return false
	}
	if u.values.Holds(kernel, engine.ContentOf(e)) {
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
	packet, _ := u.values.Later(kernel.Value, e.Value)
	return packet == 0 || packet > e.Version.Time.MadeAt() || e.Version.Time.MadeAt() > wall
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

// revives reports whether a program uses an element whose entry is deleted, so that the element must
// stay. key is the delayed delete, and kernel is the element's content, read at the boot time at.
func (u *Uses) revives(slot crdt.Slot, key *engine.UnsettledKey, kernel engine.Content, at int64) bool {
	switch {
	case heldOf(key) == spared:
		return true
	case u.values.Untimed():
		return u.revivesUntimed(slot, key, kernel, at)
	default:
		return u.keys.seen(slot) != u.shows(kernel) && u.values.HeldFingerprint(kernel) != heldOf(key)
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
