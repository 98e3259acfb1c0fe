package node

import (
	"context"
	"log/slog"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

const (
	// An event is over, and is logged, when the agent has overridden no element for overrideQuiet. One that does not end is
	// logged once in each overrideEvery.
	overrideQuiet = int64(tick / 2)
	overrideEvery = int64(time.Minute)
)

// foundFeature runs the scans that decide between elements that several hosts had before their agents ran, see
// reconcile.Found. It logs what the agent does to the elements of loaders and programs.
type foundFeature struct {
	log       *slog.Logger
	now       func() int64 // boot
	scan      func(context.Context, *binding)
	filled    func(name string) bool
	taking    func(name string) map[string]int64 // the other living members that have a map
	stateless bool                               // there is no state directory
	maps      map[*binding]*foundMap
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

func (f *foundFeature) subscribe(on *hooks) {
	f.maps = make(map[*binding]*foundMap)
	on.added.add(func(b *binding) { f.maps[b] = &foundMap{} })
	on.removed.add(func(b *binding) { delete(f.maps, b) })
	on.handled.add(func(b *binding) {
		if b.state.Found.Undecided() && b.state.Unsettled.Len() == 0 {
			f.resolve(b)
		}
	})
	on.maintain.add(func(ctx context.Context, b *binding, now int64) {
		if b.state.Found.Disputes() > 0 || b.state.Leftovers.Applies() {
			f.resolve(b) // a busy map always has unsettled keys
		}
		if b.state.Found.Undecided() && b.state.Found.Observed(now) {
			f.scan(ctx, b)
		}
		f.report(b, now)
	})
}

// resolve decides disputes and withheld entries, once after each scan.
func (f *foundFeature) resolve(b *binding) {
	m := f.maps[b]
	if m == nil || m.resolved == b.scan.readFrom || b.stage != live || !b.state.Found.Observed(b.scan.readFrom) {
		return
	}
	m.resolved = b.scan.readFrom
	busy, evidence, anywhere := false, reconcile.Evidence{}, reconcile.Writers{}
	for other := range f.maps {
		evidence.Add(other.state, other.scan.readFrom, f.now())
	}
	matters := b.state.Found.Disputes() > 0 || evidence.Withholds() // Add reads a whole store
	for other := range f.maps {
		if busy = busy || other.state.Found.Changing(); matters && f.sharedByAll(b, other) {
			anywhere.Add(other.state.Store)
		}
	}
	evidence.Decide(anywhere, f.now())
	if held := b.state.Leftovers.Withheld(); held > 0 && !m.withheld {
		m.withheld = true
		f.log.Info("keeping connections out of the map that may have ended, because their host shows no traffic; a new connection on that host settles it",
			"map", b.Name, "entries", held)
	}
	if b.state.Found.Disputes() == 0 {
		return
	}
	b.state.Found.Resolve(m.resolved, f.now(), busy, anywhere, func(slot crdt.Slot, from string) {
		for _, won := range b.on.won {
			won(b, slot, origin{from: from})
		}
	})
}

// sharedByAll reports whether all living members of b have the map other, too. Only such a map is evidence: members that weigh
// different evidence can outbid each other indefinitely.
func (f *foundFeature) sharedByAll(b, other *binding) bool {
	have := f.taking(other.Name)
	for member := range f.taking(b.Name) {
		if _, has := have[member]; !has {
			return false
		}
	}
	return true
}

// report logs the overrides of a map when their event is over.
func (f *foundFeature) report(b *binding, now int64) {
	m, o := f.maps[b], b.state.Found.Overrides()
	if m == nil {
		return
	}
	if o != m.counted {
		if m.counted == (reconcile.Overrides{}) {
			m.began = now
		}
		m.counted, m.latest = o, now
	}
	over := now-m.latest >= overrideQuiet && b.stage == live && b.state.Found.Watching() == 0 && f.filled(b.Name)
	if o != (reconcile.Overrides{}) && (over || now-m.began >= overrideEvery) {
		f.logFound(b, o)
		f.logReplaced(b, o.Replaced)
		m.counted, m.shared = reconcile.Overrides{}, m.shared+o.Shared
		b.state.Found.Reported()
	}
	if m.shared > 0 && (m.sharedAt == 0 || now-m.sharedAt >= overrideEvery) { // a cleanup deletes a few at each run
		f.log.Info("added deleted elements again, because another host also had them before its agent ran; to remove them, delete them on that host, too",
			"map", b.Name, "added", m.shared)
		m.sharedAt, m.shared = now, 0
	}
}

func (f *foundFeature) logFound(b *binding, o reconcile.Overrides) {
	changed := o.Found.Overwritten + o.Found.Deleted
	if changed == 0 {
		if o.Found.Added > 0 {
			f.log.Info("added entries of the cluster to a map that had elements before the agent started; "+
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
	f.log.Warn(text, "map", b.Name, "elements", changed, "overwritten", o.Found.Overwritten, "without_evidence", o.Guessed,
		"deleted", o.Found.Deleted, "added", o.Found.Added)
}

func (f *foundFeature) logReplaced(b *binding, o reconcile.Override) {
	// A standby does not vouch for its kernel map, so its next run compares the same map like a new one.
	stayed := b.saved != nil && b.saved.ID == b.shape.ID && b.saved.Standby != (crdt.Timestamp{})
	if o != (reconcile.Override{}) && !stayed {
		f.log.Warn("the map was replaced, and the agent has restored the cluster's entries in the new map; to keep the loader's contents, "+
			"write them with 'mapgossip load', whose --replace deletes all other entries, and stop replacing the map",
			"map", b.Name, "added", o.Added, "overwritten", o.Overwritten, "deleted", o.Deleted)
	}
}
