package nodetest

import (
	"encoding/binary"

	"github.com/mapgossip/mapgossip/mapwatch/fake"
)

// ValuesOf returns the value of each CPU for a key, or nil if the key is missing.
func ValuesOf(m *fake.Map, key []byte) (values []uint64) {
	element, there := m.Get(key)
	for cpu := range m.Shape().CPUs {
		if there {
			values = append(values, binary.NativeEndian.Uint64(m.Shape().Slot(element, cpu)))
		}
	}
	return values
}

// Everywhere returns the element with the same value on each CPU.
func Everywhere(m *fake.Map, value uint64) (element []byte) {
	for range m.Shape().CPUs {
		element = binary.NativeEndian.AppendUint64(element, value)
	}
	return element
}

// PerCPUKey returns n as a key of m, padded with zeros.
func PerCPUKey(m *fake.Map, n uint32) []byte {
	return append(binary.NativeEndian.AppendUint32(nil, n), make([]byte, m.Shape().KeyBytes-4)...)
}
