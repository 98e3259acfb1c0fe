//go:build linux

package diff

import (
	"math/rand/v2"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/rlimit"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/seed"
)

var kernelMaps = map[string]ebpf.MapSpec{
	"hash":       {Type: ebpf.Hash},
	"lru":        {Type: ebpf.LRUHash},
	"noprealloc": {Type: ebpf.Hash, Flags: unix.BPF_F_NO_PREALLOC},
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func discard(_, _ []byte, _ int) error { return nil }

// Keys have an odd length, so that padding precedes the values.
func longKey(n uint64) []byte   { return append(word(n), 0, 0, 0, 0, 0) }
func longValue(n uint64) []byte { return slices.Repeat(word(n), 8) }

// openFull returns a full kernel map that a Scan has read.
func openFull(t testing.TB, spec ebpf.MapSpec, elements uint64) (*ebpf.Map, mapwatch.Map) {
	need.Root(t)
	must(t, rlimit.RemoveMemlock())
	pin := filepath.Join(need.BPFFS(t), "flows")
	spec.KeySize, spec.ValueSize, spec.MaxEntries = 13, 64, uint32(elements)
	written, err := ebpf.NewMap(&spec)
	must(t, err)
	t.Cleanup(func() { written.Close() })
	must(t, written.Pin(pin))
	for key := range elements {
		must(t, written.Put(longKey(key), longValue(1)))
	}
	host, err := mapwatch.OpenHost()
	must(t, err)
	t.Cleanup(func() { host.Close() })
	m, err := host.Open(pin)
	must(t, err)
	t.Cleanup(func() { m.Close() })
	must(t, m.Scan(t.Context(), discard))
	return written, m
}

// TestReadsFollowKernelMaps also inserts new keys into the full LRU map, which then evicts.
func TestReadsFollowKernelMaps(t *testing.T) {
	const elements = 8000
	for name, spec := range kernelMaps {
		t.Run(name, func(t *testing.T) {
			written, m := openFull(t, spec, elements)
			r, random := newMirror(t, m), rand.New(rand.NewPCG(seed.Base(), 0))
			r.check(false)
			for range 10 {
				for range 50 {
					_ = written.Delete(longKey(random.Uint64N(200))) // The key may be missing.
					must(t, written.Put(longKey(random.Uint64N(200)), longValue(random.Uint64N(3))))
					if spec.Type == ebpf.LRUHash {
						must(t, written.Put(longKey(random.Uint64()), longValue(1)))
					}
				}
				if passed := r.check(false); passed > elements/10 {
					t.Errorf("a read has passed %d elements", passed)
				}
			}
			// A reload with fewer keys leaves earlier values of present keys in free elements.
			for key := range uint64(elements / 2) {
				_ = written.Delete(longKey(elements - key))
			}
			for key := range uint64(elements / 4) {
				must(t, written.Put(longKey(elements-key), longValue(7)))
			}
			for range 4 { // So many changes turn the Reader to batches for two reads.
				r.check(false)
			}
			if passed := r.check(false); passed > 0 {
				t.Errorf("a read of the quiet map has passed %d elements", passed)
			}
			if _, hasPages := r.previous.(*pages); hasPages != (spec.Flags == 0) {
				t.Errorf("the map is read by %T", r.previous)
			}
		})
	}
}

// BenchmarkRead compares a read that finds one change with a bare batch read.
func BenchmarkRead(b *testing.B) {
	for name, spec := range kernelMaps {
		b.Run(name, func(b *testing.B) {
			written, m := openFull(b, spec, 200_000)
			r := NewReader(m, Parts{})
			_, err := r.Read(b.Context(), false, discard)
			must(b, err)
			var bare, changes time.Duration
			for n := uint64(0); b.Loop(); n++ {
				must(b, written.Put(longKey(7), longValue(n)))
				began := time.Now()
				must(b, m.Scan(b.Context(), discard))
				bare += time.Since(began)
				began = time.Now()
				r.Forget(longKey(7))
				_, err := r.Read(b.Context(), false, discard)
				must(b, err)
				changes += time.Since(began)
			}
			b.ReportMetric(float64(changes)/float64(bare), "bare-reads/op")
		})
	}
}
