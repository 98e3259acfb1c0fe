package reconcile

import (
	"cmp"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

// After so many changes of one element, over keptPart of Options.Expire, changes count as a sign of use, whatever they are.
// Fewer or quicker ones can be the steps of a connection that no packet changes in between: retried, established, closed.
const signChanges = 3

// changes are those of one element.
type changes struct {
	count int
	since int64 // boot: the first one
}

// At so many elements, Signs begins to count their changes anew.
const signElements = 4096

// Signs knows whether the elements of a map show that they are in use. Where they do not, as in the second table
// of a NAT, the age of an entry says nothing, and Options.Expire would end live connections.
//
// Until a map has shown a use, on any host, its entries expire only if the configuration says how a use would
// show, and no map beside it has shown one for Options.Expire.
type Signs struct {
	options *Options
	values  *Values

	last     int64 // boot: when an element last showed a use; 0: none has
	beside   int64 // boot: the same for the maps beside this one
	changes  map[crdt.Slot]changes
	orphaned int64 // boot: when an element was last prolonged that nothing keeps; 0: never
	held     bool  // an entry was old enough to expire, and stayed
}

// Last returns when (boot) an element last showed a use; 0: none has.
func (s *Signs) Last() int64 { return s.last }

// SetBeside takes the latest Last of the maps that Options.Beside stands for.
func (s *Signs) SetBeside(at int64) { s.beside = at }

// RecallUse notes at some time (boot) that elements showed a use in an earlier run.
func (s *Signs) RecallUse(now int64) { s.last = max(now, 1) }

// Holds reports whether entries stay that are old enough to expire, because no element shows a use.
func (s *Signs) Holds() bool {
	return s.held && s.lacking() && (!s.declared() || s.options.Beside && s.beside != 0)
}

// Orphans reports whether programs of this host have elements that nothing keeps, and that would have expired by now (boot).
func (s *Signs) Orphans(now int64) bool {
	return s.orphaned != 0 && s.options.Kept > 0 && time.Duration(now-s.orphaned) < s.options.Expire
}

// note sees whether e, which is newer than cur, shows a use.
func (s *Signs) note(slot crdt.Slot, cur, e crdt.Entry, now int64) {
	was, is := contentOf(cur), contentOf(e)
	if !was.Present || !is.Present || cur.Version.Time.Wall == 0 || was.Equal(is) && e.Version.Time.Logical > 0 {
		return // no program made these: an agent found cur at its start, or e is a step after another version, as in Map.prolong
	}
	onlyUse := s.values.untimed() && s.values.Same(was, is) || s.values.steady != nil && !was.Equal(is) && s.values.equalBy(s.values.steady, was, is)
	if s.last == 0 && !onlyUse {
		if s.options.Timer > 0 { // these end what is idle, so a guess gains nothing
			return
		}
		if s.changes == nil || len(s.changes) >= signElements {
			s.changes = make(map[crdt.Slot]changes)
		}
		c := changes{s.changes[slot].count + 1, cmp.Or(s.changes[slot].since, now)}
		if s.changes[slot] = c; c.count < signChanges || time.Duration(now-c.since) < s.options.Expire/keptPart {
			return
		}
	}
	s.last, s.changes = now, nil
}

// declared reports whether the configuration says how a use shows.
func (s *Signs) declared() bool {
	return s.values.steady != nil || s.options.Refresh > 0 || s.options.Timer > 0
}

// lacking reports whether entries expire, and nothing has shown that their age means anything.
func (s *Signs) lacking() bool { return s.options.Expire > 0 && s.options.Kept == 0 && s.last == 0 }

// hides reports whether any element may be in use, however old it is. All uses of the maps beside this one are
// known from one time (boot) to the other; 0: not yet.
func (s *Signs) hides(from, until int64) bool {
	return s.lacking() && (!s.declared() || s.options.Beside && (from == 0 || time.Duration(until-max(s.beside, from)) < s.options.Expire))
}
