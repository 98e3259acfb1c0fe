package option

import (
	"cmp"
	"slices"
	"strings"
)

// KeepsMap reports whether elements of c keep elements of the map of that name.
func KeepsMap(c MapConfig, name string) bool {
	return c.Keeps != "" && slices.ContainsFunc(strings.Split(c.Keeps, "\n"), func(line string) bool {
		to, _, _ := strings.Cut(line, "=")
		return strings.TrimSpace(to) == name
	})
}

// KeptIn reports whether elements of one of these maps keep those of c.
func KeptIn(c MapConfig, maps []MapConfig) bool {
	return slices.ContainsFunc(maps, func(keeper MapConfig) bool { return KeepsMap(keeper, c.Name) })
}

// WithKept gives the maps that others keep the options Deletes and Expire of those, unless they
// have their own. So the elements of a connection end in the same way.
func WithKept(maps []MapConfig) []MapConfig {
	for range maps { // what is kept may keep others
		changed := false
		for _, keeper := range maps {
			if keeper.Keeps == "" {
				continue
			}
			for i := range maps {
				c := maps[i]
				if IsPattern(c) || !KeepsMap(keeper, c.Name) {
					continue
				}
				c.Deletes = cmp.Or(c.Deletes, keeper.Deletes)
				c.Expire = cmp.Or(c.Expire, keeper.Expire)
				if c != maps[i] && len(Contradictions(c)) == 0 {
					maps[i], changed = c, true
				}
			}
		}
		if !changed {
			break
		}
	}
	return maps
}
