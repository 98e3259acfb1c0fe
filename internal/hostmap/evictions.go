package hostmap

import (
	"slices"

	"github.com/mapgossip/mapgossip/mapwatch"
)

// Evictor is a kernel map that can tell whether it is full enough to evict. It is no part of
// mapwatch.Map, because programs of earlier releases implement that interface.
type Evictor interface {
	// MayEvict reports whether an LRU map may have Shape.EvictsFrom elements at present, or has just
	// had them. It returns true if the map cannot be read.
	MayEvict() bool
}

// MayEvict reports whether one of the kernel maps that programs write is full enough to evict.
func MayEvict(m Map) bool {
	return slices.ContainsFunc(m.Watched(), func(one mapwatch.Map) bool {
		evictor, knows := one.(Evictor)
		return knows && evictor.MayEvict()
	})
}
