package engine_test

import (
	"encoding/binary"
	"fmt"
	"hash/maphash"
	"runtime"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/internal/restore"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/maptest"
)

// TestExpireUndoesNothing checks that dropping an evicted entry from the store does not undo another member's write that is
// still on its way.
func TestExpireUndoesNothing(t *testing.T) {
	m := maptest.NewOf(mapwatch.TypeLRUHash, policy.Options{})
	now := int64(time.Hour)
	m.Record(&mapwatch.Change{Kind: mapwatch.Updated, Key: maptest.Number(1), Value: maptest.Number(1), Captured: 1, Context: 1}, 1, 1)
	m.Record(&mapwatch.Change{Kind: mapwatch.Evicted, Key: maptest.Number(1), Captured: 2, Context: 1}, 2, 2)
	m.Stamps.Promise(now - int64(5*time.Second))
	maptest.Next(m, 0)
	e, _ := m.Store.Get(maptest.Number(1))
	m.LRU.Drop(e, now)
	if expired := maptest.Next(m, 0).Spread; len(expired) != 1 {
		t.Fatalf("%d expired", len(expired))
	}
	if _, won, err := m.Receive(new(maptest.RemoteEntry(1, now-int64(time.Second))), "other", false, now); err != nil || !won {
		t.Error("the write is lost", err)
	}
}

// TestWriteDuringImport checks that a program's write to a new kernel map wins over the entry that the agent had written there,
// even if the first scan reads the element before its record arrives.
func TestWriteDuringImport(t *testing.T) {
	m := maptest.New(policy.Options{})
	now := int64(time.Hour)
	m = maptest.Reopened(m, m.Options, restore.Opening{})
	m.ImportTime = crdt.Timestamp{Wall: now}
	s := m.BeginScan(now, nil, false)
	// The entry was stamped by a clock that is ahead of this host's.
	if _, won, err := m.Receive(new(maptest.RemoteEntry(1, now+int64(5*time.Second))), "other", false, now+1); err != nil || !won {
		t.Fatal(err)
	}
	maptest.Next(m, 10)
	m.Written(now+2, now+3, 0)
	written := mapwatch.Change{Kind: mapwatch.Updated, Key: maptest.Number(1), Value: maptest.Number(77), Captured: now + 100}
	m.Scanned(s, maptest.Number(1), maptest.Number(77), 1, true, now+200, now+200)
	maptest.Next(m, 10)
	m.Written(now+300, now+301, 0)
	if _, won := m.Record(&written, written.Captured, now+400); !won {
		t.Error("the write lost to what it overwrote")
	}
}

// TestImportAfterWatermark lets this member announce that it will stamp nothing up to some time, its watermark. The elements of
// a new kernel map must get later versions, even if their time was chosen before the announcement.
func TestImportAfterWatermark(t *testing.T) {
	m := maptest.New(policy.Options{})
	now := int64(time.Hour)
	m = maptest.Reopened(m, m.Options, restore.Opening{})
	m.ImportTime = crdt.Timestamp{Wall: now}
	m.Stamps.Promise(now + int64(time.Minute))
	s := m.BeginScan(now, nil, false)
	m.Scanned(s, maptest.Number(1), maptest.Number(1), 1, true, now, now)
	if e, _ := m.Store.Get(maptest.Number(1)); e.Version.Time.Wall < now+int64(time.Minute) {
		t.Errorf("stamped at %d", e.Version.Time.Wall-now)
	}
}

const (
	benchKey, benchValue = 16, 64
	writeLimit           = 4096
)

// benchElements returns n keys and n values, each laid end to end. Their order is shuffled, so that it differs from the order of
// the store's slots. n must be a power of two.
func benchElements(n int) (keys, values []byte) {
	keys, values = make([]byte, n*benchKey), make([]byte, n*benchValue)
	for i := range n {
		at := i * 0x9E3779B1 & (n - 1)
		binary.BigEndian.PutUint64(keys[at*benchKey+8:], uint64(i))
		binary.BigEndian.PutUint64(values[at*benchValue:], uint64(i))
	}
	return keys, values
}

func benchMap() *reconcile.Map {
	return reconcile.New(mapwatch.Shape{KeyBytes: benchKey, ValueBytes: benchValue}, policy.Options{}, "self", crdt.NewClock(time.Hour), maphash.MakeSeed())
}

// filledMap returns a Map with n entries that are all written to the kernel map, and the keys and values that a scan would read.
func filledMap(n int) (m *reconcile.Map, keys, values []byte) {
	m = benchMap()
	now := int64(time.Hour)
	var key [benchKey]byte
	var value [benchValue]byte
	for i := range n {
		binary.BigEndian.PutUint64(key[8:], uint64(i))
		binary.BigEndian.PutUint64(value[:], uint64(i))
		merge(m, key[:], value[:], now+int64(i), now+int64(i))
		if m.Queued() == writeLimit || i == n-1 {
			writeAll(m, now+int64(i), now+int64(i))
		}
	}
	m.Keys.Forget(now + int64(time.Hour))
	keys, values = benchElements(n)
	return m, keys, values
}

func merge(m *reconcile.Map, key, value []byte, wall, now int64) {
	e := crdt.Entry{Key: key, Value: value, Version: crdt.Version{Time: crdt.Timestamp{Wall: wall}, Member: "other"}}
	if _, _, err := m.Receive(&e, "other", false, now); err != nil {
		panic(err)
	}
}

// writeAll carries out the due writes on a kernel that accepts them all.
func writeAll(m *reconcile.Map, start, end int64) {
	for r, more := m.Ready(writeLimit); more; r, more = m.Ready(writeLimit) {
		if len(r.Write) > 0 {
			m.Written(start, end, end)
		}
	}
}

const benchEntries = 1 << 20

// BenchmarkMerge measures the store alone, as a yardstick for the other benchmarks.
func BenchmarkMerge(b *testing.B) {
	m, keys, values := filledMap(benchEntries)
	now := int64(2 * time.Hour)
	b.ReportAllocs()
	for i := 0; b.Loop(); i++ {
		at := i % benchEntries
		if at%engine.PrefetchKeys == 0 { // as the event loop does
			m.Prefetch(engine.PrefetchKeys, func(j int) []byte { return keys[(at+j)*benchKey:][:benchKey] })
		}
		now += int64(time.Microsecond)
		e := crdt.Entry{Key: keys[at*benchKey:][:benchKey], Value: values[at*benchValue:][:benchValue],
			Version: crdt.Version{Time: crdt.Timestamp{Wall: now}, Member: "other"}}
		if _, won, err := m.Store.Merge(e); !won || err != nil {
			b.Fatal(won, err)
		}
	}
}

// BenchmarkRecord measures local records that update a million keys in turn.
func BenchmarkRecord(b *testing.B) {
	m, keys, values := filledMap(benchEntries)
	now := int64(2 * time.Hour)
	b.ReportAllocs()
	for i := 0; b.Loop(); i++ {
		at := i % benchEntries
		if at%engine.PrefetchKeys == 0 { // as the event loop does
			m.Prefetch(engine.PrefetchKeys, func(j int) []byte { return keys[(at+j)*benchKey:][:benchKey] })
		}
		now += int64(time.Microsecond)
		c := mapwatch.Change{Kind: mapwatch.Updated, Key: keys[at*benchKey:][:benchKey], Value: values[at*benchValue:][:benchValue], Captured: now}
		c.Value[20]++
		if _, won := m.Record(&c, now, now); !won {
			b.Fatal("the record lost")
		}
	}
	b.ReportMetric(float64(m.Unsettled.Len()), "unsettled")
}

// BenchmarkRemote measures remote entries that give a million keys new values in turn, including their writes in batches.
func BenchmarkRemote(b *testing.B) {
	m, keys, values := filledMap(benchEntries)
	now := int64(2 * time.Hour)
	b.ReportAllocs()
	for i := 0; b.Loop(); i++ {
		at := i % benchEntries
		if at%engine.PrefetchKeys == 0 { // as the event loop does
			m.Prefetch(engine.PrefetchKeys, func(j int) []byte { return keys[(at+j)*benchKey:][:benchKey] })
		}
		now += int64(time.Microsecond)
		value := values[at*benchValue:][:benchValue]
		value[20]++
		merge(m, keys[at*benchKey:][:benchKey], value, now, now)
		if m.Queued() == writeLimit {
			writeAll(m, now, now)
		}
	}
	b.ReportMetric(float64(m.Unsettled.Len()), "unsettled")
}

// BenchmarkIdle measures what a million quiet entries cost each second.
func BenchmarkIdle(b *testing.B) {
	m, _, _ := filledMap(benchEntries)
	b.Run("pendingApply", func(b *testing.B) {
		for b.Loop() {
			m.Backlog.Pending()
		}
	})
	b.Run("retry", func(b *testing.B) {
		for b.Loop() {
			m.Retry(256, 1)
		}
	})
	b.Run("forget", func(b *testing.B) {
		for b.Loop() {
			m.Keys.Forget(0)
		}
	})
}

// BenchmarkMemory measures how many bytes an entry costs beyond the store's, after a million remote entries: right after they
// were written, once they are quiet, and in a map that is never written (direction=send).
func BenchmarkMemory(b *testing.B) {
	for _, options := range []policy.Options{{}, {SendOnly: true}} {
		b.Run(fmt.Sprintf("%+v", options), func(b *testing.B) {
			for b.Loop() {
				m := reconcile.New(mapwatch.Shape{KeyBytes: benchKey, ValueBytes: benchValue}, options, "self", crdt.NewClock(time.Hour), maphash.MakeSeed())
				now := int64(time.Hour)
				var key [benchKey]byte
				var value [benchValue]byte
				for i := range benchEntries {
					binary.BigEndian.PutUint64(key[8:], uint64(i))
					merge(m, key[:], value[:], now, now)
					if m.Queued() == writeLimit {
						writeAll(m, now, now)
					}
				}
				busy := heapBytes()
				m.Keys.Forget(now + 1)
				quiet := heapBytes()
				m.KeepOnlyStore()
				store := heapBytes()
				b.ReportMetric(float64(busy-store)/benchEntries, "busy-B/entry")
				b.ReportMetric(float64(quiet-store)/benchEntries, "quiet-B/entry")
				b.ReportMetric(float64(store)/benchEntries, "store-B/entry")
				runtime.KeepAlive(m)
			}
		})
	}
}

func heapBytes() int64 {
	runtime.GC()
	var s runtime.MemStats
	runtime.ReadMemStats(&s)
	return int64(s.HeapAlloc)
}

// TestNoAllocations checks that in the steady state, neither a record nor a remote entry with its write allocates memory.
func TestNoAllocations(t *testing.T) {
	const entries = 1024
	m, keys, values := filledMap(entries)
	now := int64(2 * time.Hour)
	all := func(each func(key, value []byte)) func() {
		return func() {
			now += int64(time.Second)
			for i := range entries {
				each(keys[i*benchKey:][:benchKey], values[i*benchValue:][:benchValue])
			}
			m.Ready(0)
		}
	}
	records := all(func(key, value []byte) {
		value[20]++
		if _, won := m.Record(&mapwatch.Change{Kind: mapwatch.Updated, Key: key, Value: value, Captured: now, Context: 1}, now, now); !won {
			t.Fatal("the record lost")
		}
	})
	remotes := all(func(key, value []byte) {
		value[20]++
		merge(m, key, value, now, now)
	})
	for what, run := range map[string]func(){"records": records, "remote entries": func() { remotes(); writeAll(m, now, now) }} {
		m, keys, values = filledMap(entries)
		if n := testing.AllocsPerRun(5, run); n > 0 { // AllocsPerRun calls run once before it counts.
			t.Errorf("%s: %v allocations for %d entries", what, n, entries)
		}
	}
}
