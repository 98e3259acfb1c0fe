package conn

import (
	"cmp"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
)

// activityChanges is how often one element must change, in any field, to prove that packets keep
// changing the map's elements. The changes must also span at least
// Options.Expire/renewalsPerExpire. Fewer or quicker changes may only be state transitions (such as
// retried, established, closed) of a connection whose other packets leave no trace.
const activityChanges = 3

// changes counts the changes or deletes of one element.
type changes struct {
	count int
	since int64 // boot time: when the first counted change or delete happened
}

// activityElements bounds the memory of Activity: once it counts the changes of this many elements,
// it discards all counts.
const activityElements = 4096

// Activity decides whether it is safe to expire a map's entries by their age. It is unsafe if the
// elements may be connections, and packets leave no trace in them on any host. An example is the
// reverse table of a NAT, which packets only read. An old entry may then be a busy connection, so
// no entry expires. In every other map, such as a blocklist, Options.Expire applies.
//
// Elements may be connections if Options.Connections says so, or while elements change in a
// neighbouring map: one that may hold parts of the same connections (Options.Beside).
type Activity struct {
	options *policy.Options
	values  *policy.Values

	last    int64 // boot time: when a change last proved that packets use the elements; 0: never
	changed int64 // boot time: when a program last changed an element; 0: none has
	beside  int64 // boot time: when a program last changed an element of a neighbouring map
	changes map[crdt.Slot]changes
	// orphaned is the boot time at which the agent last saved from expiry a dependent that no
	// parent refers to, or 0.
	orphaned int64
	held     bool // an entry was old enough to expire, and stayed because it may be in use
	unused   bool // packets left no trace in any element before the agent's restart
	unlinked bool // nothing suggests that neighbouring maps hold parts of this map's connections
}

// Last returns the boot time at which a change of an element last proved that packets use this map,
// on any host, or 0.
func (s *Activity) Last() int64 { return s.last }

// Changed returns the boot time at which a program of any host last changed an element, or 0. One
// change does not prove that packets use the element. But it suspends expiry in neighbouring maps,
// which may hold other parts of the same connection.
func (s *Activity) Changed() int64 { return s.changed }

// SetBeside sets the boot time at which a program last changed an element in a neighbouring map,
// that is, in any map that may hold other parts of this map's connections.
func (s *Activity) SetBeside(at int64) { s.beside = at }

// RecallUse is called at the agent's start if the saved state says that packets change the map's
// elements. Entries can then expire by age without new proof of that.
func (s *Activity) RecallUse(now int64) { s.last = max(now, 1) }

// Changing reports whether a program has changed an element recently: less than Options.Expire
// before the time that SetWatermark last set. The result is always false in a map without
// Options.Beside. The agent saves it for Activity.RecallChange.
func (u *Uses) Changing() bool {
	return u.activity.changed != 0 && u.activity.besideInUse(u.activity.changed, u.watermark)
}

// RecallChange is called at the agent's start if the saved state says that programs were changing
// elements until the agent stopped. The map then counts as changed at now.
func (s *Activity) RecallChange(now int64) { s.changed = max(now, 1) }

// RecallNoUse is called at the agent's start if the saved state says that packets changed none of
// the map's elements.
func (s *Activity) RecallNoUse() { s.unused = true }

// WasUnused reports whether, according to the saved state, packets changed none of the map's
// elements before the agent's restart.
func (s *Activity) WasUnused() bool { return s.unused }

// SetUnlinked sets whether this map is unrelated to its neighbours, the maps that might hold parts
// of the same connections. The map is unrelated if no option links it to a neighbour, and no
// neighbour seems to be changed by packets, judging by the neighbour's options and the agent's
// earlier run. The entries of an unrelated map expire right from the agent's start, unless
// Options.Connections is set.
func (s *Activity) SetUnlinked(is bool) { s.unlinked = is }

// waits reports whether the agent assumes that the neighbouring maps were in use up to the agent's
// start, since it saw none of their earlier changes. The assumption can suspend expiry in this map
// for as long as Options.Expire.
func (s *Activity) waits() bool { return !s.unlinked || s.options.Connections }

// ExpireWaits reports whether old entries are kept from expiring because the agent started less
// than Options.Expire ago. The agent cannot know yet whether the entries belong to connections that
// are in use in another map.
func (u *Uses) ExpireWaits(now int64) bool {
	s := u.activity
	suspended := s.held && s.lacking() && s.waits()
	knowsUses := u.firstWatermark != 0
	return suspended && knowsUses && s.besideInUse(u.firstWatermark, now)
}

// BlocksExpiry reports whether old entries are kept from expiring because they may be busy
// connections whose packets do not change the elements.
func (s *Activity) BlocksExpiry(now int64) bool {
	suspended := s.held && s.lacking()
	if !suspended {
		return false
	}
	besideChanged := s.beside != 0
	return s.undeclared() || (besideChanged && s.besideInUse(s.beside, now))
}

// Orphans reports whether programs of this host have written dependents that no parent refers to,
// and that would have expired by now.
func (s *Activity) Orphans(now int64) bool {
	return s.orphaned != 0 && s.options.Kept > 0 && time.Duration(now-s.orphaned) < s.options.Expire
}

// note compares the entry cur with its successor e, and records whether the difference proves that
// packets change the map's elements.
func (s *Activity) note(slot crdt.Slot, cur, e crdt.Entry, now int64) {
	was, is := engine.ContentOf(cur), engine.ContentOf(e)
	isUpdate := was.Present && is.Present && !e.Version.Time.IsFound()
	onlyRenewed := isUpdate && was.Equal(is) && !e.Version.Time.IsExact()
	if !isUpdate || onlyRenewed {
		// No program's update led to e. For example, e is from before the agents ran, or an agent
		// only renewed the version.
		return
	}
	if !was.Equal(is) || s.values.Untimed() {
		s.changed = now
	}
	if s.options.Expire == 0 && !s.options.AdoptsTimers() {
		return // Nothing in this map expires by age. Its neighbouring maps need only the time of the change.
	}
	if cur.Version.Time.IsFound() {
		return // cur is from before the agents ran, perhaps on another host, so its times can differ without a packet.
	}
	if !e.Version.Time.IsExact() || e.Version == cur.Version {
		return // An agent may have made e, to adjust the times in the value after a clock was set (Map.ClocksMoved).
	}
	// In a map with timers, repeated changes (see activityChanges) do not count as proof of use.
	// The timers delete idle elements anyway, so nothing would be gained.
	timed := s.options.AdoptsTimers() || s.options.HasTimer
	onlyTimerChanges := timed && s.options.Static
	sameValue := s.values.Untimed() && s.values.Same(was, is) && !onlyTimerChanges
	onlyTimesDiffer := s.values.Steady != nil && !was.Equal(is) && s.values.EqualBy(s.values.Steady, was, is)
	onlyUse := sameValue || onlyTimesDiffer
	if s.last == 0 && !onlyUse {
		if timed {
			return
		}
		if s.changes == nil || len(s.changes) >= activityElements {
			s.changes = make(map[crdt.Slot]changes)
		}
		c := changes{s.changes[slot].count + 1, cmp.Or(s.changes[slot].since, now)}
		s.changes[slot] = c
		if c.count < activityChanges || time.Duration(now-c.since) < s.options.Expire/renewalsPerExpire {
			return
		}
	}
	s.last = now
	s.changes = nil
}

// undeclared reports whether the elements are connections, and the configuration gives the agent no
// way to see that one is in use, such as a field with the time of the last packet. If the value has
// a bpf_timer, no field is enough, because packets may change only the timer.
func (s *Activity) undeclared() bool {
	o := s.options
	if !o.Connections || o.AdoptsTimers() {
		return false
	}
	hasTimeField := s.values.Steady != nil
	refreshSeesUse := o.Refresh != 0 && !o.Static
	useShows := hasTimeField || refreshSeesUse
	return o.HasTimer || !useShows
}

// HidesUse reports whether the elements are connections for which the agent cannot tell busy from
// idle. Neither they nor their dependents may then expire by age.
func (s *Activity) HidesUse() bool { return s.lacking() && s.undeclared() }

// besideInUse reports whether a neighbouring map still counts as in use, which it does for
// Options.Expire after its last change. The arguments are boot times: that of the last change, and
// the time asked about.
func (s *Activity) besideInUse(changed, at int64) bool {
	return s.options.Beside && time.Duration(at-changed) < s.options.Expire
}

// lacking reports whether Options.Expire is set, but there is no proof yet that packets change the
// elements. An old entry is then not necessarily idle. It is false for dependents, whose parents
// show their use.
func (s *Activity) lacking() bool { return s.options.Expire > 0 && s.options.Kept == 0 && s.last == 0 }

// hides reports whether expiry must be suspended because any element may be in use, however old its
// entry is. The agent knows all uses of the neighbouring maps between the boot times from and
// until. Both are 0 if there is no such period yet.
func (s *Activity) hides(from, until int64) bool {
	changed := s.beside
	if s.waits() {
		changed = max(changed, from)
	}
	if !s.lacking() {
		return false
	}
	besideMayHaveChanged := changed != 0 || until == 0
	return s.undeclared() || (besideMayHaveChanged && s.besideInUse(changed, until))
}
