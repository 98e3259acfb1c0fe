package nodetest

import (
	"slices"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
)

// UseOf returns the code.Use that the analysis of a program would report for one access to a map
// value. The access is of the given kind, and covers 8 bytes at the given offset.
func UseOf(at int, does code.Doing) code.Use {
	return code.Use{Member: code.Member{At: at, Bytes: 8}, Does: does, Unit: code.Unit{By: 1}}
}

// DelayedWatch is a kernel that takes a second to open each Watch.
type DelayedWatch struct{ mapwatch.Kernel }

// Watch implements mapwatch.Kernel.
func (k *DelayedWatch) Watch(maps []mapwatch.Map, options mapwatch.Options) (mapwatch.Watch, error) {
	time.Sleep(time.Second) // The time is virtual.
	return k.Kernel.Watch(maps, options)
}

// SomeKey returns the lowest of the keys 0 to 14 that a map has. It fails the test if the map has
// none of them. The argument i only identifies the caller's step in the failure message.
func SomeKey(t *testing.T, m *fake.Map, i int) int {
	for n := range 15 {
		if _, ok := m.Get(Number(n)); ok {
			return n
		}
	}
	t.Fatalf("no key left at %d", i)
	return 0
}

// WritePadded writes an element, and pads its key and its value with zeros to the sizes of the map.
func WritePadded(t *testing.T, m *fake.Map, key []byte, value ...[]byte) {
	t.Helper()
	k, v := make([]byte, m.Shape().KeyBytes), make([]byte, m.Shape().ValueBytes)
	copy(k, key)
	copy(v, slices.Concat(value...))
	if err := m.Write(k, v, 0); err != nil {
		t.Fatal(err)
	}
}
