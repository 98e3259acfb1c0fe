package reconcile

import (
	"cmp"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

// After so many changes of one element, over renewalsPerExpire of Options.Expire, changes count as a sign of use, whatever they are.
// Fewer or quicker ones can be the steps of a connection that no packet changes in between: retried, established, closed.
const activityChanges = 3

// changes are those of one element.
type changes struct {
	count int
	since int64 // boot: the first one
}

// At so many elements, Signs begins to count their changes anew.
const activityElements = 4096

// Signs knows whether the elements of a map show that they are in use, and whether they may be connections. If they may
// be connections and show no use, as in the second table of a NAT, the age of an entry says nothing, and Options.Expire
// would end live connections. Entries stay then. In every other map, such as a blocklist, they expire at their age.
//
// Elements may be connections if Options.Connections says so, or while elements of a map beside this one change.
type Activity struct {
	options *Options
	values  *Values

	last     int64 // boot: when an element last showed a use; 0: none has
	changed  int64 // boot: when a program last changed an element; 0: none has
	beside   int64 // boot: the same for the maps beside this one
	changes  map[crdt.Slot]changes
	orphaned int64 // boot: when an element was last prolonged that nothing keeps; 0: never
	held     bool  // an entry was old enough to expire, and stayed
	unused   bool  // no element showed a use in the last run
	unlinked bool  // see SetUnlinked
}

// Last returns when (boot) an element last showed a use; 0: none has.
func (s *Activity) Last() int64 { return s.last }

// Changed returns when (boot) a program of any host last changed an element; 0: none has. One change proves no use,
// but it is reason enough to spare the maps beside this one.
func (s *Activity) Changed() int64 { return s.changed }

// SetBeside takes the latest Changed of the maps that Options.Beside stands for.
func (s *Activity) SetBeside(at int64) { s.beside = at }

// RecallUse notes at some time (boot) that elements showed a use in an earlier run.
func (s *Activity) RecallUse(now int64) { s.last = max(now, 1) }

// Changing reports whether a program has changed an element within Options.Expire, as far as uses are known.
func (u *Uses) Changing() bool {
	return u.activity.changed != 0 && u.activity.besideInUse(u.activity.changed, u.watermark)
}

// RecallChange notes at some time (boot) that elements were changing when the last run ended.
func (s *Activity) RecallChange(now int64) { s.changed = max(now, 1) }

// RecallNoUse notes that no element showed a use in the last run.
func (s *Activity) RecallNoUse() { s.unused = true }

// WasUnused reports whether RecallNoUse was called.
func (s *Activity) WasUnused() bool { return s.unused }

// SetUnlinked says that no option links this map to the maps beside it, and that those declare no use and showed none in the last run.
// Entries then expire without a wait after the start, unless Options.Connections is set.
func (s *Activity) SetUnlinked(is bool) { s.unlinked = is }

// waits reports whether the maps beside this one count as changed at the start, because what they did before is unknown.
func (s *Activity) waits() bool { return !s.unlinked || s.options.Connections }

// ExpireWaits reports whether entries stay at some time (boot) that are old enough to expire, because the agent has not
// watched the maps beside this one for long enough.
func (u *Uses) ExpireWaits(now int64) bool {
	s := u.activity
	return s.held && s.lacking() && s.waits() && u.firstWatermark != 0 && s.besideInUse(u.firstWatermark, now)
}

// Holds reports whether entries stay at some time (boot) that are old enough to expire, because they may be connections
// and show no use.
func (s *Activity) BlocksExpiry(now int64) bool {
	return s.held && s.lacking() && (s.undeclared() || s.beside != 0 && s.besideInUse(s.beside, now))
}

// Orphans reports whether programs of this host have elements that nothing keeps, and that would have expired by now (boot).
func (s *Activity) Orphans(now int64) bool {
	return s.orphaned != 0 && s.options.Kept > 0 && time.Duration(now-s.orphaned) < s.options.Expire
}

// note sees whether e, which is newer than cur, shows a use.
func (s *Activity) note(slot crdt.Slot, cur, e crdt.Entry, now int64) {
	was, is := contentOf(cur), contentOf(e)
	if !was.Present || !is.Present || e.Version.Time.Wall == 0 || was.Equal(is) && e.Version.Time.Logical > 0 {
		return // no program made e: an agent found it at its start, or it is a step after another version, as in Map.prolong
	}
	if !was.Equal(is) || s.values.untimed() {
		s.changed = now
	}
	if s.options.Expire == 0 && !s.options.adoptsTimers() {
		return // only the maps beside this one ask
	}
	if cur.Version.Time.Wall == 0 {
		return // another host may have had cur, with other times
	}
	if e.Version.Time.Logical > 0 || e.Version == cur.Version {
		return // an agent may have corrected the times, see Map.ClocksMoved
	}
	timed := s.options.adoptsTimers() || s.options.HasTimer // timers end what is idle, so a guess gains nothing
	onlyUse := s.values.untimed() && s.values.Same(was, is) && !(timed && s.options.Static) || s.values.steady != nil && !was.Equal(is) && s.values.equalBy(s.values.steady, was, is)
	if s.last == 0 && !onlyUse {
		if timed {
			return
		}
		if s.changes == nil || len(s.changes) >= activityElements {
			s.changes = make(map[crdt.Slot]changes)
		}
		c := changes{s.changes[slot].count + 1, cmp.Or(s.changes[slot].since, now)}
		if s.changes[slot] = c; c.count < activityChanges || time.Duration(now-c.since) < s.options.Expire/renewalsPerExpire {
			return
		}
	}
	s.last, s.changes = now, nil
}

// undeclared reports whether the elements are connections, and the configuration does not say how their use shows.
// Beside a bpf_timer, no field says so: packets may change only the timer.
func (s *Activity) undeclared() bool {
	o := s.options
	return o.Connections && !o.adoptsTimers() && (o.HasTimer || s.values.steady == nil && (o.Refresh == 0 || o.Static))
}

// Mute reports whether the elements are connections whose use does not show. What they keep must not expire either.
func (s *Activity) HidesUse() bool { return s.lacking() && s.undeclared() }

// besideInUse reports whether a map beside this one that may have changed at one time (boot) counts as in use at another.
func (s *Activity) besideInUse(changed, at int64) bool {
	return s.options.Beside && time.Duration(at-changed) < s.options.Expire
}

// lacking reports whether entries expire, and nothing has shown that their age means anything.
func (s *Activity) lacking() bool { return s.options.Expire > 0 && s.options.Kept == 0 && s.last == 0 }

// hides reports whether any element may be in use, however old it is. All uses of the maps beside this one are
// known from one time (boot) to the other; both 0: not yet.
func (s *Activity) hides(from, until int64) bool {
	changed := s.beside
	if s.waits() {
		changed = max(changed, from)
	}
	return s.lacking() && (s.undeclared() || (changed != 0 || until == 0) && s.besideInUse(changed, until))
}
