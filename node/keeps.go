package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/advisor"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/scan"
	"github.com/mapgossip/mapgossip/internal/schema"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

// A NAT has two or three tables, and the packets of a connection change one of them or none.
// With MapOptions.Keeps, an element that a program writes or uses keeps the elements that it refers to,
// whichever host that is on: see reconcile.Map.Keep.

// keeps is the feature that follows links between maps. It notes each entry that got a new version, and follows
// its links at the end of the iteration. So maps without links cost nothing.
type keeps struct {
	view     mapView
	activity *activity

	maps   []*linkedMap // every map, in the order of the Node's
	byName map[string]*linkedMap
	used   []use // see keepUsed
}

// linkedMap is what keeps knows of one map, which may have links, be their target, or neither.
type linkedMap struct {
	b       *binding
	awaited []awaitedKey // the oldest first
	err     error        // nil: the links are right

	links      []link // see compiled
	generation int    // how often they were compiled
	source     struct {
		links  []option.Link
		types  string
		kernel hostmap.Map
	}
}

// link is an option.Link, compiled for one kernel map.
type link struct {
	text  string // the line
	to    string // name of the map that it leads to
	parts string // of the key, as written
	key   *schema.Reference
	vain  int // how many uses led to no element there; -1: one did
}

// After this many uses of elements that led to none in the other map, the status says so. Without
// that, a mistake in Keeps would show only when connections in use lose a part of themselves.
const vainUses = 100

// awaitedKey is a key that an element of this host has led to, before there was an entry. A program writes the
// elements of a connection one after the other.
type awaitedKey struct {
	key []byte
	by  crdt.Version
	at  int64 // boot

	from *linkedMap
	link *link // of from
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

func newKeeps(view mapView, a *activity) *keeps {
	return &keeps{view: view, activity: a, byName: make(map[string]*linkedMap)}
}

func (k *keeps) subscribe(on *hooks) {
	on.added.add(func(b *binding) {
		m := &linkedMap{b: b}
		k.maps, k.byName[b.Name] = append(k.maps, m), m
		b.state.Leftovers.SetReferents(k.referentsOf(b))
	})
	on.removed.add(func(b *binding) {
		k.maps = slices.DeleteFunc(k.maps, func(m *linkedMap) bool { return m.b == b })
		delete(k.byName, b.Name)
	})
	on.keys.add(func(b *binding, on *keyHooks) {
		if m := k.keeper(b); m != nil {
			on.deleting.add(func(_ *binding, key []byte, first, now int64) { k.keepShortLived(m, key, first, now) })
		}
	})
	on.reloaded.add(func(context.Context) {
		for _, m := range k.maps {
			if len(m.b.Links) == 0 {
				m.compiled() // drops the earlier links and their error; nothing else compiles a map without links
			}
		}
	})
	on.saved.add(k.noteUsed)
	on.finished.add(k.keepUsed)
	on.tick.add(k.advanceWatermark)
	on.maintain.add(k.keepAwaited)
	on.fault.add(func(b *binding) error {
		if m := k.byName[b.Name]; m != nil {
			return m.err
		}
		return nil
	})
}

// keeper returns the state of a map that has links, and nil for other maps.
func (k *keeps) keeper(b *binding) *linkedMap {
	if len(b.Links) == 0 {
		return nil
	}
	return k.byName[b.Name]
}

// linksOf returns the links of a map; nil if it has none, or no kernel map.
func (k *keeps) linksOf(b *binding) []link {
	if m := k.keeper(b); m != nil && b.kernel != nil {
		return m.compiled()
	}
	return nil
}

// referents yields the maps and keys that an entry of b refers to.
func (k *keeps) referents(b *binding, e crdt.Entry) iter.Seq2[*binding, []byte] {
	return func(yield func(*binding, []byte) bool) {
		for _, l := range k.linksOf(b) {
			if to := k.byName[l.to]; to != nil && to.b.kernel != nil {
				if key, fits := hostmap.Refer(l.key, b.kernel, e, to.b.kernel); fits && !yield(to.b, key) {
					return
				}
			}
		}
	}
}

// referentsOf is referents for package reconcile.
func (k *keeps) referentsOf(b *binding) reconcile.Referents {
	return func(e crdt.Entry) iter.Seq2[*reconcile.Map, []byte] {
		return func(yield func(*reconcile.Map, []byte) bool) {
			k.referents(b, e)(func(to *binding, key []byte) bool { return yield(to.state, key) })
		}
	}
}

// noteUsed notes the entries that won.
func (k *keeps) noteUsed(b *binding, r reconcile.Ready) {
	m := k.keeper(b)
	if m == nil {
		return
	}
	for _, slot := range r.Spread {
		if e, known := b.state.Store.At(slot); known && !e.Deleted && !b.state.Standby.IsRelease(e, r.From) {
			k.used = append(k.used, use{linkedElement{m, slot}, e.Version})
			if b.Expire > 0 && b.AdoptsTimers() && e.Version.Member == k.view.self { // after a stall, a new entry can expire before the next scan
				k.noteUntilTimer(m, e.Key, k.view.wall(k.view.now()))
			}
		}
	}
}

// noteTimed notes a use of the scanned elements that show no use until their timer ends them.
func (k *keeps) noteTimed(b *binding, c scan.Chunk) {
	m := k.keeper(b)
	if m == nil {
		return
	}
	wall := k.view.wall(k.view.now())
	for i := range c.Len {
		k.noteUntilTimer(m, c.Key(i), wall)
	}
}

func (k *keeps) noteUntilTimer(m *linkedMap, key []byte, wall int64) {
	if slot, by, used := m.b.state.InUseUntilTimer(key, wall); used {
		k.used = append(k.used, use{linkedElement{m, slot}, by})
	}
}

// keepShortLived follows the links of an element that a program has deleted, if it was written after some time (boot), and so in
// this iteration: noteUsed will not see it. What it refers to has then been part of a connection, and can expire.
func (k *keeps) keepShortLived(m *linkedMap, key []byte, after, now int64) {
	slot, known := m.b.state.Store.Find(key)
	if e, _ := m.b.state.Store.At(slot); known && e.Version.Member == k.view.self && e.Version.Time.Wall >= k.view.wall(after) {
		k.keep(use{linkedElement{m, slot}, e.Version}, k.view.wall(now), now)
	}
}

// keepUsed follows the links of the noted entries, and those of the elements that they lead to,
// each once for a version: they may go in circles. It reports whether there were any. The event loop then executes
// what follows, which may note others. That ends: what has just got a version gets no other.
func (k *keeps) keepUsed() bool {
	if len(k.used) == 0 {
		return false
	}
	now := k.view.now()
	wall := k.view.wall(now)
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
	if b.kernel == nil {
		return
	}
	links := m.compiled()
	for i := range links {
		l := &links[i]
		e, known := b.state.Store.At(u.slot) // anew each time: Keep may merge into this map, too
		if !known || e.Deleted {
			return
		}
		to := k.byName[l.to]
		if to == nil || to.b.kernel == nil {
			continue
		}
		key, fits := hostmap.Refer(l.key, b.kernel, e, to.b.kernel)
		if !fits {
			m.err = l.misfit(to.b.kernel)
			continue
		}
		there := k.keepKey(to, key, u.by, wall, now)
		if there || u.by.Member == k.view.self { // else the other entry may still be on its way
			k.noteLed(m, l, there, to.b)
			if !there && to.b.Expire > 0 {
				to.awaited = append(to.awaited, awaitedKey{key, u.by, now, m, l})
			}
			// Without a search, the kept element and its own links would stay unknown until the next scan of its map.
			travels := to.b.IdleTimeout > 0 && reconcile.ShowsUse(u.by)
			if !there && to.b.stage == live && (travels || len(to.b.Links) > 0 && to.b.scansEvery() > b.scansEvery()) {
				to.b.state.Found.Search(key, now)
			}
		}
	}
}

// keepKey keeps one element, and notes it if it keeps others. It returns false if there is no such entry.
func (k *keeps) keepKey(m *linkedMap, key []byte, by crdt.Version, wall, now int64) bool {
	slot, there := m.b.state.Keep(key, by, wall, now)
	if there && len(m.b.Links) > 0 {
		k.used = append(k.used, use{linkedElement{m, slot}, by})
	}
	return there
}

// keepAwaited keeps the awaited elements that a scan has had the time to find.
func (k *keeps) keepAwaited(_ context.Context, b *binding, now int64) {
	for m := k.byName[b.Name]; len(m.awaited) > 0 && m.awaited[0].at+int64(tick) < b.scan.readFrom; m.awaited = m.awaited[1:] {
		if a := m.awaited[0]; k.keepKey(m, a.key, a.by, k.view.wall(now), now) {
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
		case b.kernel == nil:
		case linked && b.state.Unsettled.Reviving():
			return
		case !linked && b.Refresh == 0 && !k.view.targets().HasBeside(&b.Parsed):
		case b.scan.readFrom == 0: // its first scan is not over
			return
		default:
			at = min(at, b.scan.readFrom-int64(b.Refresh))
			if linked {
				scanned = min(scanned, b.scan.readFrom)
			}
		}
	}
	for _, m := range k.maps {
		m.b.state.Uses.Heard(at)
		m.b.state.Endings.KeepersKnown(scanned, now)
		m.b.state.Uses.SetMisled(k.isMisled(m.b.Name) || m.b.Expire > 0 && k.hasMuteKeeper(m))
		k.activity.updateBeside(m.b)
	}
}

// isMisled reports whether a link to the named map has led to none of its elements so far, although it was followed.
func (k *keeps) isMisled(name string) bool {
	return slices.ContainsFunc(k.maps, func(keeper *linkedMap) bool {
		return slices.ContainsFunc(keeper.links, func(l link) bool { return l.to == name && l.vain > 0 })
	})
}

// hasMuteKeeper reports whether elements whose use does not show keep those of m, also through other maps.
func (k *keeps) hasMuteKeeper(m *linkedMap) bool {
	reached := []*linkedMap{m}
	for i := 0; i < len(reached); i++ {
		for _, keeper := range k.maps {
			if keeper.b.KeepsMap(reached[i].b.Name) && !slices.Contains(reached, keeper) {
				if keeper.b.state.Signs.Mute() {
					return true
				}
				reached = append(reached, keeper)
			}
		}
	}
	return false
}

// worksInTwin reports whether a link from a map to itself has led to an element in the map for the other version of IP.
// Then the line is right, and the program stores only one direction of this map's connections.
func (k *keeps) worksInTwin(m *linkedMap, l *link) bool {
	for name, twin := range k.byName {
		if slices.ContainsFunc(twin.links, func(o link) bool { return o.vain < 0 && o.to == name && o.parts == l.parts }) && advisor.AreTwins(name, m.b.Name) {
			return true
		}
	}
	return false
}

// noteLed notes whether a use of an element led to one of the other map.
func (k *keeps) noteLed(m *linkedMap, l *link, there bool, to *binding) {
	entries, _ := to.state.Store.Len()
	switch {
	case l.vain < 0:
	case there:
		if slices.ContainsFunc(m.links, func(o link) bool {
			return o.vain >= vainUses && (o.text == l.text || to.IsPartial() && o.parts == l.parts)
		}) {
			m.err = nil
		}
		l.vain = -1
	case to.IsPartial() && slices.ContainsFunc(m.links, func(o link) bool { return o.vain < 0 && o.parts == l.parts }): // as with one map for TCP and one for UDP
		l.vain = 0
	case to == m.b && k.worksInTwin(m, l):
		if l.vain >= vainUses {
			m.err = nil
		}
		l.vain = 0
	case entries+to.translation().Subset().Private() > 0:
		if l.vain++; l.vain >= vainUses {
			m.err = fmt.Errorf("keeps %s: elements in use lead to none there, so nothing expires there, and other hosts can end these: name the parts in the order of its keys, with their padding (0x00)", l.to)
		}
	}
}

// compiled returns the links of a map; a map with links must have a kernel map. It compiles them again if the
// kernel map or the configuration has changed.
func (m *linkedMap) compiled() []link {
	if b, s := m.b, &m.source; s.kernel != b.kernel || s.types != b.Types || !slices.Equal(s.links, b.Links) {
		s.links, s.types, s.kernel = b.Links, b.Types, b.kernel
		m.links, m.err = linksIn(b.Parsed, b.kernel)
		m.generation++
	}
	return m.links
}

// linksIn compiles the links of c for a kernel map.
func linksIn(c option.Parsed, m hostmap.Map) (links []link, err error) {
	if len(c.Links) == 0 {
		return nil, nil
	}
	key, value, err := option.HostTypes(c.MapConfig, m.Watched()[0])
	if err != nil {
		return nil, err
	}
	var faults []error
	for _, l := range c.Links {
		r, err := schema.CompileReference(l.Key, key, value)
		if err != nil {
			faults = append(faults, fmt.Errorf("%w: keeps %s: %w", ErrConfig, l.Line, err))
			continue
		}
		links = append(links, link{text: l.Line, to: l.Map, parts: l.Key, key: r})
	}
	return links, errors.Join(faults...)
}

// check returns an error for each link of maps whose parts do not make up a key of the other map.
// If one of the two kernel maps is not bound yet, the status says so later.
func (k *keeps) check(maps option.Set) error {
	kernels := make(map[string]hostmap.Map)
	for _, c := range maps {
		if m := k.byName[c.Name]; m != nil && m.b.kernel != nil && m.b.Target == c.Target {
			kernels[c.Name] = m.b.kernel
		}
	}
	var faults []error
	for _, c := range maps {
		if kernels[c.Name] == nil {
			continue
		}
		links, _ := linksIn(c, kernels[c.Name]) // checkTarget has returned its errors
		for i := range links {
			if to := kernels[links[i].to]; to != nil {
				if err := links[i].misfit(to); err != nil {
					faults = append(faults, fmt.Errorf("%w: map %s: %w", ErrConfig, c.Name, err))
				}
			}
		}
	}
	return errors.Join(faults...)
}

// misfit returns an error if the parts of a link have another size than the keys of the map.
func (l *link) misfit(to hostmap.Map) error {
	want := to.Watched()[0].Shape().KeyBytes
	if l.key.Bytes() == want {
		return nil
	}
	parts := "name all of it, in its order, and write 0x00 for each byte of padding"
	if key, _ := to.Layouts(); len(key.Fields) > 0 {
		members := make([]string, len(key.Fields))
		for i, f := range key.Fields {
			members[i] = fmt.Sprintf("%s (%d)", cmp.Or(f.Name, f.Layout.Type, f.Layout.Kind), f.Layout.Bytes)
		}
		parts = fmt.Sprintf("name what is its %s, and write 0x00 for each byte of padding", strings.Join(members, ", "))
	}
	return fmt.Errorf("keeps %s: these parts have %d bytes, and a key of %s has %d: %s", l.text, l.key.Bytes(), l.to, want, parts)
}
