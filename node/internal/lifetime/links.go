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
// whichever host that is on: see reconcile.Map.Keep.

// keeps is the feature that follows links between maps. It notes each entry that got a new version, and follows
// its links at the end of the iteration. So maps without links cost nothing.
type keeps struct {
	host     feature.Host
	activity *activity

	maps   []*linkedMap // every map, in the order of the Node's
	byName map[string]*linkedMap
	used   []use // see keepUsed
}

// linkedMap is what keeps knows of one map, which may have links, be their target, or neither.
type linkedMap struct {
	b       *feature.Map
	awaited []awaitedKey // the oldest first
	err     error        // nil: the links are right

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
type awaitedKey struct {
	key []byte
	by  crdt.Version
	at  int64 // boot

	from *linkedMap
	link *Link // of from
}

// linkedElement is an element of a map that has links.
type linkedElement struct {
	m    *linkedMap
	slot crdt.Slot
}

// use is an element, and the version that shows its use: its own, or that of an element that refers
// to it.
type use struct {
	linkedElement
	by crdt.Version
}

func newKeeps(host feature.Host, a *activity) *keeps {
	return &keeps{host: host, activity: a, byName: make(map[string]*linkedMap)}
}

func (k *keeps) Subscribe(on *feature.Hooks) {
	on.Added.Add(func(b *feature.Map) {
		m := &linkedMap{b: b}
		k.maps, k.byName[b.Name] = append(k.maps, m), m
		b.State.Leftovers.SetReferents(k.referentsOf(b))
	})
	on.Removed.Add(func(b *feature.Map) {
		k.maps = slices.DeleteFunc(k.maps, func(m *linkedMap) bool { return m.b == b })
		delete(k.byName, b.Name)
	})
	on.Keys.Add(func(b *feature.Map, on *feature.KeyHooks) {
		if m := k.keeper(b); m != nil {
			on.Deleting.Add(func(_ *feature.Map, key []byte, first, now int64) { k.keepShortLived(m, key, first, now) })
		}
	})
	on.Reloaded.Add(func(context.Context) {
		for _, m := range k.maps {
			if len(m.b.Links) == 0 {
				m.compiled() // drops the earlier links and their error; nothing else compiles a map without links
			}
		}
	})
	on.Saved.Add(k.noteUsed)
	on.Finished.Add(k.keepUsed)
	on.Tick.Add(k.advanceWatermark)
	on.Maintain.Add(k.keepAwaited)
	on.Fault.Add(func(b *feature.Map) error {
		if m := k.byName[b.Name]; m != nil {
			return m.err
		}
		return nil
	})
}

// keeper returns the state of a map that has links, and nil for other maps.
func (k *keeps) keeper(b *feature.Map) *linkedMap {
	if len(b.Links) == 0 {
		return nil
	}
	return k.byName[b.Name]
}

// linksOf returns the links of a map; nil if it has none, or no kernel map.
func (k *keeps) linksOf(b *feature.Map) []Link {
	if m := k.keeper(b); m != nil && b.Kernel != nil {
		return m.compiled()
	}
	return nil
}

// referents yields the maps and keys that an entry of b refers to.
func (k *keeps) referents(b *feature.Map, e crdt.Entry) iter.Seq2[*feature.Map, []byte] {
	return func(yield func(*feature.Map, []byte) bool) {
		for _, l := range k.linksOf(b) {
			if to := k.byName[l.To]; to != nil && to.b.Kernel != nil {
				if key, fits := hostmap.Refer(l.Key, b.Kernel, e, to.b.Kernel); fits && !yield(to.b, key) {
					return
				}
			}
		}
	}
}

// referentsOf is referents for package reconcile.
func (k *keeps) referentsOf(b *feature.Map) reconcile.Referents {
	return func(e crdt.Entry) iter.Seq2[*reconcile.Map, []byte] {
		return func(yield func(*reconcile.Map, []byte) bool) {
			k.referents(b, e)(func(to *feature.Map, key []byte) bool { return yield(to.State, key) })
		}
	}
}

// noteUsed notes the entries that won.
func (k *keeps) noteUsed(b *feature.Map, r reconcile.Ready) {
	m := k.keeper(b)
	if m == nil {
		return
	}
	for _, slot := range r.Spread {
		if e, known := b.State.Store.At(slot); known && !e.Deleted && !b.State.Standby.IsRelease(e, r.From) {
			k.used = append(k.used, use{linkedElement{m, slot}, e.Version})
			if b.Expire > 0 && b.AdoptsTimers() && e.Version.Member == k.host.Self { // after a stall, a new entry can expire before the next scan
				k.noteUntilTimer(m, e.Key, k.host.Wall(k.host.Now()))
			}
		}
	}
}

// noteTimed notes a use of the scanned elements that show no use until their timer ends them.
func (k *keeps) noteTimed(b *feature.Map, c scan.Chunk) {
	m := k.keeper(b)
	if m == nil {
		return
	}
	wall := k.host.Wall(k.host.Now())
	for i := range c.Len {
		k.noteUntilTimer(m, c.Key(i), wall)
	}
}

func (k *keeps) noteUntilTimer(m *linkedMap, key []byte, wall int64) {
	if slot, by, used := m.b.State.InUseUntilTimer(key, wall); used {
		k.used = append(k.used, use{linkedElement{m, slot}, by})
	}
}

// keepShortLived follows the links of an element that a program has deleted, if it was written after some time (boot), and so in
// this iteration: noteUsed will not see it. What it refers to has then been part of a connection, and can expire.
func (k *keeps) keepShortLived(m *linkedMap, key []byte, after, now int64) {
	slot, known := m.b.State.Store.Find(key)
	if e, _ := m.b.State.Store.At(slot); known && e.Version.Member == k.host.Self && e.Version.Time.Wall >= k.host.Wall(after) {
		k.keep(use{linkedElement{m, slot}, e.Version}, k.host.Wall(now), now)
	}
}

// keepUsed follows the links of the noted entries, and those of the elements that they lead to,
// each once for a version: they may go in circles. It reports whether there were any. The event loop then executes
// what follows, which may note others. That ends: what has just got a version gets no other.
func (k *keeps) keepUsed() bool {
	if len(k.used) == 0 {
		return false
	}
	now := k.host.Now()
	wall := k.host.Wall(now)
	followed := make(map[linkedElement]crdt.Version, len(k.used))
	for i := 0; i < len(k.used); i++ {
		if u := k.used[i]; u.by.Compare(followed[u.linkedElement]) > 0 {
			followed[u.linkedElement] = u.by
			k.keep(u, wall, now)
		}
	}
	k.used = k.used[:0]
	return true
}

// keep follows the links of one element, and notes the kept elements that keep others.
func (k *keeps) keep(u use, wall, now int64) {
	m, b := u.m, u.m.b
	if b.Kernel == nil {
		return
	}
	links := m.compiled()
	for i := range links {
		l := &links[i]
		e, known := b.State.Store.At(u.slot) // anew each time: Keep may merge into this map, too
		if !known || e.Deleted {
			return
		}
		to := k.byName[l.To]
		if to == nil || to.b.Kernel == nil {
			continue
		}
		key, fits := hostmap.Refer(l.Key, b.Kernel, e, to.b.Kernel)
		if !fits {
			m.err = l.Misfit(to.b.Kernel)
			continue
		}
		there := k.keepKey(to, key, u.by, wall, now)
		if there || u.by.Member == k.host.Self { // else the other entry may still be on its way
			k.noteLed(m, l, there, to.b)
			if !there && to.b.Expire > 0 {
				to.awaited = append(to.awaited, awaitedKey{key, u.by, now, m, l})
			}
			// Without a search, the kept element and its own links would stay unknown until the next scan of its map.
			travels := to.b.IdleTimeout > 0 && reconcile.ShowsUse(u.by)
			if !there && to.b.Stage == feature.Live && (travels || len(to.b.Links) > 0 && to.b.ScansEvery() > b.ScansEvery()) {
				to.b.State.Found.Search(key, now)
			}
		}
	}
}

// keepKey keeps one element, and notes it if it keeps others. It returns false if there is no such entry.
func (k *keeps) keepKey(m *linkedMap, key []byte, by crdt.Version, wall, now int64) bool {
	slot, there := m.b.State.Keep(key, by, wall, now)
	if there && len(m.b.Links) > 0 {
		k.used = append(k.used, use{linkedElement{m, slot}, by})
	}
	return there
}

// keepAwaited keeps the awaited elements that a scan has had the time to find.
func (k *keeps) keepAwaited(_ context.Context, b *feature.Map, now int64) {
	for m := k.byName[b.Name]; len(m.awaited) > 0 && m.awaited[0].at+int64(feature.Tick) < b.Scans.ReadFrom; m.awaited = m.awaited[1:] {
		if a := m.awaited[0]; k.keepKey(m, a.key, a.by, k.host.Wall(now), now) {
			k.noteLed(a.from, a.link, true, b)
		}
	}
}

// advanceWatermark tells the maps up to when each use of elements is known. Only a scan finds what a program uses in
// place, and gives it a version once in each Refresh. All maps wait for all of these scans: an element can keep
// another one through a third.
func (k *keeps) advanceWatermark(now int64) {
	at, scanned := now, now
	for _, m := range k.maps {
		switch b, linked := m.b, len(m.b.Links) > 0; {
		case b.Kernel == nil:
		case linked && b.State.Unsettled.Reviving():
			return
		case !linked && b.Refresh == 0 && !k.host.Targets().HasBeside(&b.Parsed):
		case b.Scans.ReadFrom == 0: // its first scan is not over
			return
		default:
			at = min(at, b.Scans.ReadFrom-int64(b.Refresh))
			if linked {
				scanned = min(scanned, b.Scans.ReadFrom)
			}
		}
	}
	for _, m := range k.maps {
		m.b.State.Uses.Heard(at)
		m.b.State.Endings.KeepersKnown(scanned, now)
		m.b.State.Uses.SetMisled(k.isMisled(m.b.Name) || m.b.Expire > 0 && k.hasMuteKeeper(m))
		k.activity.updateBeside(m.b)
	}
}

// hasMuteKeeper reports whether elements whose use does not show keep those of m, also through other maps.
func (k *keeps) hasMuteKeeper(m *linkedMap) bool {
	reached := []*linkedMap{m}
	for i := 0; i < len(reached); i++ {
		for _, keeper := range k.maps {
			if keeper.b.KeepsMap(reached[i].b.Name) && !slices.Contains(reached, keeper) {
				if keeper.b.State.Signs.Mute() {
					return true
				}
				reached = append(reached, keeper)
			}
		}
	}
	return false
}
