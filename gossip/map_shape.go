package gossip

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip/wire"
)

// When a program's new release has another layout, hosts get it one after the other. So
// members may have maps of one name and different shapes. Each shape is a map of its own:
// members exchange entries, digests and progress only if name and shape are equal.

// takes reports whether entries of the map mean something to the member: true if it has
// not reported its maps yet.
func (r *member) takes(ours *localMap) bool {
	theirs, ok := r.maps[ours.Name]
	if !ok {
		return !r.reported
	}
	return ours.SameShape(theirs.Map)
}

// shares reports whether this member and the other one exchange the map, as far as the
// other one reported.
func (r *member) shares(ours *localMap) bool { return r.reported && r.takes(ours) }

// filled reports whether the member shares the map and has it filled.
func (r *member) filled(ours *localMap) bool { return r.shares(ours) && r.maps[ours.Name].Filled }

// rooms returns what the member reported of the room in its maps.
func (r *member) rooms() map[string]Room {
	rooms := make(map[string]Room)
	for name, m := range r.maps {
		if m.Room != (Room{}) {
			rooms[name] = m.Room
		}
	}
	return rooms
}

// Layout is one shape of a map, and the members that have it.
type Layout struct {
	Map
	Members []string // node IDs, sorted
}

// Layouts returns the shapes that a map has on the living members, this one included, if
// there is more than one. The oldest comes first, as far as that is known: Since is when a
// member last saw its map take this shape after another one. 0: none did.
func (k *knowledge) Layouts(mapName string) (layouts []Layout) {
	k.mu.Lock()
	defer k.mu.Unlock()
	ours := k.maps.find(mapName)
	if ours == nil {
		return nil
	}
	byShape := make(map[Map]*Layout)
	add := func(node string, m Map) {
		shape := m
		shape.Since = 0
		l := byShape[shape]
		if l == nil {
			l = &Layout{Map: m}
			byShape[shape] = l
		}
		l.Since, l.Members = max(l.Since, m.Since), append(l.Members, node)
	}
	add(k.cfg.Node, ours.Map)
	for _, r := range k.members.byName {
		if theirs, ok := r.maps[mapName]; ok && r.peer != nil {
			add(r.Node, theirs.Map)
		}
	}
	if len(byShape) == 1 {
		return nil
	}
	for l := range maps.Values(byShape) {
		slices.Sort(l.Members)
		layouts = append(layouts, *l)
	}
	slices.SortFunc(layouts, func(a, b Layout) int {
		return cmp.Or(cmp.Compare(a.Since, b.Since), cmp.Compare(a.Shape(), b.Shape()))
	})
	return layouts
}

// learn takes over a member's report of its maps.
func (p *peer) learn(s wire.State) {
	c := p.c
	c.mu.Lock()
	defer c.unlock()
	r := c.members.of(p)
	if r == nil || s.Order <= r.order {
		return // it is late: the member has reported again since
	}
	before := r.maps
	r.reported, r.order, r.lacking = true, s.Order, s.Lacking
	c.keepMapsLocked(r, s.Maps)
	r.noteReceipts(s.Maps, c.cfg.Node)
	for _, ours := range c.maps.all() {
		theirs, has := r.maps[ours.Name]
		if !r.shares(ours) {
			delete(r.equal, ours.Name)
		}
		if was, had := before[ours.Name]; has && !ours.SameShape(theirs.Map) && (!had || !was.SameShape(theirs.Map)) {
			c.noteLocked(func() {
				c.log.Warn("map has another layout on a member: each layout is replicated among the members that have it",
					"map", ours.Name, "member", r.Node, "there", theirs.Shape(), "here", ours.Shape())
			})
		}
	}
	c.reviewLocked()
}

// reviewLocked is called after each change of the members and of their maps.
func (k *knowledge) reviewLocked() {
	k.maps.forgetRoutes()
	k.fillAloneLocked()
}

// maxForeign bounds the maps that this member does not have and remembers, counted
// for each member that reported one.
const maxForeign = 64 << 10

// keepMapsLocked notes the maps that a member reported. Of those that this member does
// not have, it leaves out what there is no room for: when this member adds a map, it asks
// all members anyway.
func (k *knowledge) keepMapsLocked(r *member, reported []wire.MapState) {
	room := maxForeign
	for _, o := range k.members.byName {
		if o != r {
			room -= o.foreign
		}
	}
	r.foreign, r.maps = 0, make(map[string]wire.MapState)
	for _, m := range reported {
		if k.maps.find(m.Name) == nil {
			if r.foreign >= room {
				continue
			}
			r.foreign++
		}
		m.Progress = crdt.Report{}
		r.maps[m.Name] = m
	}
	r.room = r.rooms()
}

// exchanged returns this member's map of that name if it has that shape, else nil.
func (k *knowledge) exchanged(theirs Map) *localMap {
	if m := k.maps.find(theirs.Name); m != nil && m.SameShape(theirs) {
		return m
	}
	return nil
}

// Taking returns the node IDs of the other members that take part in the map: those
// that are alive, with the time at which each was last heard (Config.Boot; 0: not yet),
// and those that do not any more, with the time of that: they left in order, or replicate no
// such map now. A member that crashed counts as alive until that is noticed. Both are empty
// for a map that this member does not have.
func (k *knowledge) Taking(mapName string) (alive map[string]int64, left map[string]time.Time) {
	now := k.cfg.Now()
	m := k.maps.find(mapName)
	k.mu.Lock()
	defer k.mu.Unlock()
	alive, left = make(map[string]int64, len(k.members.byName)), make(map[string]time.Time)
	if m == nil {
		return alive, left
	}
	gone := k.members.latestGone()
	for _, r := range k.members.byName {
		switch {
		case r.self || r.Node == k.cfg.Node:
		case r.peer != nil && r.shares(m):
			alive[r.Node] = max(alive[r.Node], r.heard)
		case r.peer != nil && r.reported && !slices.Contains(r.lacking, m.Name):
			left[r.Node] = now
		case r.state == StateLeft && gone[r.Node] != nil && left[r.Node].Before(r.since):
			left[r.Node] = r.since
		}
	}
	return alive, left
}
