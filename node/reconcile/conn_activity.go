package reconcile

import (
	"cmp"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

// If one element changes activityChanges times, over at least Options.Expire/renewalsPerExpire, the changes count as activity,
// whatever they are. Fewer or quicker changes can be the steps of a connection that packets do not change in between: retried,
// established, closed.
const activityChanges = 3

// changes counts the changes or deletes of one element.
type changes struct {
	count int
	since int64 // boot time: when the first one happened
}

// Activity counts the changes of at most activityElements elements, and then starts over.
const activityElements = 4096

// Activity knows whether the elements of a map show their use on any host, and whether they may be connections. If they may be
// connections and show no use, as in the second table of a NAT, the age of an entry says nothing, and Options.Expire would
// delete live connections. So their entries stay. In every other map, such as a blocklist, entries expire by their age.
//
// Elements may be connections if Options.Connections says so, or while elements change in a neighbouring map: one that may hold
// parts of the same connections (Options.Beside).
type Activity struct {
	options *Options
	values  *Values

	last     int64 // boot time: when an element last showed a use; 0: none has
	changed  int64 // boot time: when a program last changed an element; 0: none has
	beside   int64 // boot time: when a program last changed an element of a neighbouring map
	changes  map[crdt.Slot]changes
	orphaned int64 // boot time: when a dependent without a parent was last prolonged; 0: never
	held     bool  // an entry was old enough to expire, and stayed
	unused   bool  // no element showed a use in the agent's earlier run
	unlinked bool  // nothing ties this map to its neighbours, see SetUnlinked
}

// Last returns the boot time at which an element last showed a use, or 0 if none has.
func (s *Activity) Last() int64 { return s.last }

// Changed returns the boot time at which a program of any host last changed an element, or 0. One change proves no use, but is
// reason enough to suspend expiry in the neighbouring maps.
func (s *Activity) Changed() int64 { return s.changed }

// SetBeside takes the latest result of Changed among the neighbouring maps.
func (s *Activity) SetBeside(at int64) { s.beside = at }

// RecallUse notes at the start that elements showed a use in the agent's earlier run.
func (s *Activity) RecallUse(now int64) { s.last = max(now, 1) }

// Changing reports whether a program has changed an element within Options.Expire, as far as uses are known.
func (u *Uses) Changing() bool {
	return u.activity.changed != 0 && u.activity.besideInUse(u.activity.changed, u.watermark)
}

// RecallChange notes at the start that elements were changing when the agent's earlier run ended.
func (s *Activity) RecallChange(now int64) { s.changed = max(now, 1) }

// RecallNoUse notes at the start that no element showed a use in the agent's earlier run.
func (s *Activity) RecallNoUse() { s.unused = true }

// WasUnused reports whether RecallNoUse was called.
func (s *Activity) WasUnused() bool { return s.unused }

// SetUnlinked says that no option links this map to its neighbours, and that those declare no use and showed none in the
// earlier run. Entries then expire without a wait after the start, unless Options.Connections is set.
func (s *Activity) SetUnlinked(is bool) { s.unlinked = is }

// waits reports whether the neighbouring maps count as changed at the agent's start, because their earlier activity is unknown.
func (s *Activity) waits() bool { return !s.unlinked || s.options.Connections }

// ExpireWaits reports whether entries stay that are old enough to expire, because the agent has not watched the neighbouring
// maps for long enough.
func (u *Uses) ExpireWaits(now int64) bool {
	s := u.activity
	return s.held && s.lacking() && s.waits() && u.firstWatermark != 0 && s.besideInUse(u.firstWatermark, now)
}

// BlocksExpiry reports whether entries stay that are old enough to expire, because they may be connections and show no use.
func (s *Activity) BlocksExpiry(now int64) bool {
	return s.held && s.lacking() && (s.undeclared() || s.beside != 0 && s.besideInUse(s.beside, now))
}

// Orphans reports whether programs of this host have written dependents that no parent refers to, and that would have expired
// by now.
func (s *Activity) Orphans(now int64) bool {
	return s.orphaned != 0 && s.options.Kept > 0 && time.Duration(now-s.orphaned) < s.options.Expire
}

// note records whether the step from cur to the newer entry e shows that packets use the map's elements.
func (s *Activity) note(slot crdt.Slot, cur, e crdt.Entry, now int64) {
	was, is := contentOf(cur), contentOf(e)
	if !was.Present || !is.Present || e.Version.Time.Wall == 0 || was.Equal(is) && e.Version.Time.Logical > 0 {
		return // No program made e: it is pre-existing, or an agent has only renewed the version, as in Conns.prolong.
	}
	if !was.Equal(is) || s.values.untimed() {
		s.changed = now
	}
	if s.options.Expire == 0 && !s.options.adoptsTimers() {
		return // Only the neighbouring maps need to know, and Changed serves them.
	}
	if cur.Version.Time.Wall == 0 {
		return // cur may have pre-existed on another host, with other times.
	}
	if e.Version.Time.Logical > 0 || e.Version == cur.Version {
		return // an agent may have corrected the times, see Map.ClocksMoved
	}
	timed := s.options.adoptsTimers() || s.options.HasTimer // Timers delete idle elements anyway, so a guess gains nothing.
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

// undeclared reports whether the elements are connections, and the configuration does not say how their use shows. If the value
// has a bpf_timer, no field can say so, because packets may change only the timer.
func (s *Activity) undeclared() bool {
	o := s.options
	return o.Connections && !o.adoptsTimers() && (o.HasTimer || s.values.steady == nil && (o.Refresh == 0 || o.Static))
}

// HidesUse reports whether the elements are connections whose use does not show. Their dependents must not expire either.
func (s *Activity) HidesUse() bool { return s.lacking() && s.undeclared() }

// besideInUse reports whether a neighbouring map that last changed at the boot time changed still counts as in use at the boot
// time at.
func (s *Activity) besideInUse(changed, at int64) bool {
	return s.options.Beside && time.Duration(at-changed) < s.options.Expire
}

// lacking reports whether entries expire by age, although no use has shown that an old entry is an idle one.
func (s *Activity) lacking() bool { return s.options.Expire > 0 && s.options.Kept == 0 && s.last == 0 }

// hides reports whether any element may be in use, however old its entry is. All uses of the neighbouring maps are known
// between the boot times from and until. Both are 0 if none are known yet.
func (s *Activity) hides(from, until int64) bool {
	changed := s.beside
	if s.waits() {
		changed = max(changed, from)
	}
	return s.lacking() && (s.undeclared() || (changed != 0 || until == 0) && s.besideInUse(changed, until))
}
