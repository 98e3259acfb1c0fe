package hostmap

import (
	"context"
	"iter"
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// otherMap is a fallback map: the agent writes it, but never reads its values. It accepts values of
// the watched map and truncates them to its own value size.
type otherMap struct {
	mapwatch.Map
	watched mapwatch.Map
}

func (m *otherMap) Shape() mapwatch.Shape               { return m.watched.Shape() }
func (m *otherMap) Layouts() (key, value layout.Layout) { return m.watched.Layouts() }
func (m *otherMap) InPlace(layout.Layout) error         { return nil } // Programs never write a fallback map.

// Lookup always reports a missing key, so that a write preserves no part of the existing value.
func (m *otherMap) Lookup([]byte) ([]byte, error) { return nil, mapwatch.ErrNotFound }

// Scan reports the real keys, but all-zero values.
func (m *otherMap) Scan(ctx context.Context, fn func(keys, values []byte, n int) error) error {
	return m.Map.Scan(ctx, func(keys, _ []byte, n int) error {
		return fn(keys, make([]byte, n*m.Shape().ValueBytes), n)
	})
}

func (m *otherMap) Apply(ops []mapwatch.Op) {
	bytes := m.Map.Shape().ValueBytes
	for i := range ops {
		if op := &ops[i]; !op.Delete {
			op.Value = op.Value[:bytes]
			op.Keep = nil
		}
	}
	m.Map.Apply(ops)
}

// otherMaps is an otherMap whose Apply writes several maps.
type otherMaps struct {
	*otherMap
	all []*otherMap
}

// Apply writes ops to each fallback map, and reports the first error of each op.
func (m *otherMaps) Apply(ops []mapwatch.Op) {
	own := make([]mapwatch.Op, len(ops))
	for _, one := range m.all {
		copy(own, ops)
		one.Apply(own)
		for i := range ops {
			if ops[i].Err == nil {
				ops[i].Err = own[i].Err
			}
		}
	}
}

// NeverEvictsInto reports whether any fallback map is of a type that never evicts.
func (m *Copies) NeverEvictsInto() bool {
	return slices.ContainsFunc(m.into.maps, func(one mapwatch.Map) bool { return !one.Shape().Evicts() })
}

// Evict deletes from the fallback maps the entries that the store has discarded to stay within its
// size. It skips LRU maps, in which the kernel frees capacity itself.
func (m *Copies) Evict(dropped []crdt.Entry) {
	for i, one := range m.into.maps {
		if one.Shape().Evicts() {
			continue
		}
		var deletes []mapwatch.Op
		for _, e := range dropped {
			if m.hasCopy(one, e.Key, e.Value) { // Otherwise a program has changed the element.
				deletes = append(deletes, mapwatch.Op{Key: e.Key, Delete: true})
			}
		}
		m.others[i].Apply(deletes)
	}
}

// Into yields each fallback map, in shared form, and whether it evicts. Scans of these maps report
// all-zero values.
func (m *Copies) Into() iter.Seq2[mapwatch.Map, bool] {
	return func(yield func(mapwatch.Map, bool) bool) {
		for i, one := range m.others {
			if !yield(one, m.into.maps[i].Shape().Type == mapwatch.TypeLRUHash) {
				return
			}
		}
	}
}
