package reconcile

import (
	"fmt"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
)

// TestUnseen checks which of the keys that a scan did not read are looked up: exactly those that should have been in the kernel
// map throughout the scan.
func TestUnseen(t *testing.T) {
	m := newMap(Options{})
	began := int64(time.Hour)
	Record := func(key int, kind mapwatch.Kind, at int64) {
		t.Helper()
		c := mapwatch.Change{Kind: kind, Key: number(key), Captured: at}
		if kind == mapwatch.Updated {
			c.Value = number(key)
		}
		if _, won := m.Record(c, at, at); !won {
			t.Fatalf("key %d: the record lost", key)
		}
	}
	long := began - int64(time.Minute)
	const read, unread, changed, deleted, waits, noteRecent = 0, 1000, 2000, 3000, 4000, 5000
	for i := range 300 {
		Record(read+i, mapwatch.Updated, long)
		Record(unread+i, mapwatch.Updated, long)
		Record(changed+i, mapwatch.Updated, long)
		Record(deleted+i, mapwatch.Updated, long)
		Record(deleted+i, mapwatch.Deleted, long+1)
		if _, _, err := m.Receive(remoteEntry(waits+i, long), "other", false, long); err != nil {
			t.Fatal(err)
		}
	}
	s := m.BeginScan(began, nil, false)
	for i := range 300 {
		m.Scanned(s, number(read+i), number(read+i), 1, false, began, began)
		Record(changed+i, mapwatch.Updated, began+int64(i))
		Record(noteRecent+i, mapwatch.Updated, began+int64(i))
	}
	for !m.Unseen(s, began+int64(time.Second)) {
	}
	for i := range 300 {
		for _, kind := range []int{read, unread, changed, deleted, waits, noteRecent} {
			if u := m.Unsettled.find(number(kind + i)); (u != nil && u.scanned != nil) != (kind == unread) {
				t.Fatalf("key %d: to be looked at: %t", kind+i, u != nil)
			}
		}
	}
}

// TestUnseenInParts checks that an emptied map does not occupy the event loop for long at a time.
func TestUnseenInParts(t *testing.T) {
	m := newMap(Options{})
	const keys = 3*unseenKeys + 10
	for i := range keys {
		m.Record(mapwatch.Change{Kind: mapwatch.Updated, Key: number(i), Value: number(i), Captured: 1}, 1, 1)
	}
	s := m.BeginScan(10, nil, false)
	calls := 1
	for before := 0; !m.Unseen(s, 10); calls++ {
		if n := m.Unsettled.Len() - before; n > unseenKeys+64 {
			t.Fatalf("%d keys in one call", n)
		}
		before = m.Unsettled.Len()
	}
	if m.Unsettled.Len() != keys || calls != 4 {
		t.Errorf("%d of %d keys in %d calls", m.Unsettled.Len(), keys, calls)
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
					m.Scanned(s, keys[from*benchKey:(from+chunk)*benchKey], values[from*benchValue:(from+chunk)*benchValue], chunk, false, s.began, s.began)
				}
				for !m.Unseen(s, s.began) {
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
	m := newMap(Options{})
	for i := range entries {
		m.Record(mapwatch.Change{Kind: mapwatch.Deleted, Key: number(i), Captured: 1}, 1, 1)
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
