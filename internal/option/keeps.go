package option

import "slices"

// KeepsMap is Parsed.KeepsMap for a configuration that is still being composed.
func KeepsMap(c MapConfig, name string) bool {
	p := Parse(c)
	return p.KeepsMap(name)
}

// KeptIn reports whether elements of one of these maps keep those of c.
func KeptIn(c MapConfig, maps []MapConfig) bool {
	return slices.ContainsFunc(maps, func(keeper MapConfig) bool { return KeepsMap(keeper, c.Name) })
}
