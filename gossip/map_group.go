package gossip

import (
	"cmp"
	"slices"
)

// groups has the names of maps that belong together, in the order in which their changes
// must arrive.
type groups [][]string

// place returns the group of a map and its index there; -1, 0 if it is in none.
func (g groups) place(mapName string) (group, at int) {
	for i, names := range g {
		if at := slices.Index(names, mapName); at >= 0 {
			return i, at
		}
	}
	return -1, 0
}

func (g groups) has(mapName string) bool {
	group, _ := g.place(mapName)
	return group >= 0
}

// before reports whether changes of map a go before those of map b.
func (g groups) before(a, b string) bool {
	groupA, atA := g.place(a)
	groupB, atB := g.place(b)
	return groupA >= 0 && groupA == groupB && atA < atB
}

// hasLater reports whether other maps follow this one in its group.
func (g groups) hasLater(mapName string) bool {
	group, at := g.place(mapName)
	return group >= 0 && at < len(g[group])-1
}

// sort puts earlier maps of each group before later ones.
func (g groups) sort(mapNames []string) {
	slices.SortStableFunc(mapNames, func(a, b string) int {
		_, atA := g.place(a)
		_, atB := g.place(b)
		return cmp.Compare(atA, atB)
	})
}

// groups returns what SetGroups set. Needs no lock.
func (s *localMaps) groups() groups {
	if g := s.grouped.Load(); g != nil {
		return *g
	}
	return nil
}

// SetGroups names maps that belong together, because elements of later maps in a group refer
// to elements of earlier ones. So updates of earlier maps arrive first, and their deletes last.
// Each name is in one group at most.
//
// HAZARD: if a connection breaks, entries are left to anti-entropy. Until the next exchange, an
// element may lack the one that it refers to.
func (c *Cluster) SetGroups(g [][]string) {
	next := groups(g)
	c.maps.grouped.Store(&next)
}
