package gossip

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

// When a program's new release has another layout, hosts get it one after the other. So
// members may have maps of one name and different shapes. Each shape is a map of its own:
// members exchange entries, digests and progress only if name and shape are equal, no struct
// member has change, and no enum is renumbered (map_outline.go).

const otherLayoutWarning = "map has another layout on a member: each layout is replicated among the members that have it"

// differs reports whether theirs is known to have another layout.
func (m *localMap) differs(theirs Map) bool {
	change, _ := m.compareOutline(theirs)
	return change != "" || !m.SameShape(theirs)
}

// accepts reports whether entries and digests of theirs may be used for this map.
func (m *localMap) accepts(theirs Map) bool {
	change, pending := m.compareOutline(theirs)
	return change == "" && !pending && m.SameShape(theirs)
}

// layoutOf returns the layout of theirs as this map sees it, without Since and Members. Outlines that fit this map's
// outline make one layout.
func (m *localMap) layoutOf(theirs Map) Layout {
	change, _ := m.compareOutline(theirs)
	theirs.Since, theirs.Outline, theirs.OutlineID = 0, "", 0
	return Layout{Map: theirs, Moved: change}
}

// Layout is one shape of a map, and the members that have it.
type Layout struct {
	Map
	Members []string // node IDs, sorted
	Moved   string   // describes a struct member with another offset than on this member, or a name of an enum with another number; may be empty
}

// String describes the layout, for people.
func (l Layout) String() string {
	if l.Moved == "" {
		return l.Shape()
	}
	return l.Shape() + ", " + l.Moved
}

// Layouts returns the shapes that a map has on the living members, this one included, if
// there is more than one. The oldest comes first, as far as that is known: Since is when a
// member last saw its map take this shape after another one. 0: none did.
func (c *Cluster) Layouts(mapName string) (layouts []Layout) {
	c.mu.Lock()
	defer c.mu.Unlock()
	ours := c.maps.find(mapName)
	if ours == nil || !c.anyDiffersLocked(ours) {
		return nil
	}
	byShape := make(map[string]*Layout)
	add := func(node string, m Map) {
		layout := ours.layoutOf(m)
		l := byShape[layout.String()]
		if l == nil {
			l = &layout
			byShape[layout.String()] = l
		}
		l.Since, l.Members = max(l.Since, m.Since), append(l.Members, node)
	}
	add(c.cfg.Node, ours.Map)
	for _, r := range c.members.byName {
		if theirs, ok := r.report.maps[mapName]; ok && r.peer != nil {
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
		return cmp.Or(cmp.Compare(a.Since, b.Since), cmp.Compare(a.String(), b.String()))
	})
	return layouts
}

// OtherSide returns the sorted node IDs of the members that get no write of this member because
// their map has another layout. A member that is gone and may return counts only if its layout is
// the newer one: a member with an older layout gets the write when it changes to this one.
func (c *Cluster) OtherSide(mapName string) (nodes []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	ours := c.maps.find(mapName)
	if ours == nil {
		return nil
	}
	gone := c.members.latestGone()
	for _, r := range c.members.byName {
		theirs, has := r.report.maps[mapName]
		if !has || !ours.differs(theirs.Map) {
			continue
		}
		mayReturn := gone[r.Node] == r && !r.removed
		if r.peer != nil || (mayReturn && theirs.Since > ours.Since) {
			nodes = append(nodes, r.Node)
		}
	}
	slices.Sort(nodes)
	return slices.Compact(nodes)
}

// OlderSide is the answer of Cluster.OlderSide. Of several answers, the greatest holds.
type OlderSide int

// These are the values of an OlderSide.
const (
	OlderSideNone    OlderSide = iota
	OlderSideUnknown           // A member with another layout has not reported its digest yet.
	OlderSideFound
)

// OlderSide says whether a living member with another layout of a map has entries in a store that
// began before origin, which is a crdt.Report.Origin.
func (c *Cluster) OlderSide(mapName string, origin int64) (side OlderSide) {
	c.mu.Lock()
	defer c.mu.Unlock()
	ours := c.maps.find(mapName)
	if ours == nil {
		return OlderSideNone
	}
	for _, r := range c.members.byName {
		switch theirs, has := r.report.maps[mapName]; {
		case !has || r.peer == nil || !ours.differs(theirs.Map):
		case !theirs.Known:
			side = OlderSideUnknown
		case theirs.Digest != crdt.Digest{} && theirs.Progress.Origin < origin:
			return OlderSideFound
		}
	}
	return side
}

// anyDiffersLocked reports whether a living member has another layout of a map. It formats no text.
func (c *Cluster) anyDiffersLocked(ours *localMap) bool {
	for _, r := range c.members.byName {
		theirs, has := r.report.maps[ours.Name]
		if has && r.peer != nil && ours.differs(theirs.Map) {
			return true
		}
	}
	return false
}

// Taking returns the node IDs of the other members that take part in the map: those
// that are alive, with the time at which each was last heard (Config.Boot; 0: not yet),
// and those that do not any more, with the time of that: they left in order, or replicate no
// such map now. A member that crashed counts as alive until that is noticed. Both are empty
// for a map that this member does not have.
func (c *Cluster) Taking(mapName string) (alive map[string]int64, left map[string]time.Time) {
	now := c.cfg.Now()
	m := c.maps.find(mapName)
	c.mu.Lock()
	defer c.mu.Unlock()
	alive, left = make(map[string]int64, len(c.members.byName)), make(map[string]time.Time)
	if m == nil {
		return alive, left
	}
	gone := c.members.latestGone()
	for _, r := range c.members.byName {
		switch {
		case r.self || r.Node == c.cfg.Node:
		case r.peer != nil && r.shares(m):
			alive[r.Node] = max(alive[r.Node], r.heard, r.evidence.summary.made)
		case r.peer != nil && r.report.received && !slices.Contains(r.report.lacking, m.Name):
			left[r.Node] = now
		case r.state == StateLeft && gone[r.Node] != nil && left[r.Node].Before(r.since):
			left[r.Node] = r.since
		}
	}
	for node, at := range alive {
		if at != 0 {
			alive[node] = at - bootOffset
		}
	}
	return alive, left
}
