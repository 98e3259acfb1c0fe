package reconcile

import (
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

// failoverCleanup is how long after a member's disappearance programs may be deleting its entries as routine.
const failoverCleanup = 10 * time.Minute

// List has the rules for a map without connections, such as a blocklist: how many tombstones it keeps
// for good, and which merges its history records. It also detects two dangers, for a warning:
//   - Entries expire although a program keeps renewing them, because the agent cannot see the renewals.
//   - Deleted elements return after a restart without state.
type List struct {
	options  *Options
	store    *crdt.Store
	values   *Values
	capacity *Capacity
	conns    *Conns
	fixed    bool // the map is an array, or holds the totals of a Counts

	maxLasting int // See Opening.MaxLasting.
}

// NeedsTombstones reports whether only tombstones keep deleted elements from returning after a
// restart without state. It is false where something else removes an element that has returned,
// such as its owner's cleanup or an eviction.
func (l *List) NeedsTombstones() bool {
	partOfConnection := l.options.owned() || l.options.Kept != 0
	return !partOfConnection && !l.capacity.lru && !l.fixed
}

// Lasting returns how many of the newest tombstones stay indefinitely. In a list, a delete is a decision
// like any value, and only its tombstone upholds it against a loader or an old image.
func (l *List) Lasting() int {
	if !l.options.keepsDeletes() {
		return 0
	}
	if l.capacity.limit == 0 { // No kernel map has shown its size yet.
		return l.maxLasting
	}
	return min(l.capacity.limit, l.maxLasting)
}

// ExpiresUnowned reports whether entries expire unless some host writes them again, in a map whose
// elements have neither an owner nor a parent.
func (l *List) ExpiresUnowned() bool {
	return l.options.Expire > 0 && !l.options.owned() && l.options.Kept == 0
}

// HasPreexisting reports whether the kernel map had elements of unknown age when the agent first
// read it.
func (l *List) HasPreexisting() bool { return l.conns.hasImported() }

// MissesRenewals reports whether Options.Expire deletes an element although a program keeps writing
// it with the same value. The argument recorded says that hooks report the result of each update.
// The result is false for values with a time field, because each renewal changes that field.
func (l *List) MissesRenewals(recorded bool) bool {
	o := l.options
	expiresWrites := o.Expire != 0 && o.Updates == FateSpread
	hasTimeField := l.values.steady != nil
	if !expiresWrites || o.tracksUse() || hasTimeField {
		return false
	}
	return !recorded || l.values.normal != nil
}

// HasHistory reports whether the map may be a list. Connections change too often, and come back by themselves.
func (l *List) HasHistory() bool {
	o := l.options
	return !o.hasConnections() && !o.connects() && !o.TakesPorts && !o.EvictDeletes
}

// IsChange reports whether the merge of is over was is more than an expiry, a use, a drop from a cache,
// or a renewal, which leaves the value as it is except for times that get later.
func (l *List) IsChange(was, is *crdt.Entry) bool {
	if was.Version == is.Version || is.IsDrop() {
		return false
	}
	if was.Deleted || is.Deleted {
		return true
	}
	v := l.values
	before, after := contentOf(*was), contentOf(*is)
	extends := v.differsOnlyInTimes(before, after) && v.lead(was.Value, is.Value) == 0
	return !extends && !v.holds(before, after)
}

// Digest returns a hash of an entry's value without its times. It is 0 only for a tombstone.
func (l *List) Digest(e *crdt.Entry) uint32 {
	if e.Deleted {
		return 0
	}
	return uint32(l.values.timeless(contentOf(*e))>>32) | 1
}

// IsRoutine reports whether the loss of the entry was is to be expected: its deadline has passed, its
// owner has ended it, or its writer has just failed. now is a boot time.
func (l *List) IsRoutine(was, is *crdt.Entry, now int64) bool {
	deadline := l.values.latest(was.Value)
	isOver := deadline > was.Version.Time.MadeAt() && deadline <= is.Version.Time.Wall
	if isOver || (is.Deleted && l.options.owned()) {
		return true
	}
	if was.Version.Member == is.Version.Member {
		return false
	}
	absentSince := l.conns.Owners.Presence(was.Version.Member).AbsentSince
	return absentSince != 0 && time.Duration(now-absentSince) < failoverCleanup
}

// HasExpired reports whether Options.Expire would have deleted an entry by that wall time.
func (l *List) HasExpired(e *crdt.Entry, wall int64) bool {
	return l.options.Expire > 0 && e.Version.Time.Age(wall) >= l.options.Expire && l.values.latest(e.Value) <= wall
}
