package hostmap

import (
	"context"
	"iter"
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/layout"
)

// otherMap is a map that the agent writes, and whose values it never reads. It takes values of the watched map, and
// keeps as many of their first bytes as it has room for.
type otherMap struct {
	mapwatch.Map
	watched mapwatch.Map
}

func (m *otherMap) Shape() mapwatch.Shape               { return m.watched.Shape() }
func (m *otherMap) Layouts() (key, value layout.Layout) { return m.watched.Layouts() }
func (m *otherMap) InPlace(layout.Layout) error         { return nil } // programs write nothing there

// Lookup finds nothing, so that an Apply keeps nothing of what is there.
func (m *otherMap) Lookup([]byte) ([]byte, error) { return nil, mapwatch.ErrNotFound }

// Scan passes the keys, and zeros as values.
func (m *otherMap) Scan(ctx context.Context, fn func(keys, values []byte, n int) error) error {
	return m.Map.Scan(ctx, func(keys, _ []byte, n int) error {
		return fn(keys, make([]byte, n*m.Shape().ValueBytes), n)
	})
}

func (m *otherMap) Apply(ops []mapwatch.Op) {
	bytes := m.Map.Shape().ValueBytes
	for i := range ops {
		if op := &ops[i]; !op.Delete {
			op.Value, op.Keep = op.Value[:bytes], nil
		}
	}
	m.Map.Apply(ops)
}

// otherMaps is an otherMap whose Apply writes several maps.
type otherMaps struct {
	*otherMap
	all []*otherMap
}

// Apply keeps the first error of each op.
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

// NeverEvictsInto reports whether a map of Into cannot evict.
func (m *Copies) NeverEvictsInto() bool {
	return slices.ContainsFunc(m.into.maps, func(one mapwatch.Map) bool { return !one.Shape().Evicts() })
}

// Evict frees capacity in those maps of Into that cannot evict: it deletes the agent's copies of dropped entries.
func (m *Copies) Evict(dropped []crdt.Entry) {
	for i, one := range m.into.maps {
		if one.Shape().Evicts() {
			continue
		}
		var deletes []mapwatch.Op
		for _, e := range dropped {
			if m.hasCopy(one, e.Key, e.Value) { // else a program has changed the element
				deletes = append(deletes, mapwatch.Op{Key: e.Key, Delete: true})
			}
		}
		m.others[i].Apply(deletes)
	}
}

// Into returns the maps that only the agent writes, in shared form, and whether each one evicts. Their scans
// pass zeros as values.
func (m *Copies) Into() iter.Seq2[mapwatch.Map, bool] {
	return func(yield func(mapwatch.Map, bool) bool) {
		for i, one := range m.others {
			if !yield(one, m.into.maps[i].Shape().Type == mapwatch.TypeLRUHash) {
				return
			}
		}
	}
}
