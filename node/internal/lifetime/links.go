package lifetime

import (
	"context"
	"iter"
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/conn"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/hostmap/scan"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/node/internal/feature"
)

// A NAT has two or three tables, and the packets of a connection change at most one of them. With
// MapOptions.Keeps, a parent that a program writes or uses on any host keeps its dependents alive,
// see conn.Conns.Keep.

// linkFollower is the feature that follows links between maps. It notes each parent that got a new
// version, and follows the parent's links at the end of the iteration. So maps without links cost
// nothing.
type linkFollower struct {
	host     feature.Host
	activity *activity

	maps   []*linkedMap // maps has every map, in the order of Host.Maps.
	byName map[string]*linkedMap
	used   []use // used has the parents whose links followUses has yet to follow.
}

// linkedMap is what linkFollower knows of one map, which may hold parents, dependents, both or neither.
type linkedMap struct {
	view    *feature.Map
	pending []pendingDependent // pending is ordered by age, the oldest first.
	err     error              // err says what is wrong with the links, or is nil.

	links      []Link // The method compiled keeps links up to date.
	generation int    // generation counts how often the links were compiled.
	source     struct {
		links  []option.Link
		types  string
		kernel hostmap.Map
	}
}

// pendingDependent is a dependent that had no entry yet when a parent on this host led to it. That
// happens because a program writes the elements of a connection one after the other.
type pendingDependent struct {
	key []byte
	by  crdt.Version
	at  int64 // The link was followed at this boot time.

	from *linkedMap
	link *Link // link is one of from.links.
}

// linkedElement is an element of a map that has links.
type linkedElement struct {
	of   *linkedMap
	slot crdt.Slot
}

// use says that a parent element is in use, so its dependents must stay alive. A write or a packet
// has given an entry a new version, which use.by holds. That entry is the element's own, or that of
// a parent further up the chain of links.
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
		k.maps = append(k.maps, linked)
		k.byName[m.Name] = linked
	})
	on.Begun.Add(func(m *feature.Map) { m.State.Conns.SetLinks(k.dependentsOf(m)) })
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
				// The reload may have removed the map's links. Compiling discards them and their
				// error, and nothing else would compile a map without links.
				linked.compiled()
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

// asParent returns the state of a map that has links, and nil for other maps.
func (k *linkFollower) asParent(m *feature.Map) *linkedMap {
	if len(m.Links) == 0 {
		return nil
	}
	return k.byName[m.Name]
}

// linksOf returns the links of a map. It returns nil if the map has no links, or no kernel map.
func (k *linkFollower) linksOf(m *feature.Map) []Link {
	if linked := k.asParent(m); linked != nil && m.Kernel != nil {
		return linked.compiled()
	}
	return nil
}

// dependents yields the map and the key of each dependent of e, an entry of m.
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

// dependentsOf wraps linkFollower.dependents for m as a conn.Links.
func (k *linkFollower) dependentsOf(m *feature.Map) conn.Links {
	return func(e crdt.Entry) iter.Seq2[*conn.Conns, []byte] {
		return func(yield func(*conn.Conns, []byte) bool) {
			k.dependents(m, e)(func(to *feature.Map, key []byte) bool { return yield(to.State.Conns, key) })
		}
	}
}

// noteUsed adds the parents that got a new version to k.used, so that followUses follows their links.
func (k *linkFollower) noteUsed(m *feature.Map, r reconcile.Ready) {
	linked := k.asParent(m)
	if linked == nil {
		return
	}
	for _, slot := range r.Spread {
		if e, known := m.State.Store.At(slot); known && !e.Deleted && !m.State.Standby.IsRelease(e, r.From) {
			k.used = append(k.used, use{linkedElement{linked, slot}, e.Version})
			// The next scan would note this use, too. But if the agent has stalled, the new entry
			// can expire before that scan.
			if m.Expire > 0 && m.AdoptsTimers() && e.Version.Member == k.host.Self {
				k.noteUntilTimer(linked, e.Key, k.host.Wall(k.host.Now()))
			}
		}
	}
}

// noteTimerUses keeps the dependents of the scanned parents alive in a map where packets may change
// nothing but timers. Such a parent counts as in use for as long as its timer has not deleted it.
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

// followShortLived follows the links of a parent that a program has written and deleted within one
// iteration of the event loop. noteUsed never sees such a parent. Its dependents would then seem to
// belong to no connection, and would not expire. The argument after is the boot time of the first
// kernel record in this iteration.
func (k *linkFollower) followShortLived(linked *linkedMap, key []byte, after, now int64) {
	slot, known := linked.view.State.Store.Find(key)
	if e, _ := linked.view.State.Store.At(slot); known && e.Version.Member == k.host.Self && e.Version.Time.Wall >= k.host.Wall(after) {
		k.follow(use{linkedElement{linked, slot}, e.Version}, k.host.Wall(now), now)
	}
}

// followUses follows the links of the parents in k.used, and then those of their dependents. Links
// may form a cycle, so it visits an element again only for a later version. It reports whether
// there was any parent. The event loop then saves and sends the renewed dependents and calls
// followUses again, since these may be parents, too. The repetition ends, because an entry that has
// just been renewed is not renewed again.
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

// follow keeps the dependents of one parent alive, and notes those that are parents themselves.
func (k *linkFollower) follow(u use, wall, now int64) {
	linked := u.of
	m := u.of.view
	if m.Kernel == nil {
		return
	}
	links := linked.compiled()
	for i := range links {
		l := &links[i]
		e, known := m.State.Store.At(u.slot) // Read the entry for each link, because Keep may merge into this map, too.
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
		if there || u.by.Member == k.host.Self { // The dependent of a remote parent may still be on its way.
			k.noteResult(linked, l, there, to.view)
			if !there && to.view.Expire > 0 {
				to.pending = append(to.pending, pendingDependent{key, u.by, now, linked, l})
			}
			// The dependent may be in the kernel map already. Search looks it up now; otherwise it,
			// and whatever it links to, would stay unknown until the next scan of its map.
			travels := to.view.IdleTimeout > 0 && !u.by.Time.IsPreexisting()
			missing := !there && to.view.Stage == feature.Live
			if missing && (travels || delaysDependents(to.view, m)) {
				to.view.State.Search(key, now)
			}
		}
	}
}

// delaysDependents reports whether the map to has dependents of its own, and is scanned less often
// than the map of its parents.
func delaysDependents(to, parents *feature.Map) bool {
	return len(to.Links) > 0 && to.ScansEvery() > parents.ScansEvery()
}

// keepDependent keeps one dependent alive, and notes it if it is a parent itself. It returns false
// if the key has no entry.
func (k *linkFollower) keepDependent(linked *linkedMap, key []byte, by crdt.Version, wall, now int64) bool {
	slot, there := linked.view.State.Conns.Keep(key, by, wall, now)
	if there && len(linked.view.Links) > 0 {
		k.used = append(k.used, use{linkedElement{linked, slot}, by})
	}
	return there
}

// keepPending retries the pending dependents in m, which had no entry yet when a link led to them.
// It tries once more to keep each one alive, after a scan of m that began at least a Tick after the
// first attempt.
func (k *linkFollower) keepPending(_ context.Context, m *feature.Map, now int64) {
	for linked := k.byName[m.Name]; len(linked.pending) > 0 && linked.pending[0].at+int64(feature.Tick) < m.Scans.ReadFrom; linked.pending = linked.pending[1:] {
		if a := linked.pending[0]; k.keepDependent(linked, a.key, a.by, k.host.Wall(now), now) {
			k.noteResult(a.from, a.link, true, m)
		}
	}
}

// advanceWatermark tells the maps up to what time the agent knows of every use of an element, so
// that nothing expires merely because its use is not known yet. Only a scan finds a use that
// changes an element in place, and the entry then shows that use up to one MapOptions.Refresh late.
// All maps get the time of the map that lags most, because a parent can keep a dependent alive
// through a third map.
func (k *linkFollower) advanceWatermark(now int64) {
	at := now
	scanned := now
	for _, linked := range k.maps {
		switch m, isParent := linked.view, len(linked.view.Links) > 0; {
		case m.Kernel == nil:
		case isParent && m.State.Conns.LastLookups.Reviving():
			return
		case !isParent && m.Refresh == 0 && !k.host.Targets().HasBeside(&m.Parsed):
		case m.Scans.ReadFrom == 0: // The map's first scan is not over.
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
		misled := k.isMisled(linked.view.Name) || (linked.view.Expire > 0 && k.hasSilentParent(linked))
		linked.view.State.Conns.Uses.SetMisled(misled)
		k.activity.updateBeside(linked.view)
	}
}

// hasSilentParent reports whether a map depends, directly or indirectly, on a map of connections
// whose packets the agent cannot detect. The dependents may then be in use however old they are, so
// they must not expire.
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
