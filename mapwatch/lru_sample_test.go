//go:build linux

package mapwatch_test

import (
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/need"
)

// filledLRU is an LRU map of the kernel, into which a test inserts ever new keys.
type filledLRU struct {
	mapwatch.Map
	raw        *ebpf.Map
	evictsFrom int
	inserted   int
}

func newFilledLRU(t testing.TB, entries int, flags uint32) *filledLRU {
	path := filepath.Join(need.BPFFS(t), "lru")
	pinMap(t, path, &ebpf.MapSpec{Type: ebpf.LRUHash, KeySize: 4, ValueSize: 4, MaxEntries: uint32(entries), Flags: flags})
	m, err := openHost(t).Open(path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { m.Close() })
	raw, err := ebpf.LoadPinnedMap(path, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { raw.Close() })
	return &filledLRU{Map: m, raw: raw, evictsFrom: m.Shape().EvictsFrom}
}

// insertUpTo inserts keys until there have been that many in all.
func (m *filledLRU) insertUpTo(t testing.TB, total int) {
	keys := make([]uint32, total-m.inserted)
	for i := range keys {
		keys[i] = uint32(m.inserted + i)
	}
	if _, err := m.raw.BatchUpdate(keys, keys, nil); err != nil {
		t.Error(err)
	}
	m.inserted = total
}

func TestMayEvict(t *testing.T) {
	need.Root(t)
	for _, flags := range []uint32{0, unix.BPF_F_NO_COMMON_LRU} {
		for _, entries := range []int{1000, 5000, 70_000} {
			entries *= ebpf.MustPossibleCPU()
			t.Run(fmt.Sprintf("flags %d/%d entries", flags, entries), func(t *testing.T) {
				m := newFilledLRU(t, entries, flags)
				onCPU(t, 0, func() {
					for _, percent := range []int{1, 50, 70} {
						m.insertUpTo(t, m.evictsFrom*percent/100)
						if m.MayEvict() {
							t.Errorf("the map counts as full at %d %% of EvictsFrom", percent)
						}
					}
					// Each eviction frees several elements, so the number of elements keeps changing.
					for more := range 8 {
						m.insertUpTo(t, entries+1+more)
						if !m.MayEvict() {
							t.Errorf("the map does not count as full after %d inserts", m.inserted)
						}
					}
				})
			})
		}
	}
}

// BenchmarkMayEvict reports the cost in reads of the whole map.
func BenchmarkMayEvict(b *testing.B) {
	need.Root(b)
	const entries = 1_000_000
	for _, percent := range []int{20, 95} {
		b.Run(fmt.Sprintf("%d%% full", percent), func(b *testing.B) {
			m := newFilledLRU(b, entries, 0)
			m.insertUpTo(b, entries*percent/100)
			began := time.Now()
			err := m.Scan(b.Context(), func(_, _ []byte, _ int) error { return nil })
			if err != nil {
				b.Fatal(err)
			}
			scan := time.Since(began)
			for b.Loop() {
				m.MayEvict()
			}
			b.ReportMetric(float64(b.Elapsed())/float64(b.N)/float64(scan), "scans/op")
		})
	}
}
