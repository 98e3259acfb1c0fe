package lifetime

import (
	"context"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/conn"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/internal/feature"
)

const (
	// An override is a change by the agent to what a loader or a program had put into a map.
	// Overrides are summed up in the log, once none has occurred for overrideQuiet. While they
	// continue, they are logged once in each overrideEvery.
	overrideQuiet = int64(feature.Tick / 2)
	overrideEvery = int64(time.Minute)
)

// preexisting is the feature for elements that were in the kernel maps before the agents ran. If
// hosts have different ones for a key, it scans the map to see which host has traffic, and lets
// conn.Preexisting pick the winner. It also logs overrides: the agent's changes to what
// loaders and programs had written.
type preexisting struct {
	host       feature.Host
	scan       func(context.Context, *feature.Map)
	living     func(name string) map[string]int64 // living returns the other living members that have the named map.
	wasStandby func(*feature.Map) bool
	refills    func(*feature.Map) bool
	maps       map[*feature.Map]*preexistingMap
}

// preexistingMap is what the feature knows of one map. Times are on the boot clock.
type preexistingMap struct {
	resolved int64 // The method resolve last acted on the scan that began at this time.
	withheld bool  // The log has said that seemingly stale connections are kept out of the kernel map.

	counted       conn.Overrides // These overrides are not logged yet.
	began, latest int64          // The first and the latest unlogged override were counted at these times.
	sharedAt      int64          // sharedAt is when the count in the field "shared" was last logged, or 0 for never.
	// shared counts the elements, not logged yet, that a program deleted here and the agent added
	// again because they pre-existed on another host, too.
	shared int
}

func (f *preexisting) Subscribe(on *feature.Hooks) {
	f.maps = make(map[*feature.Map]*preexistingMap)
	on.Begun.Add(func(m *feature.Map) { f.maps[m] = &preexistingMap{} })
	on.Removed.Add(func(m *feature.Map) { delete(f.maps, m) })
	on.Handled.Add(func(m *feature.Map) {
		if m.State.Conns.Preexisting.Undecided() && m.State.Unsettled.Len() == 0 {
			f.resolve(m)
		}
	})
	on.Maintain.Add(func(ctx context.Context, m *feature.Map, now int64) {
		if m.State.Conns.Preexisting.Disputes() > 0 || m.State.Conns.Stale.Applies() {
			f.resolve(m) // A busy map always has keys that wait for a lookup, so the Handled hook never calls resolve for it.
		}
		if m.State.Conns.Preexisting.Undecided() && m.State.Conns.Preexisting.Observed(now) {
			f.scan(ctx, m)
		}
		f.report(m, now)
	})
}

// resolve picks the winners among conflicting pre-existing elements. It also decides which stale
// connections stay out of the kernel map. It acts once after each scan.
func (f *preexisting) resolve(m *feature.Map) {
	state := f.maps[m]
	hasNewScan := state != nil && state.resolved != m.Scans.ReadFrom
	if !hasNewScan || m.Stage != feature.Live || !m.State.Conns.Preexisting.Observed(m.Scans.ReadFrom) {
		return
	}
	state.resolved = m.Scans.ReadFrom
	f.host.Widen()
	busy := false
	observations := conn.Observations{}
	anywhere := conn.Writers{}
	for other := range f.maps {
		observations.Add(other.State.Conns, other.Scans.ReadFrom, f.host.Now())
	}
	// Skip Writers.Add below unless a decision depends on it, because it reads a whole store.
	matters := m.State.Conns.Preexisting.Disputes() > 0 || observations.Withholds()
	for other := range f.maps {
		busy = busy || other.State.Conns.Preexisting.Changing()
		if matters && f.sharedByAll(m, other) {
			anywhere.Add(other.State.Store)
		}
	}
	observations.Decide(anywhere, f.host.Now())
	if held := m.State.Conns.Stale.Withheld(); held > 0 && !state.withheld {
		state.withheld = true
		f.host.Log.Info("keeping connections out of the map that may have ended, because their host shows no traffic; a new connection on that host settles it",
			"map", m.Name, "entries", held)
	}
	if m.State.Conns.Preexisting.Disputes() == 0 {
		return
	}
	m.State.Conns.Preexisting.Resolve(state.resolved, f.host.Now(), busy, anywhere, func(slot crdt.Slot, from string) {
		for _, won := range m.Hooks.Won {
			won(m, slot, feature.Origin{From: from})
		}
	})
}

// sharedByAll reports whether all living members that replicate the first map also replicate the
// second. Only then may writes to the second map count as evidence of which host has traffic.
// Members with different evidence could each pick their own element as the winner, and overwrite
// each other indefinitely.
func (f *preexisting) sharedByAll(m, other *feature.Map) bool {
	have := f.living(other.Name)
	for member := range f.living(m.Name) {
		if _, has := have[member]; !has {
			return false
		}
	}
	return true
}

// report logs the agent's overrides in a map: how many elements it has overwritten, deleted or
// added, compared with what loaders and programs had written. It waits until the overrides have
// paused, see overrideQuiet.
func (f *preexisting) report(m *feature.Map, now int64) {
	state := f.maps[m]
	o := m.State.Conns.Overrides.Unreported()
	if state == nil {
		return
	}
	if o != state.counted {
		if state.counted == (conn.Overrides{}) {
			state.began = now
		}
		state.counted = o
		state.latest = now
	}
	paused := now-state.latest >= overrideQuiet && m.Stage == feature.Live
	over := paused && m.State.Conns.Preexisting.Watching() == 0 && f.host.Filled(m.Name)
	if o != (conn.Overrides{}) && (over || now-state.began >= overrideEvery) {
		reported := m.State.Start.FirstRead.TakeReported()
		f.logPreexisting(m, o, reported)
		f.logReplaced(m, o.Replaced, reported)
		state.counted = conn.Overrides{}
		state.shared += o.Shared
		m.State.Conns.Overrides.Reported()
	}
	// Each round of a program's cleanup makes the agent add a few elements again, so log them at
	// most once per overrideEvery.
	if state.shared > 0 && (state.sharedAt == 0 || now-state.sharedAt >= overrideEvery) {
		f.host.Log.Info("added deleted elements again, because another host also had them before its agent ran; to remove them, delete them on that host, too",
			"map", m.Name, "added", state.shared)
		state.sharedAt = now
		state.shared = 0
	}
}

// logPreexisting logs the changes to pre-existing elements, unless the report of the first read has
// counted them all. reported is that report's count.
func (f *preexisting) logPreexisting(m *feature.Map, o conn.Overrides, reported int) {
	changed := o.Preexisting.Overwritten + o.Preexisting.Deleted
	if changed == 0 {
		if o.Preexisting.Added > 0 {
			f.host.Log.Info("added entries of the cluster to a map that had elements before the agent started; "+
				"to remove them from all hosts, use 'mapgossip delete' or 'mapgossip load --replace'",
				"map", m.Name, "added", o.Preexisting.Added)
		}
		return
	}
	if changed <= reported {
		return
	}
	text := "entries of other members have overwritten or deleted elements that were in the map before the agent started; " +
		"to keep this host's values, write them again now, while the agent runs"
	f.host.Log.Warn(text, "map", m.Name, "elements", changed, "overwritten", o.Preexisting.Overwritten, "without_evidence", o.Guessed,
		"deleted", o.Preexisting.Deleted, "added", o.Preexisting.Added)
}

// logReplaced warns that the agent has changed the contents of a map that a loader has replaced.
// Filling a map after a reboot causes no warning.
func (f *preexisting) logReplaced(m *feature.Map, o conn.Override, reported int) {
	unreported := o.Overwritten+o.Deleted > reported
	restored := o.Added > 0 && !f.refills(m)
	if !(unreported || restored) || f.wasStandby(m) {
		return
	}
	const event = "the map was replaced, and the agent has restored the cluster's entries in the new map"
	const remedy = "; to keep the loader's contents, write them with 'mapgossip load', whose --replace deletes all other entries"
	log := f.host.Log.With("map", m.Name, "added", o.Added, "overwritten", o.Overwritten, "deleted", o.Deleted)
	// A loader that pins nothing cannot keep its map, so each of its restarts replaces the map.
	target, _ := mapwatch.ParseTarget(m.Target)
	switch isPinned := target.Name == ""; {
	case isPinned:
		log.Warn(event + remedy + ", and stop replacing the map")
	case unreported:
		log.Warn(event + remedy)
	default:
		log.Info(event)
	}
}
