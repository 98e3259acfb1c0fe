package rumor

import (
	"cmp"
	"slices"
)

// Groups lists the names of maps whose entries refer to each other. Within a group, updates of
// earlier maps must arrive first, and their deletes last.
type Groups [][]string

// place returns the index of a map's group, and the map's position in that group. Without a group
// it returns -1, 0.
func (g Groups) place(mapName string) (group, at int) {
	for i, names := range g {
		if at := slices.Index(names, mapName); at >= 0 {
			return i, at
		}
	}
	return -1, 0
}

func (g Groups) has(mapName string) bool {
	group, _ := g.place(mapName)
	return group >= 0
}

// before reports whether changes of map a go before those of map b.
func (g Groups) before(a, b string) bool {
	groupA, atA := g.place(a)
	groupB, atB := g.place(b)
	return groupA >= 0 && groupA == groupB && atA < atB
}

// hasLater reports whether other maps follow this one in its group.
func (g Groups) hasLater(mapName string) bool {
	group, at := g.place(mapName)
	return group >= 0 && at < len(g[group])-1
}

// First returns the first map of a map's group, or the map itself if it is in no group.
func (g Groups) First(mapName string) string {
	if group, _ := g.place(mapName); group >= 0 {
		return g[group][0]
	}
	return mapName
}

// Sort puts earlier maps of each group before later ones.
func (g Groups) Sort(mapNames []string) {
	slices.SortStableFunc(mapNames, func(a, b string) int {
		_, atA := g.place(a)
		_, atB := g.place(b)
		return cmp.Compare(atA, atB)
	})
}
