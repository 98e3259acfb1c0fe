package inspect

import (
	"encoding/binary"
	"fmt"
	"hash/maphash"
	"slices"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/counter"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/status"
)

func number(n int) []byte { return binary.BigEndian.AppendUint64(nil, uint64(n)) }

func otherEntry(i int, wall int64) crdt.Entry {
	return crdt.Entry{Key: number(i), Value: number(i), Version: crdt.Version{Time: crdt.Timestamp{Wall: wall}, Member: "other"}}
}

type noCounts struct{}

func (noCounts) AddSum(*policy.Copy) {}
func (noCounts) Entryless(w *counter.Walk) []policy.Copy {
	w.Done = true
	return nil
}

func newMap(shape mapwatch.Shape) Map {
	return Map{Shape: shape, Counts: noCounts{}, State: reconcile.New(shape, policy.Options{}, "self", crdt.NewClock(time.Hour), maphash.MakeSeed())}
}

// One iteration of the event loop copies a bounded number of slots and bytes, whatever the size of
// the entries. Forgotten tombstones are left out.
func TestCopyChunk(t *testing.T) {
	for _, valueBytes := range []int{1, 8, 1000, chunkBytes / 3, 2 * chunkBytes} {
		t.Run(fmt.Sprintf("%d bytes", valueBytes), func(t *testing.T) {
			shape := mapwatch.Shape{KeyBytes: 8, ValueBytes: valueBytes}
			m := newMap(shape)
			count := min(3*ChunkSlots, 20<<20/valueBytes)
			for i := range count {
				e := otherEntry(i, int64(1000+i))
				if e.Value = make([]byte, valueBytes); i%3 == 0 {
					e.Value, e.Deleted = nil, true
				}
				if _, _, err := m.State.Receive(&e, "other", false, 1); err != nil {
					t.Fatal(err)
				}
			}
			m.State.Store.RaiseFloor(1000+int64(count)/2, func(crdt.Slot) bool { return true })
			want := 0
			for e := range m.State.Store.All() { // All skips the forgotten tombstones.
				if e.Key != nil {
					want++
				}
			}
			var c chunk
			got := 0
			for next, end := crdt.Slot(0), m.State.Store.Slots(); next < end; {
				from, bytes := next, 0
				if next = c.fill(m, next, end, true); next == from || next-from > ChunkSlots {
					t.Fatalf("from slot %d to %d", from, next)
				}
				for _, e := range c.entries {
					bytes += len(e.Key) + len(e.Value)
					if slot, known := m.State.Store.Find(e.Key); !known || slot < from || slot >= next {
						t.Fatalf("key %x", e.Key)
					}
				}
				if bytes > chunkBytes && len(c.entries) > 1 {
					t.Fatalf("%d entries with %d bytes", len(c.entries), bytes)
				}
				got += len(c.entries)
			}
			if got != want {
				t.Errorf("%d entries, want %d", got, want)
			}
		})
	}
}

// A listing of whole keys looks them up, and has each one once.
func TestWholeKeysNeedNoPass(t *testing.T) {
	const live, deleted, absent = "0x0000000000000007", "0x000000000000000a", "0xff00000000000000"
	reads := func(size int) int {
		s := shuffledSource(t, size)
		var got []string
		err := Entries(t.Context(), s, status.Query{Keys: []string{live, deleted, absent, live}}, func(some []status.Entry) error {
			for _, e := range some {
				got = append(got, "0x"+e.Key)
			}
			return nil
		})
		if err != nil || !slices.Equal(got, []string{live}) {
			t.Errorf("%d entries: got %q, want only %s: %v", size, got, live, err)
		}
		return s.reads
	}
	if small, large := reads(20), reads(3*ChunkSlots); small != large {
		t.Errorf("%d iterations for a small map, and %d for a large one", small, large)
	}
}

// BenchmarkCopyChunk measures how long one chunk occupies the event loop, in a store of a million
// entries.
func BenchmarkCopyChunk(b *testing.B) {
	m := newMap(mapwatch.Shape{KeyBytes: 8, ValueBytes: 64})
	for i := range 1 << 20 {
		e := otherEntry(i, 1)
		e.Value = make([]byte, 64)
		if _, _, err := m.State.Receive(&e, "other", false, 1); err != nil {
			b.Fatal(err)
		}
	}
	var c chunk
	next, end := crdt.Slot(0), m.State.Store.Slots()
	for b.Loop() {
		if next = c.fill(m, next, end, true); next == end {
			next = 0
		}
	}
	b.ReportMetric(float64(b.Elapsed().Microseconds())/float64(b.N), "µs/turn")
}
