package reconcile

import (
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

const (
	// Fewer deletes than minPurge are routine, even if they empty a map.
	minPurge = 10
	// A series of deletes ends after a pause of purgePause, and at the latest after purgeWindow.
	purgePause  = 3 * time.Second
	purgeWindow = time.Minute
)

// List says how many deletes last, and detects three dangers to a blocklist or a similar map, so
// that the user can be warned:
//   - A program deletes most entries of other members at once (a purge), which removes them from
//     all hosts.
//   - Entries expire although a program keeps renewing them, because the agent cannot see the renewals.
//   - Deleted elements return after a restart without state.
type List struct {
	options  *Options
	store    *crdt.Store
	keys     *keyTable
	values   *Values
	capacity *Capacity
	conns    *Conns
	member   string // this member's ID
	fixed    bool   // the map is an array, or holds the totals of a Counts

	maxLasting int // See Opening.MaxLasting.

	deleted       int   // how many entries of other members the programs of this host have deleted in the current series
	began, latest int64 // boot times of the first and the latest delete in the current series of deletes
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

// noteDelete adds a delete to the current series, which may turn out to be a purge.
func (l *List) noteDelete(now int64) {
	if l.deleted == 0 {
		l.began = now
	}
	l.deleted++
	l.latest = now
}

// countsDelete reports whether the delete of an entry can be part of a purge, a mass delete of other
// members' entries. Deletes in maps of connections do not count, because after a failover a cleanup
// rightly deletes all connections of the other host. Nor do deletes count with
// Options.EvictDeletes, or if the entry's writer is absent, which suggests a failover.
func (l *List) countsDelete(slot crdt.Slot) bool {
	if o := l.options; o.OneHost || o.tracksUse() || o.EvictDeletes {
		return false
	}
	return l.isRemote(slot) && l.conns.isPresent(l.store.VersionAt(slot).Member)
}

// isRemote reports whether a slot has a live entry that only another host has written.
func (l *List) isRemote(slot crdt.Slot) bool {
	e, known := l.store.At(slot)
	live := known && !e.Deleted
	return live && e.Version.Member != l.member && !l.keys.alsoPreexisting(slot)
}

// TakePurge returns how many entries of other members the programs of this host have deleted, if a
// series of deletes has ended by now and has removed most of those entries. Otherwise it returns 0.
// It returns each series once, and may then read the whole store.
func (l *List) TakePurge(now int64) (deleted int) {
	if time.Duration(now-l.latest) < purgePause && time.Duration(now-l.began) < purgeWindow {
		return 0
	}
	deleted, l.deleted = l.deleted, 0
	if deleted < minPurge {
		return 0
	}
	remaining := 0
	for slot := range l.store.Slots() {
		if l.isRemote(slot) {
			remaining++
			if remaining >= deleted {
				return 0
			}
		}
	}
	return deleted
}
