package hostmap

import (
	"hash/maphash"
	"slices"

	"github.com/mapgossip/mapgossip/internal/scan"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// Inserts has a detector of new keys for each kernel map that programs write, in the order of
// Map.Watched.
type Inserts []InsertDetector

// InsertDetector finds the new keys of one kernel map: read Source, and pass its chunks through
// Changes. The detector ignores values, and may also report some old keys.
type InsertDetector struct {
	Source  scan.Map
	Changes *Changes

	searcher mapwatch.InsertSearcher // searcher is nil if each read copies the whole map.
}

// NewInserts returns the detectors of new keys for m.
func NewInserts(m Map) (inserts Inserts) {
	for _, one := range m.Watched() {
		d := InsertDetector{Source: one, Changes: &Changes{of: m.Fields(), last: contents{seed: maphash.MakeSeed()}}}
		if searcher, can := one.(mapwatch.InsertSearcher); can {
			d.Source, d.searcher = searcher.Inserts(), searcher
		}
		inserts = append(inserts, d)
	}
	return inserts
}

// Searches reports whether all detectors search in the kernel at present, instead of copying their
// maps. It does not block, and may be called during a read.
func (in Inserts) Searches() bool {
	return !slices.ContainsFunc(in, func(d InsertDetector) bool { return d.searcher == nil || !d.searcher.SearchesInserts() })
}
