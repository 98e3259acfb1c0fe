package node

import (
	"slices"

	"github.com/mapgossip/mapgossip/node/internal/feature"
)

// scope says which maps the present iteration of the event loop may have changed. The iteration
// ends with a visit of those maps. By default that is all of them. An event that is about one map,
// such as a chunk of its scan, confines the visit to that map. Otherwise the scans of n maps would
// cause n × n visits.
type scope struct {
	maps     *table
	confined bool       // The event has named the maps that it changes.
	widened  bool       // The iteration has also done something that concerns all maps.
	named    []*binding // named has the maps that the event has named, and those that are linked with them.
}

// confine notes that the event changes only these maps and those that are linked with them. Several
// calls add up.
func (s *scope) confine(maps ...*feature.Map) {
	s.confined = true
	for _, m := range maps {
		// b is nil if the map was removed.
		if b := s.maps.byName[m.Name]; b != nil && !slices.Contains(s.named, b) {
			s.named = append(s.named, s.maps.family(b)...)
		}
	}
}

// widen makes the iteration visit all maps, even if it is confined.
func (s *scope) widen() { s.widened = true }

// visited returns the maps that the iteration must visit.
func (s *scope) visited() []*binding {
	if s.confined && !s.widened {
		return s.named
	}
	return s.maps.all
}

// reset prepares the scope for the next iteration.
func (s *scope) reset() {
	clear(s.named)
	s.confined = false
	s.widened = false
	s.named = s.named[:0]
}

// family returns a map and all maps that links connect it with, in either direction and through any
// number of steps. They are in the order of the table.
func (tb *table) family(b *binding) []*binding {
	if family := tb.families[b]; family != nil {
		return family
	}
	reached := []*binding{b}
	for i := 0; i < len(reached); i++ {
		for _, other := range tb.all {
			if (other.KeepsMap(reached[i].Name) || reached[i].KeepsMap(other.Name)) && !slices.Contains(reached, other) {
				reached = append(reached, other)
			}
		}
	}
	family := slices.DeleteFunc(slices.Clone(tb.all), func(other *binding) bool { return !slices.Contains(reached, other) })
	for _, member := range family {
		tb.families[member] = family
	}
	return family
}
