package lifetime

import (
	"context"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/node/internal/feature"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

const (
	// An event is over, and is logged, when the agent has overridden no element for overrideQuiet. One that does not end is
	// logged once in each overrideEvery.
	overrideQuiet = int64(feature.Tick / 2)
	overrideEvery = int64(time.Minute)
)

// foundFeature runs the scans that decide between elements that several hosts had before their agents ran, see
// reconcile.Found. It logs what the agent does to the elements of loaders and programs.
type foundFeature struct {
	host       feature.Host
	scan       func(context.Context, *feature.Map)
	taking     func(name string) map[string]int64 // the other living members that have a map
	wasStandby func(*feature.Map) bool
	stateless  bool // there is no state directory
	maps       map[*feature.Map]*foundMap
}

// foundMap is what foundFeature knows of one map. Times are boot.
type foundMap struct {
	resolved int64 // when the scan began after which Resolve was last called
	withheld bool  // the withheld entries were logged

	counted       reconcile.Overrides // and not logged yet
	began, latest int64               // when the first and the latest of these were counted
	sharedAt      int64               // when Overrides.Shared was last logged; 0: never
	shared        int                 // since then
}

func (f *foundFeature) Subscribe(on *feature.Hooks) {
	f.maps = make(map[*feature.Map]*foundMap)
	on.Added.Add(func(b *feature.Map) { f.maps[b] = &foundMap{} })
	on.Removed.Add(func(b *feature.Map) { delete(f.maps, b) })
	on.Handled.Add(func(b *feature.Map) {
		if b.State.Found.Undecided() && b.State.Unsettled.Len() == 0 {
			f.resolve(b)
		}
	})
	on.Maintain.Add(func(ctx context.Context, b *feature.Map, now int64) {
		if b.State.Found.Disputes() > 0 || b.State.Leftovers.Applies() {
			f.resolve(b) // a busy map always has unsettled keys
		}
		if b.State.Found.Undecided() && b.State.Found.Observed(now) {
			f.scan(ctx, b)
		}
		f.report(b, now)
	})
}

// resolve decides disputes and withheld entries, once after each scan.
func (f *foundFeature) resolve(b *feature.Map) {
	m := f.maps[b]
	if m == nil || m.resolved == b.Scans.ReadFrom || b.Stage != feature.Live || !b.State.Found.Observed(b.Scans.ReadFrom) {
		return
	}
	m.resolved = b.Scans.ReadFrom
	busy, evidence, anywhere := false, reconcile.Evidence{}, reconcile.Writers{}
	for other := range f.maps {
		evidence.Add(other.State, other.Scans.ReadFrom, f.host.Now())
	}
	matters := b.State.Found.Disputes() > 0 || evidence.Withholds() // Add reads a whole store
	for other := range f.maps {
		if busy = busy || other.State.Found.Changing(); matters && f.sharedByAll(b, other) {
			anywhere.Add(other.State.Store)
		}
	}
	evidence.Decide(anywhere, f.host.Now())
	if held := b.State.Leftovers.Withheld(); held > 0 && !m.withheld {
		m.withheld = true
		f.host.Log.Info("keeping connections out of the map that may have ended, because their host shows no traffic; a new connection on that host settles it",
			"map", b.Name, "entries", held)
	}
	if b.State.Found.Disputes() == 0 {
		return
	}
	b.State.Found.Resolve(m.resolved, f.host.Now(), busy, anywhere, func(slot crdt.Slot, from string) {
		for _, won := range b.Hooks.Won {
			won(b, slot, feature.Origin{From: from})
		}
	})
}

// sharedByAll reports whether all living members of b have the map other, too. Only such a map is evidence: members that weigh
// different evidence can outbid each other indefinitely.
func (f *foundFeature) sharedByAll(b, other *feature.Map) bool {
	have := f.taking(other.Name)
	for member := range f.taking(b.Name) {
		if _, has := have[member]; !has {
			return false
		}
	}
	return true
}

// report logs the overrides of a map when their event is over.
func (f *foundFeature) report(b *feature.Map, now int64) {
	m, o := f.maps[b], b.State.Found.Overrides()
	if m == nil {
		return
	}
	if o != m.counted {
		if m.counted == (reconcile.Overrides{}) {
			m.began = now
		}
		m.counted, m.latest = o, now
	}
	over := now-m.latest >= overrideQuiet && b.Stage == feature.Live && b.State.Found.Watching() == 0 && f.host.Filled(b.Name)
	if o != (reconcile.Overrides{}) && (over || now-m.began >= overrideEvery) {
		f.logFound(b, o)
		f.logReplaced(b, o.Replaced)
		m.counted, m.shared = reconcile.Overrides{}, m.shared+o.Shared
		b.State.Found.Reported()
	}
	if m.shared > 0 && (m.sharedAt == 0 || now-m.sharedAt >= overrideEvery) { // a cleanup deletes a few at each run
		f.host.Log.Info("added deleted elements again, because another host also had them before its agent ran; to remove them, delete them on that host, too",
			"map", b.Name, "added", m.shared)
		m.sharedAt, m.shared = now, 0
	}
}

func (f *foundFeature) logFound(b *feature.Map, o reconcile.Overrides) {
	changed := o.Found.Overwritten + o.Found.Deleted
	if changed == 0 {
		if o.Found.Added > 0 {
			f.host.Log.Info("added entries of the cluster to a map that had elements before the agent started; "+
				"to remove them from all hosts, use 'mapgossip delete' or 'mapgossip load --replace'",
				"map", b.Name, "added", o.Found.Added)
		}
		return
	}
	text := "entries of other members have overwritten or deleted elements that were in the map before the agent started; " +
		"to keep this host's values, write them again now, while the agent runs"
	if f.stateless {
		text += "; the agent started without --state-dir: give --state-dir DIR, and a restart keeps what programs wrote meanwhile"
	}
	f.host.Log.Warn(text, "map", b.Name, "elements", changed, "overwritten", o.Found.Overwritten, "without_evidence", o.Guessed,
		"deleted", o.Found.Deleted, "added", o.Found.Added)
}

func (f *foundFeature) logReplaced(b *feature.Map, o reconcile.Override) {
	if o != (reconcile.Override{}) && !f.wasStandby(b) {
		f.host.Log.Warn("the map was replaced, and the agent has restored the cluster's entries in the new map; to keep the loader's contents, "+
			"write them with 'mapgossip load', whose --replace deletes all other entries, and stop replacing the map",
			"map", b.Name, "added", o.Added, "overwritten", o.Overwritten, "deleted", o.Deleted)
	}
}
