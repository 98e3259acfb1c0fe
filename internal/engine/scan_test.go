package engine_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/maptest"
)

// TestUnseen checks which of the keys that a scan did not read are looked up: exactly those that should have been in the kernel
// map throughout the scan.
func TestUnseen(t *testing.T) {
	m := maptest.New(policy.Options{})
	began := int64(time.Hour)
	record := func(key int, kind mapwatch.Kind, at int64) {
		t.Helper()
		c := mapwatch.Change{Kind: kind, Key: maptest.Number(key), Captured: at}
		if kind == mapwatch.Updated {
			c.Value = maptest.Number(key)
		}
		if _, won := m.Record(&c, at, at); !won {
			t.Fatalf("key %d: the record lost", key)
		}
	}
	long := began - int64(time.Minute)
	const read, unread, changed, deleted, waits, recent = 0, 1000, 2000, 3000, 4000, 5000
	for i := range 300 {
		record(read+i, mapwatch.Updated, long)
		record(unread+i, mapwatch.Updated, long)
		record(changed+i, mapwatch.Updated, long)
		record(deleted+i, mapwatch.Updated, long)
		record(deleted+i, mapwatch.Deleted, long+1)
		if _, _, err := m.Receive(new(maptest.RemoteEntry(waits+i, long)), "other", false, long); err != nil {
			t.Fatal(err)
		}
	}
	s := m.BeginScan(began, nil, false)
	for i := range 300 {
		m.Scanned(s, maptest.Number(read+i), maptest.Number(read+i), 1, false, began, began)
		record(changed+i, mapwatch.Updated, began+int64(i))
		record(recent+i, mapwatch.Updated, began+int64(i))
	}
	for !m.Unseen(s, began+int64(time.Second)) {
	}
	for i := range 300 {
		for _, kind := range []int{read, unread, changed, deleted, waits, recent} {
			if u := m.Unsettled.Find(maptest.Number(kind + i)); (u != nil && u.Read != 0) != (kind == unread) {
				t.Fatalf("key %d: to be looked at: %t", kind+i, u != nil)
			}
		}
	}
}

// BenchmarkScanned measures a scan of elements that all match the store, in another order than that of their insertion.
func BenchmarkScanned(b *testing.B) {
	for _, entries := range []int{1 << 14, 1 << 20} {
		b.Run(fmt.Sprintf("%d entries", entries), func(b *testing.B) {
			m, keys, values := filledMap(entries)
			b.ReportAllocs()
			for b.Loop() {
				s := m.BeginScan(int64(2*time.Hour), nil, false)
				const chunk = 4096
				for from := 0; from < entries; from += chunk {
					m.Scanned(s, keys[from*benchKey:(from+chunk)*benchKey], values[from*benchValue:(from+chunk)*benchValue], chunk, false, s.Began, s.Began)
				}
				for !m.Unseen(s, s.Began) {
				}
			}
			if m.Unsettled.Len() > 0 {
				b.Fatalf("%d keys differ", m.Unsettled.Len())
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*entries), "ns/element")
		})
	}
}

// BenchmarkUnseen measures Unseen over a million tombstones, which the scan rightly has not read.
func BenchmarkUnseen(b *testing.B) {
	const entries = 1 << 20
	m := maptest.New(policy.Options{})
	for i := range entries {
		m.Record(&mapwatch.Change{Kind: mapwatch.Deleted, Key: maptest.Number(i), Captured: 1}, 1, 1)
	}
	calls := 0
	for b.Loop() {
		s := m.BeginScan(10, nil, false)
		for done := false; !done; calls++ {
			done = m.Unseen(s, 10)
		}
	}
	b.ReportMetric(float64(b.Elapsed().Microseconds())/float64(calls), "µs/call")
}
