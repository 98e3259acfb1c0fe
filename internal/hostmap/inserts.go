package hostmap

import (
	"slices"

	"github.com/mapgossip/mapgossip/internal/hostmap/diff"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// NewInserts returns a Changes that ignores values. It passes the new keys of m, and may also pass
// some old ones. Its Result is meaningless.
func NewInserts(m Map) *Changes {
	c := &Changes{of: m, StateOnly: true}
	for _, one := range m.Watched() {
		var source mapwatch.Scanner = one
		if searcher, can := one.(mapwatch.InsertSearcher); can {
			source = searcher.Inserts()
		}
		c.readers = append(c.readers, diff.NewReader(source, diff.Parts{State: func([]byte) []byte { return nil }}))
	}
	return c
}

// SearchesInserts reports whether the result of NewInserts searches in the kernel at present,
// instead of copying the maps. It does not block.
func SearchesInserts(m Map) bool {
	return !slices.ContainsFunc(m.Watched(), func(one mapwatch.Map) bool {
		searcher, can := one.(mapwatch.InsertSearcher)
		return !can || !searcher.SearchesInserts()
	})
}
