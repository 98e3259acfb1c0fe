package reconcile

import (
	"math"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

// A program ends what has been idle for at least four times Options.Refresh. So if this member knows of all
// uses until lateRefreshes ago, an idle element that another one deletes is not in use here.
const lateRefreshes = 3

// Uses knows which elements programs of this host use, and which of the others are kept by one that is in
// use. It answers, and Map refreshes and deletes.
type Uses struct {
	options *Options
	values  *Values
	keys    *keyTable

	heardFrom, heard int64 // boot: from the one to the other, Map.Keep was called for all uses; 0: not yet
}

// isLate reports whether programs of this host may have used an element of another member for long, and
// no version says so yet: the agent stood still, or has just started.
func (u *Uses) isLate(now int64) bool {
	return u.lately() > 0 && now-u.heard > u.lately()
}

// lately is the time within which a use here is known, unless isLate.
func (u *Uses) lately() int64 { return lateRefreshes * int64(max(u.options.Refresh, u.options.Kept/2)) }

// used reports whether a program of this host has used an element since its entry came
// about. kernel was read at some time (boot) and is the same as e.
func (u *Uses) used(slot crdt.Slot, e crdt.Entry, kernel Content, at int64) bool {
	if !u.values.untimed() {
		if u.values.holds(kernel, contentOf(e)) {
			return false
		}
		at, _ := u.values.later(kernel.Value, e.Value)
		return at == 0 || at > madeAt(e.Version)
	}
	seen, content := u.keys.makeUse(slot), useOf(u.values.whole(kernel))
	if seen.content != content {
		seen.used = seen.used || seen.content != 0
		seen.content, seen.since = content, at
	}
	return seen.used
}

// use is what scans saw of an element whose use shows in local fields only.
type use struct {
	content uint32 // stands for all of its bytes; 0: no scan has read it since the agent wrote it
	used    bool   // these have changed since the entry's version
	since   int64  // boot: when they were first seen
}

func useOf(f fingerprint) uint32 { return uint32(f>>32) | 1 }

// idle returns for how long an element has certainly been idle at a time (boot).
func (u use) idle(at int64) time.Duration {
	if u.content == 0 {
		return 0
	}
	return time.Duration(at - u.since)
}

// revives reports whether an element stays although its entry has ended, because a program
// uses it. held is as for deleteUnused; kernel was read at some time (boot).
func (u *Uses) revives(slot crdt.Slot, held fingerprint, kernel Content, at int64) bool {
	if held == spared || !u.values.untimed() {
		return u.values.heldFingerprint(kernel) != held
	}
	seen := u.keys.use(slot)
	return seen.content != useOf(u.values.whole(kernel)) || seen.idle(at) < u.options.Expire
}

// Heard notes that Keep was called for all uses before at (boot) that this host can know of.
func (u *Uses) Heard(at int64) {
	if u.heardFrom == 0 {
		u.heardFrom = max(at, 1) // the host may have just booted
	}
	u.heard = at
}

// mayExpire reports whether an element may expire that is old enough: nothing that refers to it has
// been in use for that time. What was before the first Heard is not known.
func (u *Uses) mayExpire(slot crdt.Slot) bool {
	return u.options.Kept == 0 || u.heardFrom != 0 && u.heard-max(u.keys.kept(slot).anywhere, u.heardFrom) >= int64(u.options.Expire)
}

// keptHere reports whether programs of this host use what refers to an element, as far as is known.
func (u *Uses) keptHere(slot crdt.Slot, now int64) bool {
	last := u.keys.kept(slot).here
	return last != 0 && now-last < u.lately()
}

// heardUntil returns until when (boot) it is known what is kept.
func (u *Uses) heardUntil() int64 {
	if u.options.Kept == 0 {
		return math.MaxInt64
	}
	return u.heard
}
