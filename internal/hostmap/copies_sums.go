package hostmap

import (
	"bytes"
	"context"
	"iter"

	"github.com/mapgossip/mapgossip/internal/engine"
)

// sumsCopies reports whether reads give each copy of a key the sum of all copies' local fields. The
// agent takes a change of those fields between two reads for a use, so two copies that merely differ
// would keep an idle entry alive indefinitely.
func (m *Copies) sumsCopies() bool {
	t := m.Fields()
	return t != nil && t.keptShowsUse && len(m.shared) > 1
}

// setSum replaces the local fields of value by their sums over the copies, of which value may be one.
func (m *Copies) setSum(value []byte, copies []engine.Content) {
	fields := &m.Fields().schema.Value
	sum := bytes.Clone(copies[0].Value)
	for _, other := range copies[1:] {
		fields.AddKept(sum, other.Value)
	}
	fields.CopyKept(value, sum)
}

// readSums returns a value for each key whose local fields are the sums over all its copies.
func (m *Copies) readSums(ctx context.Context) (map[string][]byte, error) {
	sums := make(map[string][]byte)
	fields := &m.Fields().schema.Value
	for _, one := range m.shared {
		err := one.Scan(ctx, func(keys, values []byte, n int) error {
			for key, value := range m.elements(keys, values, n) {
				if sum, known := sums[string(key)]; known {
					fields.AddKept(sum, value)
				} else {
					sums[string(key)] = bytes.Clone(value)
				}
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	return sums, nil
}

// setSums replaces the local fields of a scan's chunk by their sums.
func (m *Copies) setSums(sums map[string][]byte, keys, values []byte, n int) {
	for key, value := range m.elements(keys, values, n) {
		if sum, known := sums[string(key)]; known {
			m.Fields().schema.Value.CopyKept(value, sum)
		}
	}
}

// elements yields the keys and values of a scan's chunk.
func (m *Copies) elements(keys, values []byte, n int) iter.Seq2[[]byte, []byte] {
	keyBytes := m.shape.KeyBytes
	valueBytes := m.shape.ValueBytes
	return func(yield func(key, value []byte) bool) {
		for i := range n {
			if !yield(keys[i*keyBytes:][:keyBytes], values[i*valueBytes:][:valueBytes]) {
				return
			}
		}
	}
}
