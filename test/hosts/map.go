package hosts

import (
	"errors"
	"path/filepath"

	"github.com/cilium/ebpf"
)

// NewMap pins a new hash map from uint32 to uint64 in Pins. The end of the test closes the map.
func (h *Host) NewMap(name string, maxEntries uint32) *ebpf.Map {
	h.t.Helper()
	m, err := ebpf.NewMap(&ebpf.MapSpec{Type: ebpf.Hash, KeySize: 4, ValueSize: 8, MaxEntries: maxEntries})
	h.must(err)
	h.t.Cleanup(func() { m.Close() })
	h.must(m.Pin(filepath.Join(h.Pins, name)))
	return m
}

// Elements returns the content of a map from uint32 to uint64. It reads one batch, because a delete
// by the agent would restart a walk of single keys.
func (h *Host) Elements(m *ebpf.Map) map[uint32]uint64 {
	h.t.Helper()
	keys := make([]uint32, m.MaxEntries())
	values := make([]uint64, m.MaxEntries())
	n, err := m.BatchLookup(new(ebpf.MapBatchCursor), keys, values, nil)
	if !errors.Is(err, ebpf.ErrKeyNotExist) { // This error marks the end of the map.
		h.must(err)
	}
	elements := make(map[uint32]uint64, n)
	for i, key := range keys[:n] {
		elements[key] = values[i]
	}
	return elements
}
