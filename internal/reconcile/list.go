package reconcile

import (
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
)

// failoverCleanup is how long after a member's disappearance programs may be deleting its entries as routine.
const failoverCleanup = 10 * time.Minute

// List has the rules for a map without connections, such as a blocklist: how many tombstones it keeps
// for good, and which merges its history records. It also detects two dangers, for a warning:
//   - Entries expire although a program keeps renewing them, because the agent cannot see the renewals.
//   - Deleted elements return after a restart without state.
type List struct {
	m          *Map
	maxLasting int // See restore.Opening.MaxLasting.
}

// NeedsTombstones reports whether only tombstones keep deleted elements from returning after a
// restart without state. It is false where something else removes an element that has returned,
// such as its owner's cleanup or an eviction.
func (l *List) NeedsTombstones() bool {
	partOfConnection := l.m.Options.Owned() || l.m.Options.Kept != 0
	return !partOfConnection && !l.m.Capacity.IsLRU() && !l.m.Array
}

// Lasting returns how many of the newest tombstones stay indefinitely. In a list, a delete is a decision
// like any value, and only its tombstone upholds it against a loader or an old image.
func (l *List) Lasting() int {
	if !l.m.Options.KeepsDeletes() {
		return 0
	}
	if l.m.Capacity.Limit() == 0 { // No kernel map has shown its size yet.
		return l.maxLasting
	}
	return min(l.m.Capacity.Limit(), l.maxLasting)
}

// ExpiresUnowned reports whether entries expire unless some host writes them again, in a map whose
// elements have neither an owner nor a parent.
func (l *List) ExpiresUnowned() bool {
	return l.m.Options.Expire > 0 && !l.m.Options.Owned() && l.m.Options.Kept == 0
}

// HasPreexisting reports whether the kernel map had elements of unknown age when the agent first
// read it.
func (l *List) HasPreexisting() bool { return l.m.Conns.Preexisting.HasImported() }

// MissesRenewals reports whether Options.Expire deletes an element although a program keeps writing
// it with the same value. The argument recorded says that hooks report the result of each update.
// The result is false for values with a time field, because each renewal changes that field.
func (l *List) MissesRenewals(recorded bool) bool {
	o := &l.m.Options
	expiresWrites := o.Expire != 0 && o.Updates == policy.FateSpread
	hasTimeField := l.m.Values.Steady != nil
	if !expiresWrites || o.TracksUse() || hasTimeField {
		return false
	}
	return !recorded || l.m.Values.Stored != nil
}

// HasHistory reports whether the map may be a list. Connections change too often, and come back by themselves.
func (l *List) HasHistory() bool {
	o := &l.m.Options
	return !o.HasConnections() && !o.Connects() && !o.TakesPorts && !o.EvictDeletes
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
	v := &l.m.Values
	before, after := engine.ContentOf(*was), engine.ContentOf(*is)
	extends := v.DiffersOnlyInTimes(before, after) && v.Lead(was.Value, is.Value) == 0
	return !extends && !v.Holds(before, after)
}

// Digest returns a hash of an entry's value without its times. It is 0 only for a tombstone.
func (l *List) Digest(e *crdt.Entry) uint32 {
	if e.Deleted {
		return 0
	}
	return uint32(l.m.Values.Timeless(engine.ContentOf(*e))>>32) | 1
}

// IsRoutine reports whether the loss of the entry was is to be expected: its deadline has passed, its
// owner has ended it, or its writer has just failed. now is a boot time.
func (l *List) IsRoutine(was, is *crdt.Entry, now int64) bool {
	deadline := l.m.Values.Latest(was.Value)
	isOver := deadline > was.Version.Time.MadeAt() && deadline <= is.Version.Time.Wall
	if isOver || (is.Deleted && l.m.Options.Owned()) {
		return true
	}
	if was.Version.Member == is.Version.Member {
		return false
	}
	absentSince := l.m.Members.Presence(was.Version.Member).AbsentSince
	return absentSince != 0 && time.Duration(now-absentSince) < failoverCleanup
}

// HasExpired reports whether Options.Expire would have deleted an entry by that wall time.
func (l *List) HasExpired(e *crdt.Entry, wall int64) bool {
	return l.m.Options.Expire > 0 && e.Version.Time.Age(wall) >= l.m.Options.Expire && l.m.Values.Latest(e.Value) <= wall
}
