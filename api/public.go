package api

import (
	"slices"

	"github.com/mapgossip/mapgossip/node"
)

// Everybody may read a status, so it must have no key and no value of a map. Its texts have none,
// because findings and errors are worded without them (see package private).

// withoutExamples returns a copy of maps without the keys that a Node reports to its own program.
func withoutExamples(maps []node.MapStatus) []node.MapStatus {
	maps = slices.Clone(maps)
	for i, m := range maps {
		if r := m.FirstRead; r != nil {
			maps[i].FirstRead = &node.FirstRead{At: r.At, Replaced: r.Replaced, Deleted: r.Deleted, Added: r.Added, Restored: r.Restored, Guessed: r.Guessed}
		}
	}
	return maps
}
