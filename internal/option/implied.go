package option

import (
	"cmp"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/field/schema"
)

// Inherit fills in the options that a map does not set itself and that follow from other options. A
// map that others refer to (option keeps) inherits their Deletes, Expire and longest IdleTimeout,
// so that all elements of a connection are deleted in the same way. IdleTimeout then implies
// Deletes and Refresh. Inherit modifies s, and returns it.
func (s Set) Inherit() Set {
	own := slices.Clone(s)
	for changed := true; changed; { // Repeat, because links can form chains.
		changed = false
		for _, keeper := range s {
			if len(keeper.Links) == 0 {
				continue
			}
			for i := range s {
				kept := &s[i].MapConfig
				if !keeper.KeepsMap(kept.Name) || IsPattern(*kept) {
					continue
				}
				c := *kept
				c.Deletes = cmp.Or(c.Deletes, keeper.Deletes)
				c.Expire = cmp.Or(c.Expire, keeper.Expire)
				changed = adopt(kept, c) || changed
				if own[i].IdleTimeout == 0 {
					c = *kept
					c.IdleTimeout = max(c.IdleTimeout, keeper.IdleTimeout)
					changed = adopt(kept, c) || changed
				}
			}
		}
	}
	for i := range s {
		s[i].imply(s.IsKept(s[i].Name))
		s[i].KeptWith = s.keptWith(s[i])
		s[i].Served = s.served(s[i])
	}
	return s
}

// adopt replaces c with next, unless the options of next conflict with each other. It reports
// whether c has changed.
func adopt(c *MapConfig, next MapConfig) bool {
	if next == *c || len(Contradictions(next)) > 0 {
		return false
	}
	*c = next
	return true
}

// HasVolatileField reports whether the value has a time, local or count field. Packets can change
// such a field without creating a new version of the entry.
func (p *Parsed) HasVolatileField() bool {
	return slices.ContainsFunc(p.FieldList, func(f schema.Field) bool {
		return strings.HasPrefix(f.Name, "value") && (f.Kind == schema.Time || f.Kind == schema.Local || f.Kind == schema.Count)
	})
}

// Groups returns the groups of maps whose updates must arrive in order, each as map names in that
// order. Two maps are in one group if they have the same Group, or if the option keeps links them
// and they do not name different groups.
func (s Set) Groups() (groups [][]string) {
	placed := make([]bool, len(s))
	for first := range s {
		if placed[first] {
			continue
		}
		placed[first] = true
		group := []int{first}
		for at := 0; at < len(group); at++ {
			for i := range s {
				if !placed[i] && (s.precedes(i, group[at]) || s.precedes(group[at], i)) {
					placed[i] = true
					group = append(group, i)
				}
			}
		}
		if len(group) > 1 || s[first].Group != "" {
			groups = append(groups, s.inOrder(group))
		}
	}
	return groups
}

// precedes reports whether updates of the map at index a must arrive before those of the map at b.
// Between maps that both have a Group, the order of the configuration decides. Otherwise a map
// precedes the maps that refer to it.
func (s Set) precedes(a, b int) bool {
	if s[a].Group != "" && s[b].Group != "" {
		return s[a].Group == s[b].Group && a < b
	}
	return a != b && s[b].KeepsMap(s[a].Name)
}

// inOrder returns the names of the maps at the given indexes, sorted topologically by precedes. In
// a cycle, the order of the configuration decides.
func (s Set) inOrder(rest []int) (names []string) {
	slices.Sort(rest)
	for len(rest) > 0 {
		next := max(0, slices.IndexFunc(rest, func(b int) bool {
			return !slices.ContainsFunc(rest, func(a int) bool { return s.precedes(a, b) && !s.precedes(b, a) })
		}))
		names = append(names, s[rest[next]].Name)
		rest = slices.Delete(rest, next, next+1)
	}
	return names
}
