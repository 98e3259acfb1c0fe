package nodetest

import (
	"slices"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/code"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
)

// UseOf is what a program does with a member of 8 bytes.
func UseOf(at int, does code.Doing) code.Use {
	return code.Use{Member: code.Member{At: at, Bytes: 8}, Does: does, Unit: code.Unit{By: 1}}
}

// DelayedWatch takes a second to make each Watch.
type DelayedWatch struct{ mapwatch.Kernel }

func (k *DelayedWatch) Watch(maps []mapwatch.Map, options mapwatch.Options) (mapwatch.Watch, error) {
	time.Sleep(time.Second) // synctest's clock
	return k.Kernel.Watch(maps, options)
}

// SomeKey returns some key of a map.
func SomeKey(t *testing.T, m *fake.Map, i int) int {
	for n := range 15 {
		if _, ok := m.Get(Number(n)); ok {
			return n
		}
	}
	t.Fatalf("no key left at %d", i)
	return 0
}

// WritePadded writes an element whose key and value end in zeros.
func WritePadded(t *testing.T, m *fake.Map, key []byte, value ...[]byte) {
	t.Helper()
	k, v := make([]byte, m.Shape().KeyBytes), make([]byte, m.Shape().ValueBytes)
	copy(k, key)
	copy(v, slices.Concat(value...))
	if err := m.Write(k, v, 0); err != nil {
		t.Fatal(err)
	}
}
