//go:build linux

package mapwatch_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"maps"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/need"
)

// numbered is a kernel map whose keys and values stand for numbers.
type numbered struct {
	mapwatch.Map
	t testing.TB
}

// newNumbered returns a map with the keys 0 to elements-1, which a Scan has read.
func newNumbered(t testing.TB, spec ebpf.MapSpec, elements int) numbered {
	need.Root(t)
	spec.KeySize, spec.ValueSize = 13, 32
	m, err := openHost(t).Open(pinMap(t, filepath.Join(need.BPFFS(t), "flows"), &spec))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { m.Close() })
	n := numbered{m, t}
	n.write(0, elements, false)
	if got := n.read(m); len(got) != elements {
		t.Fatalf("a scan has read %d of %d elements", len(got), elements)
	}
	return n
}

func (m numbered) write(first, end int, deletes bool) {
	var ops []mapwatch.Op
	for i := first; i < end; i++ {
		op := mapwatch.Op{Key: binary.BigEndian.AppendUint32(make([]byte, 9), uint32(i)), Delete: deletes}
		if !deletes {
			op.Value = bytes.Repeat([]byte{byte(i)}, m.Shape().ElementBytes())
		}
		ops = append(ops, op)
	}
	m.Apply(ops)
	for _, op := range ops {
		if op.Err != nil {
			m.t.Fatal(op.Err)
		}
	}
}

// read returns how often a scan has passed each key.
func (m numbered) read(s mapwatch.Scanner) map[int]int {
	found := make(map[int]int)
	err := s.Scan(m.t.Context(), func(keys, values []byte, n int) error {
		for i := range n {
			number := int(binary.BigEndian.Uint32(keys[13*i+9:]))
			if found[number]++; values[i*len(values)/n] != byte(number) {
				m.t.Errorf("key %d has the value of another key", number)
			}
		}
		return nil
	})
	if err != nil {
		m.t.Fatal(err)
	}
	return found
}

// TestInsertsAreFound checks that a search passes all new keys and few others, in each kind of
// preallocated map.
func TestInsertsAreFound(t *testing.T) {
	const old, most = 5000, 8000
	for _, mapType := range []ebpf.MapType{ebpf.Hash, ebpf.LRUHash, ebpf.PerCPUHash, ebpf.LRUCPUHash} {
		t.Run(mapType.String(), func(t *testing.T) {
			m := newNumbered(t, ebpf.MapSpec{Type: mapType, MaxEntries: most}, old)
			inserts := m.Map.(mapwatch.InsertSearcher).Inserts()
			want := func(what string, first, end, limit int) {
				t.Helper()
				found := m.read(inserts)
				for i := first; i < end; i++ {
					if found[i] == 0 {
						t.Fatalf("%s: key %d was not found", what, i)
					}
				}
				if len(found) > limit {
					t.Fatalf("%s: %d keys were passed, want at most %d", what, len(found), limit)
				}
			}
			want("the first search", 0, 0, 0)
			m.write(old, old+100, false)
			want("new keys", old, old+100, 200) // An insert also changes the link of the next element in its bucket.
			want("no change", 0, 0, 0)
			m.write(7, 8, true)
			want("a delete", 0, 0, 1)
			m.write(7, 8, false)
			want("a key that is back", 7, 8, 2)
			m.write(old+100, old+2000, false)
			want("a bulk fill", 0, old+2000, most)
			want("no change after the fill", 0, 0, 0)
			m.Close()
			if err := inserts.Scan(t.Context(), nil); !errors.Is(err, mapwatch.ErrGone) {
				t.Errorf("a closed map gives %v", err)
			}
		})
	}
}

// TestInsertsInSparseMap checks that a search of the used elements finds each new key at once, while
// the used part grows from nothing, on every CPU.
func TestInsertsInSparseMap(t *testing.T) {
	for name, spec := range map[string]ebpf.MapSpec{
		"hash": {Type: ebpf.Hash}, "percpu_hash": {Type: ebpf.PerCPUHash}, "lru_hash": {Type: ebpf.LRUHash}, "lru_percpu_hash": {Type: ebpf.LRUCPUHash},
		"a list for each CPU": {Type: ebpf.LRUHash, Flags: unix.BPF_F_NO_COMMON_LRU},
	} {
		t.Run(name, func(t *testing.T) {
			spec.MaxEntries = uint32(ebpf.MustPossibleCPU()) << 15
			m := newNumbered(t, spec, 0)
			searcher := m.Map.(mapwatch.InsertSearcher)
			inserts := searcher.Inserts()
			m.read(inserts)
			deleted, end := 1, 1 // Key 0 has only zeros, as an element does that was never used.
			for round := range 60 {
				first := end
				end += []int{1, 3, 300}[round%3]
				onCPU(t, round, func() { m.write(first, end, false) })
				found := m.read(inserts)
				for key := first; key < end; key++ {
					if found[key] == 0 {
						t.Fatalf("round %d: key %d of %d to %d was not found", round, key, first, end-1)
					}
				}
				if len(found) > 2*(end-first)+10 || !searcher.SearchesInserts() {
					t.Fatalf("round %d: %d keys were passed for %d new ones", round, len(found), end-first)
				}
				onCPU(t, round/2, func() { m.write(deleted, deleted+1, true) })
				deleted++
			}
		})
	}
}

// TestInsertsOfEmptiedMap checks that a map gets no searches if it has few keys, but has once used
// most of its elements.
func TestInsertsOfEmptiedMap(t *testing.T) {
	m := newNumbered(t, ebpf.MapSpec{Type: ebpf.Hash, MaxEntries: 8000}, 6000)
	m.write(10, 6000, true)
	m.read(m.Map)
	searcher := m.Map.(mapwatch.InsertSearcher)
	if found := m.read(searcher.Inserts()); searcher.SearchesInserts() || len(found) != 10 {
		t.Errorf("searches is %t, and %d of 10 elements were passed", searcher.SearchesInserts(), len(found))
	}
}

// TestInsertsFillAMap checks that the search reaches every element of the kernel's array, the spare
// ones included.
func TestInsertsFillAMap(t *testing.T) {
	const old, most = 4500, 4700
	m := newNumbered(t, ebpf.MapSpec{Type: ebpf.Hash, MaxEntries: most}, old)
	m.write(0, 10, false) // An overwrite moves a key into a spare element, and a delete then frees that for other keys.
	m.write(0, 10, true)
	inserts := m.Map.(mapwatch.InsertSearcher).Inserts()
	m.read(inserts)
	m.write(old, most+10, false)
	found := slices.DeleteFunc(slices.Collect(maps.Keys(m.read(inserts))), func(key int) bool { return key < old })
	if len(found) != most+10-old {
		t.Errorf("%d of %d new keys were found", len(found), most+10-old)
	}
}

// TestInsertsOfOtherMaps checks that all elements are passed where a search is impossible or would
// be slower.
func TestInsertsOfOtherMaps(t *testing.T) {
	for name, c := range map[string]struct {
		spec     ebpf.MapSpec
		elements int
	}{
		"not preallocated": {ebpf.MapSpec{Type: ebpf.Hash, MaxEntries: 8000, Flags: unix.BPF_F_NO_PREALLOC}, 5000},
		"small":            {ebpf.MapSpec{Type: ebpf.Hash, MaxEntries: 4000}, 1000},
	} {
		m := newNumbered(t, c.spec, c.elements)
		searcher := m.Map.(mapwatch.InsertSearcher)
		found := m.read(searcher.Inserts())
		if searcher.SearchesInserts() || len(found) != c.elements || slices.Max(slices.Collect(maps.Values(found))) != 1 {
			t.Errorf("%s: searches is %t, and %d of %d elements were passed", name, searcher.SearchesInserts(), len(found), c.elements)
		}
	}
}

// BenchmarkInserts finds ten new keys among 100,000, by a search and by a Scan.
func BenchmarkInserts(b *testing.B) {
	const old = 100_000
	m := newNumbered(b, ebpf.MapSpec{Type: ebpf.Hash, MaxEntries: old + 65536}, old)
	inserts := m.Map.(mapwatch.InsertSearcher).Inserts()
	m.read(inserts)
	timed := func(s mapwatch.Scanner) time.Duration {
		began := time.Now()
		if err := s.Scan(context.Background(), func(_, _ []byte, _ int) error { return nil }); err != nil {
			b.Fatal(err)
		}
		return time.Since(began)
	}
	var search, scan time.Duration
	for first := old; b.Loop(); first += 10 {
		m.write(first-old, first-old+10, true)
		m.write(first, first+10, false)
		search += timed(inserts)
		scan += timed(m)
	}
	b.ReportMetric(float64(search)/float64(b.N), "ns/op")
	b.ReportMetric(float64(search)/float64(scan), "of-a-scan")
}
