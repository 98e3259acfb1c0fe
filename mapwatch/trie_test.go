//go:build linux

package mapwatch_test

import (
	"context"
	"encoding/binary"
	"path/filepath"
	"slices"
	"testing"

	"github.com/cilium/ebpf"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/need"
)

// pollHook is a context that calls a function each time it is polled.
type pollHook struct {
	context.Context
	polled func()
}

func (c pollHook) Err() error {
	c.polled()
	return c.Context.Err()
}

// TestTrieScanReadsTwice: a scan passes a key that its first reading misses, as the kernel's walk does
// beside an overwrite. A scan polls its context before each reading.
func TestTrieScanReadsTwice(t *testing.T) {
	m, raw := newTrie(t)
	left, right, value := ipv4(32, 0), ipv4(32, 128), []byte{1, 2, 3, 4}
	if err := raw.Put(left, value); err != nil {
		t.Fatal(err)
	}
	readings := 0
	ctx := pollHook{t.Context(), func() {
		if readings++; readings == 2 {
			if err := raw.Put(right, value); err != nil {
				t.Error(err)
			}
		}
	}}
	var got []byte
	if err := m.Scan(ctx, func(keys, _ []byte, _ int) error { got = append(got, keys...); return nil }); err != nil {
		t.Fatal(err)
	}
	if want := slices.Concat(left, right); !slices.Equal(got, want) {
		t.Errorf("after %d readings the keys are %x, want %x", readings, got, want)
	}
}

func newTrie(t *testing.T) (mapwatch.Map, *ebpf.Map) {
	t.Helper()
	p := newProgram(t, filepath.Join(need.BPFFS(t), "trie"), mapwatch.Shape{Type: mapwatch.TypeLPMTrie, KeyBytes: 8, ValueBytes: 4, MaxEntries: 1000})
	m, err := openHost(t).Open(p.Target())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { m.Close() })
	return m, p.m
}

// ipv4 returns the prefix of first.0.0.0 with that many bits.
func ipv4(bits uint32, first byte) []byte {
	return append(binary.NativeEndian.AppendUint32(nil, bits), first, 0, 0, 0)
}

// TestTrieScanWithoutBatches: before 5.13, tries are read key by key.
func TestTrieScanWithoutBatches(t *testing.T) {
	m, raw := newTrie(t)
	mapwatch.WithoutReadBatches(m)
	want := make(map[string]string)
	for i := range 500 {
		key := binary.NativeEndian.AppendUint32(nil, uint32(16+i%17))
		key = append(key, byte(i), byte(i/16), 0, 0)
		if err := raw.Put(key, []byte{byte(i), byte(i >> 8), 0, 1}); err != nil {
			t.Fatal(err)
		}
		want[string(key)] = string([]byte{byte(i), byte(i >> 8), 0, 1})
	}
	got := make(map[string]string)
	err := m.Scan(t.Context(), func(keys, values []byte, n int) error {
		for i := range n {
			if _, twice := got[string(keys[i*8:][:8])]; twice {
				t.Errorf("key %x was passed twice", keys[i*8:][:8])
			}
			got[string(keys[i*8:][:8])] = string(values[i*4:][:4])
		}
		return nil
	})
	if err != nil || len(got) != len(want) {
		t.Fatalf("%d elements, want %d: %v", len(got), len(want), err)
	}
	for key, value := range want {
		if got[key] != value {
			t.Errorf("key %x has the value %x, want %x", key, got[key], value)
		}
	}
}
