//go:build linux

package diff

import (
	"encoding/binary"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/rlimit"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/internal/sched/cputime"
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
	spec.KeySize, spec.ValueSize, spec.MaxEntries = 13, 64, uint32(elements)
	return openFilled(t, spec, longKey, longValue(1))
}

// openFilled is openFull for any keys.
func openFilled(t testing.TB, spec ebpf.MapSpec, key func(n uint64) []byte, value []byte) (*ebpf.Map, mapwatch.Map) {
	need.Root(t)
	must(t, rlimit.RemoveMemlock())
	pin := filepath.Join(need.BPFFS(t), "flows")
	written, err := ebpf.NewMap(&spec)
	must(t, err)
	t.Cleanup(func() { written.Close() })
	must(t, written.Pin(pin))
	for n := range uint64(spec.MaxEntries) {
		must(t, written.Put(key(n), value))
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

// prefixKey returns the key of an IPv4 network with 24 bits. The byte after them is not canonical.
func prefixKey(n uint64) []byte {
	return binary.BigEndian.AppendUint32(binary.NativeEndian.AppendUint32(nil, 24), uint32(n*19<<8+1))
}

func openTrie(t testing.TB, prefixes uint32) (*ebpf.Map, mapwatch.Map) {
	spec := ebpf.MapSpec{Type: ebpf.LPMTrie, Flags: unix.BPF_F_NO_PREALLOC, KeySize: 8, ValueSize: 8, MaxEntries: prefixes}
	return openFilled(t, spec, prefixKey, word(1))
}

// TestReadsFollowKernelTrie makes each kind of change after quiet reads.
func TestReadsFollowKernelTrie(t *testing.T) {
	const prefixes = 5000 // A skim takes two chunks.
	written, m := openTrie(t, prefixes)
	r := newMirror(t, m)
	for _, change := range []func(){
		func() { must(t, written.Delete(prefixKey(7))) },
		func() { must(t, written.Put(prefixKey(prefixes-1), word(2))) },
		func() { // The count stays the same.
			must(t, written.Delete(prefixKey(8)))
			must(t, written.Put(prefixKey(7), word(1)))
		},
		func() { must(t, written.Put(prefixKey(prefixes), word(1))) },
	} {
		r.follow(false)
		r.follow(false)
		change()
		r.check(false)
	}
}

func TestSkimConfirmsKernelTrie(t *testing.T) {
	need.Kernel(t, 6, 4)
	const prefixes = 5000
	_, m := openTrie(t, prefixes)
	r := newMirror(t, m)
	r.follow(false)
	unchanged, err := r.previous.(*batches).skim(t.Context(), &pass{Reader: r.Reader, fn: discard})
	must(t, err)
	if !unchanged {
		t.Error("a skim does not confirm the quiet trie")
	}
	if r.skimmer.HasLen(prefixes-1) || r.skimmer.HasLen(prefixes+1) {
		t.Error("the kernel confirms a wrong count")
	}
}

// BenchmarkReadQuietTrie compares a read that finds no change with a bare Scan.
func BenchmarkReadQuietTrie(b *testing.B) {
	_, m := openTrie(b, 300_000)
	r := NewReader(m, Parts{})
	read := func() {
		_, err := r.Read(b.Context(), false, discard)
		must(b, err)
	}
	read()
	read()
	var bare, quiet time.Duration
	for b.Loop() {
		bare += cputime.Stopwatch(cputime.OnThread).Measure(func() { must(b, m.Scan(b.Context(), discard)) })
		quiet += cputime.Stopwatch(cputime.OnThread).Measure(read)
	}
	b.ReportMetric(float64(quiet)/float64(bare), "scans/op")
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
