//go:build linux

package mapwatch_test

import (
	"bytes"
	"encoding/binary"
	"math/rand/v2"
	"path/filepath"
	"testing"

	"github.com/cilium/ebpf"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/need"
)

// TestLookupAll: it finds what Lookup does, for each remainder of a value's size and in more than
// one run.
func TestLookupAll(t *testing.T) {
	const keys = 700
	random := rand.NewChaCha8([32]byte{})
	key := func(i int) []byte { return binary.BigEndian.AppendUint32([]byte{7}, uint32(i)) }
	for _, size := range []uint32{1, 6, 8, 13, 23, 1024} {
		m, err := openHost(t).Open(pinMap(t, filepath.Join(need.BPFFS(t), "flows"), &ebpf.MapSpec{Type: ebpf.Hash, KeySize: 5, ValueSize: size, MaxEntries: keys}))
		if err != nil {
			t.Fatal(err)
		}
		defer m.Close()
		want := make([][]byte, keys)
		for i := 1; i < keys; i += 3 {
			want[i] = make([]byte, size)
			_, _ = random.Read(want[i])
			m.Apply([]mapwatch.Op{{Key: key(i), Value: want[i]}})
		}
		got := m.(mapwatch.BulkReader).LookupAll(keys, key)
		if len(got) != keys {
			t.Fatalf("%d values of %d bytes, want %d", len(got), size, keys)
		}
		for i := range want {
			if !bytes.Equal(got[i], want[i]) {
				t.Fatalf("key %d has %x, want %x", i, got[i], want[i])
			}
		}
	}
}

// TestLookupAllDeclines: it would read past a lock, and mark the elements of an LRU map as used.
func TestLookupAllDeclines(t *testing.T) {
	for _, mapType := range []ebpf.MapType{ebpf.Hash, ebpf.LRUHash} {
		m, _ := newCountedMap(t, mapType, 1)
		if m.(mapwatch.BulkReader).LookupAll(100, func(int) []byte { return make([]byte, 4) }) != nil {
			t.Errorf("a program has read a map of type %v", mapType)
		}
	}
}
