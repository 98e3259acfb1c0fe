package lifetime

import (
	"context"
	"iter"
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/scan"
	"github.com/mapgossip/mapgossip/node/internal/feature"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

// A NAT has two or three tables, and the packets of a connection change one of them or none.
// With MapOptions.Keeps, an element that a program writes or uses keeps the elements that it refers to,
// whichever host that is on: see reconcile.Conns.Keep.

// keeps is the feature that follows links between maps. It notes each entry that got a new version, and follows
// its links at the end of the iteration. So maps without links cost nothing.
type linkFollower struct {
	host     feature.Host
	activity *activity

	maps   []*linkedMap // every map, in the order of the Node's
	byName map[string]*linkedMap
	used   []use // see keepUsed
}

// linkedMap is what keeps knows of one map, which may have links, be their target, or neither.
type linkedMap struct {
	view    *feature.Map
	pending []pendingDependent // the oldest first
	err     error              // nil: the links are right

	links      []Link // see compiled
	generation int    // how often they were compiled
	source     struct {
		links  []option.Link
		types  string
		kernel hostmap.Map
	}
}

// awaitedKey is a key that an element of this host has led to, before there was an entry. A program writes the
// elements of a connection one after the other.
type pendingDependent struct {
	key []byte
	by  crdt.Version
	at  int64 // boot

	from *linkedMap
	link *Link // of from
}

// linkedElement is an element of a map that has links.
type linkedElement struct {
	of   *linkedMap
	slot crdt.Slot
}

// use is an element, and the version that shows its use: its own, or that of an element that refers
// to it.
type use struct {
	linkedElement
	by crdt.Version
}

func newLinkFollower(host feature.Host, a *activity) *linkFollower {
	return &linkFollower{host: host, activity: a, byName: make(map[string]*linkedMap)}
}

func (k *linkFollower) Subscribe(on *feature.Hooks) {
	on.Added.Add(func(m *feature.Map) {
		linked := &linkedMap{view: m}
		k.maps, k.byName[m.Name] = append(k.maps, linked), linked
		m.State.Conns.SetLinks(k.dependentsOf(m))
	})
	on.Removed.Add(func(m *feature.Map) {
		k.maps = slices.DeleteFunc(k.maps, func(linked *linkedMap) bool { return linked.view == m })
		delete(k.byName, m.Name)
	})
	on.Keys.Add(func(m *feature.Map, on *feature.KeyHooks) {
		if linked := k.asParent(m); linked != nil {
			on.Deleting.Add(func(_ *feature.Map, key []byte, first, now int64) { k.followShortLived(linked, key, first, now) })
		}
	})
	on.Reloaded.Add(func(context.Context) {
		for _, linked := range k.maps {
			if len(linked.view.Links) == 0 {
				linked.compiled() // drops the earlier links and their error; nothing else compiles a map without links
			}
		}
	})
	on.Saved.Add(k.noteUsed)
	on.Finished.Add(k.followUses)
	on.Tick.Add(k.advanceWatermark)
	on.Maintain.Add(k.keepPending)
	on.Fault.Add(func(m *feature.Map) error {
		if linked := k.byName[m.Name]; linked != nil {
			return linked.err
		}
		return nil
	})
}

// keeper returns the state of a map that has links, and nil for other maps.
func (k *linkFollower) asParent(m *feature.Map) *linkedMap {
	if len(m.Links) == 0 {
		return nil
	}
	return k.byName[m.Name]
}

// linksOf returns the links of a map; nil if it has none, or no kernel map.
func (k *linkFollower) linksOf(m *feature.Map) []Link {
	if linked := k.asParent(m); linked != nil && m.Kernel != nil {
		return linked.compiled()
	}
	return nil
}

// referents yields the maps and keys that an entry of b refers to.
func (k *linkFollower) dependents(m *feature.Map, e crdt.Entry) iter.Seq2[*feature.Map, []byte] {
	return func(yield func(*feature.Map, []byte) bool) {
		for _, l := range k.linksOf(m) {
			if to := k.byName[l.To]; to != nil && to.view.Kernel != nil {
				if key, fits := hostmap.Refer(l.Key, m.Kernel, e, to.view.Kernel); fits && !yield(to.view, key) {
					return
				}
			}
		}
	}
}

// referentsOf is referents for package reconcile.
func (k *linkFollower) dependentsOf(m *feature.Map) reconcile.Links {
	return func(e crdt.Entry) iter.Seq2[*reconcile.Map, []byte] {
		return func(yield func(*reconcile.Map, []byte) bool) {
			k.dependents(m, e)(func(to *feature.Map, key []byte) bool { return yield(to.State, key) })
		}
	}
}

// noteUsed notes the entries that won.
func (k *linkFollower) noteUsed(m *feature.Map, r reconcile.Ready) {
	linked := k.asParent(m)
	if linked == nil {
		return
	}
	for _, slot := range r.Spread {
		if e, known := m.State.Store.At(slot); known && !e.Deleted && !m.State.Standby.IsRelease(e, r.From) {
			k.used = append(k.used, use{linkedElement{linked, slot}, e.Version})
			if m.Expire > 0 && m.AdoptsTimers() && e.Version.Member == k.host.Self { // after a stall, a new entry can expire before the next scan
				k.noteUntilTimer(linked, e.Key, k.host.Wall(k.host.Now()))
			}
		}
	}
}

// noteTimed notes a use of the scanned elements that show no use until their timer ends them.
func (k *linkFollower) noteTimerUses(m *feature.Map, c scan.Chunk) {
	linked := k.asParent(m)
	if linked == nil {
		return
	}
	wall := k.host.Wall(k.host.Now())
	for i := range c.Len {
		k.noteUntilTimer(linked, c.Key(i), wall)
	}
}

func (k *linkFollower) noteUntilTimer(linked *linkedMap, key []byte, wall int64) {
	if slot, by, used := linked.view.State.Conns.InUseUntilTimer(key, wall); used {
		k.used = append(k.used, use{linkedElement{linked, slot}, by})
	}
}

// keepShortLived follows the links of an element that a program has deleted, if it was written after some time (boot), and so in
// this iteration: noteUsed will not see it. What it refers to has then been part of a connection, and can expire.
func (k *linkFollower) followShortLived(linked *linkedMap, key []byte, after, now int64) {
	slot, known := linked.view.State.Store.Find(key)
	if e, _ := linked.view.State.Store.At(slot); known && e.Version.Member == k.host.Self && e.Version.Time.Wall >= k.host.Wall(after) {
		k.follow(use{linkedElement{linked, slot}, e.Version}, k.host.Wall(now), now)
	}
}

// keepUsed follows the links of the noted entries, and those of the elements that they lead to,
// each once for a version: they may go in circles. It reports whether there were any. The event loop then executes
// what follows, which may note others. That ends: what has just got a version gets no other.
func (k *linkFollower) followUses() bool {
	if len(k.used) == 0 {
		return false
	}
	now := k.host.Now()
	wall := k.host.Wall(now)
	followed := make(map[linkedElement]crdt.Version, len(k.used))
	for i := 0; i < len(k.used); i++ {
		if u := k.used[i]; u.by.Compare(followed[u.linkedElement]) > 0 {
			followed[u.linkedElement] = u.by
			k.follow(u, wall, now)
		}
	}
	k.used = k.used[:0]
	return true
}

// keep follows the links of one element, and notes the kept elements that keep others.
func (k *linkFollower) follow(u use, wall, now int64) {
	linked, m := u.of, u.of.view
	if m.Kernel == nil {
		return
	}
	links := linked.compiled()
	for i := range links {
		l := &links[i]
		e, known := m.State.Store.At(u.slot) // anew each time: Keep may merge into this map, too
		if !known || e.Deleted {
			return
		}
		to := k.byName[l.To]
		if to == nil || to.view.Kernel == nil {
			continue
		}
		key, fits := hostmap.Refer(l.Key, m.Kernel, e, to.view.Kernel)
		if !fits {
			linked.err = l.Misfit(to.view.Kernel)
			continue
		}
		there := k.keepDependent(to, key, u.by, wall, now)
		if there || u.by.Member == k.host.Self { // else the other entry may still be on its way
			k.noteResult(linked, l, there, to.view)
			if !there && to.view.Expire > 0 {
				to.pending = append(to.pending, pendingDependent{key, u.by, now, linked, l})
			}
			// Without a search, the kept element and its own links would stay unknown until the next scan of its map.
			travels := to.view.IdleTimeout > 0 && reconcile.ShowsUse(u.by)
			if !there && to.view.Stage == feature.Live && (travels || len(to.view.Links) > 0 && to.view.ScansEvery() > m.ScansEvery()) {
				to.view.State.Search(key, now)
			}
		}
	}
}

// keepKey keeps one element, and notes it if it keeps others. It returns false if there is no such entry.
func (k *linkFollower) keepDependent(linked *linkedMap, key []byte, by crdt.Version, wall, now int64) bool {
	slot, there := linked.view.State.Conns.Keep(key, by, wall, now)
	if there && len(linked.view.Links) > 0 {
		k.used = append(k.used, use{linkedElement{linked, slot}, by})
	}
	return there
}

// keepAwaited keeps the awaited elements that a scan has had the time to find.
func (k *linkFollower) keepPending(_ context.Context, m *feature.Map, now int64) {
	for linked := k.byName[m.Name]; len(linked.pending) > 0 && linked.pending[0].at+int64(feature.Tick) < m.Scans.ReadFrom; linked.pending = linked.pending[1:] {
		if a := linked.pending[0]; k.keepDependent(linked, a.key, a.by, k.host.Wall(now), now) {
			k.noteResult(a.from, a.link, true, m)
		}
	}
}

// advanceWatermark tells the maps up to when each use of elements is known. Only a scan finds what a program uses in
// place, and gives it a version once in each Refresh. All maps wait for all of these scans: an element can keep
// another one through a third.
func (k *linkFollower) advanceWatermark(now int64) {
	at, scanned := now, now
	for _, linked := range k.maps {
		switch m, isParent := linked.view, len(linked.view.Links) > 0; {
		case m.Kernel == nil:
		case isParent && m.State.Unsettled.Reviving():
			return
		case !isParent && m.Refresh == 0 && !k.host.Targets().HasBeside(&m.Parsed):
		case m.Scans.ReadFrom == 0: // its first scan is not over
			return
		default:
			at = min(at, m.Scans.ReadFrom-int64(m.Refresh))
			if isParent {
				scanned = min(scanned, m.Scans.ReadFrom)
			}
		}
	}
	for _, linked := range k.maps {
		linked.view.State.Conns.Uses.SetWatermark(at)
		linked.view.State.Conns.LastLookups.ParentsKnown(scanned, now)
		linked.view.State.Conns.Uses.SetMisled(k.isMisled(linked.view.Name) || linked.view.Expire > 0 && k.hasSilentParent(linked))
		k.activity.updateBeside(linked.view)
	}
}

// hasMuteKeeper reports whether elements whose use does not show keep those of m, also through other maps.
func (k *linkFollower) hasSilentParent(linked *linkedMap) bool {
	reached := []*linkedMap{linked}
	for i := 0; i < len(reached); i++ {
		for _, parent := range k.maps {
			if parent.view.KeepsMap(reached[i].view.Name) && !slices.Contains(reached, parent) {
				if parent.view.State.Conns.Activity.HidesUse() {
					return true
				}
				reached = append(reached, parent)
			}
		}
	}
	return false
}
