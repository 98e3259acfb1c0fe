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

// List detects how a blocklist or a similar map can lose entries or deletes: by a mass delete (a purge), by renewals
// that the agent cannot see, and by a restart without state.
type List struct {
	m *Map

	deleted       int   // entries of other members that programs of this host have deleted in the current series
	began, latest int64 // boot: the first and the latest delete of that series
}

// NeedsTombstones reports whether only tombstones keep deleted elements from returning after a restart without state.
// Owners and evictions remove such elements from other maps.
func (l *List) NeedsTombstones() bool {
	m := l.m
	return !m.options.owned() && m.options.Kept == 0 && !m.Room.lru && !m.array && m.totals == nil
}

// ExpiresUnowned reports whether entries expire unless somebody renews them, and have no owner that a renewal would change.
func (l *List) ExpiresUnowned() bool {
	return l.m.options.Expire > 0 && !l.m.options.owned() && l.m.options.Kept == 0
}

// FoundElements reports whether the kernel map had elements of unknown age when the agent first read it.
func (l *List) FoundElements() bool { return l.m.Found.imported }

// MissesRenewals reports whether Options.Expire deletes an element that a program keeps writing with the same value.
// recorded means that hooks report the result of each update. A renewal changes a value that has a time.
func (l *List) MissesRenewals(recorded bool) bool {
	m := l.m
	if o := &m.options; o.Expire == 0 || o.Updates != FateSpread || o.tracksUse() || m.Values.steady != nil {
		return false
	}
	return !recorded || m.Values.normal != nil
}

// merge is Map.mergeChange for a change by a program of this host. Expiry and commands of operators bypass it.
func (l *List) merge(e crdt.Entry, now int64) (slot crdt.Slot, won bool, err error) {
	counts := e.Deleted && l.countsDelete(e.Key)
	if slot, won, err = l.m.mergeChange(e, now); won && counts {
		if l.deleted == 0 {
			l.began = now
		}
		l.deleted, l.latest = l.deleted+1, now
	}
	return slot, won, err
}

// countsDelete reports whether the delete of a key can be part of a purge. After a failover, a cleanup rightly deletes
// all connections of the other host. In a map without options, only the writer's absence suggests a failover.
func (l *List) countsDelete(key []byte) bool {
	m := l.m
	if o := &m.options; o.OneHost || o.tracksUse() || o.EvictDeletes {
		return false
	}
	slot, known := m.Store.Find(key)
	return known && l.isRemote(slot) && m.Owners.Presence(m.Store.VersionAt(slot).Member).AbsentSince == 0
}

// isRemote reports whether a slot has a live entry that only another host has written.
func (l *List) isRemote(slot crdt.Slot) bool {
	e, known := l.m.Store.At(slot)
	return known && !e.Deleted && e.Version.Member != l.m.member && !l.m.keys.foundToo(slot)
}

// TakePurge returns how many entries of other members the programs of this host have deleted, if a series of deletes
// has ended by now (boot) and has removed most of those entries. Otherwise it returns 0. It returns each series once,
// and may then read the whole store.
func (l *List) TakePurge(now int64) (deleted int) {
	if time.Duration(now-l.latest) < purgePause && time.Duration(now-l.began) < purgeWindow {
		return 0
	}
	if deleted, l.deleted = l.deleted, 0; deleted < minPurge {
		return 0
	}
	remaining := 0
	for slot := range l.m.Store.Slots() {
		if l.isRemote(slot) {
			if remaining++; remaining >= deleted {
				return 0
			}
		}
	}
	return deleted
}
