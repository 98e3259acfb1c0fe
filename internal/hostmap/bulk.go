package hostmap

import (
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/hostmap/ports"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// ContentsOf returns what the kernel holds for each key, reading the keys in one batch. Where the
// result for a key is nil, for example because the map does not support batch reads, the caller
// must call Map.Contents.
func ContentsOf(m Map, keys []string) [][]engine.Content {
	all := make([][]engine.Content, len(keys))
	var scratch []byte
	key := func(i int) []byte { scratch = append(scratch[:0], keys[i]...); return scratch }
	switch m := m.(type) {
	case plain:
		values := lookupAll(m.Map, len(keys), key)
		memory := make([]engine.Content, len(values))
		for i, value := range values {
			memory[i] = engine.Content{Present: value != nil, Value: value}
			all[i] = memory[i : i+1]
		}
	case *Translated:
		for i, element := range m.lookupAll(len(keys), key) {
			all[i] = m.contents(key(i), element)
		}
	}
	return all
}

// lookupAll reads n keys, given in shared form, in one batch. It returns values in host form, or
// nil if the keys would need translation or if the map does not support batch reads.
func (m *Translated) lookupAll(n int, key func(i int) []byte) [][]byte {
	if m.schema.Key.Has() {
		return nil
	}
	return lookupAll(m.Map, n, key)
}

func lookupAll(m mapwatch.Map, n int, key func(i int) []byte) [][]byte {
	if bulk, can := ports.Unwrap(m).(mapwatch.BulkReader); can {
		return bulk.LookupAll(n, key)
	}
	return nil
}
