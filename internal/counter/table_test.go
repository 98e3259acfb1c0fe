package counter

import (
	"hash/maphash"
	"maps"
	"runtime"
	"runtime/metrics"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine/slots"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// TestElementTableIsAMap compares a table with a Go map. The hash is weak, so that chains are long.
func TestElementTableIsAMap(t *testing.T) {
	type row struct {
		state   int
		numbers [2]uint64
	}
	rapid.Check(t, func(t *rapid.T) {
		table := elementTable[int]{numbers: 2, hash: func(key []byte) uint32 { return uint32(key[0] % 64) }}
		twin := make(map[string]row)
		someKeys := func(t *rapid.T) (keys [][]byte) {
			first := rapid.IntRange(0, 2*slots.PageSize).Draw(t, "first")
			for i := range rapid.IntRange(1, slots.PageSize).Draw(t, "keys") {
				keys = append(keys, elementKey(first+i))
			}
			return keys
		}
		writes := 0
		t.Repeat(map[string]func(*rapid.T){
			"put": func(t *rapid.T) {
				for _, key := range someKeys(t) {
					state, numbers := table.put(key)
					if got := (row{*state, [2]uint64(numbers)}); got != twin[string(key)] {
						t.Fatalf("key %x has %v, want %v", key, got, twin[string(key)])
					}
					writes++
					*state = writes
					copy(numbers, []uint64{uint64(writes), ^uint64(writes)})
					twin[string(key)] = row{*state, [2]uint64(numbers)}
				}
			},
			"remove": func(t *rapid.T) {
				for _, key := range someKeys(t) {
					table.remove(key)
					delete(twin, string(key))
					if table.find(key) != 0 {
						t.Fatalf("key %x is still there", key)
					}
				}
			},
			"remove in a loop": func(t *rapid.T) {
				every := rapid.IntRange(1, 3).Draw(t, "every")
				for id := range table.all() {
					if state, _ := table.at(id); *state%every == 0 {
						table.remove(table.key(id))
					}
				}
				maps.DeleteFunc(twin, func(_ string, r row) bool { return r.state%every == 0 })
			},
			"reset": func(*rapid.T) {
				table.reset()
				clear(twin)
			},
			"": func(t *rapid.T) {
				rows := make(map[string]row)
				for id := range table.all() {
					state, numbers := table.get(table.key(id))
					rows[string(table.key(id))] = row{*state, [2]uint64(numbers)}
				}
				if !maps.Equal(rows, twin) || table.len() != len(twin) {
					t.Fatalf("the table has %d rows: %v, want %v", table.len(), rows, twin)
				}
			},
		})
	})
}

// scannedHeapBytes returns how much of the live heap a garbage collection must search for pointers.
func scannedHeapBytes() int64 {
	runtime.GC()
	sample := []metrics.Sample{{Name: "/gc/scan/heap:bytes"}}
	metrics.Read(sample)
	return int64(sample[0].Value.Uint64())
}

// The number of collections grows with the elements of a join. If the cost of each collection grew
// with them too, ten times the elements would cost far more than ten times the CPU time.
func TestCountsLeaveNoPointersToCollect(t *testing.T) {
	const elements = 20_000
	shape := mapwatch.Shape{Type: mapwatch.TypeLRUHash, KeyBytes: 4, ValueBytes: 8, MaxEntries: elements}
	clock := crdt.NewClock(time.Hour)
	c := New(shape.KeyBytes, 1, "joiner", clock, maphash.MakeSeed())
	how := Counting{Evicts: true, Synced: true, Elements: newElements(shape, "joiner", clock)}
	c.SetAuthor(AuthorOf(1))
	before := scannedHeapBytes()

	version := inGeneration(0, crdt.Version{Time: crdt.Timestamp{Wall: 1}, Member: "first"})
	for i := range elements {
		share := crdt.Entry{Key: keyOf(elementKey(i), AuthorOf(2)), Value: valueOf([]uint64{7}), Version: version}
		if _, won, err := c.Receive(share, "first"); !won {
			t.Fatal("a share has lost: ", err)
		}
	}
	// A loader replaces the kernel map, so that each element also has its last known sums.
	c.SetAuthor(AuthorOf(3))
	c.QueueBacklog(elements)
	for c.HasDue() {
		for _, op := range c.Due(16, &how) {
			if !slices.Equal(op.Others, []uint64{7}) {
				t.Fatalf("element %x gets %v", op.Key, op.Others)
			}
			c.Exchanged(op, &how, 2)
		}
	}

	if each := (scannedHeapBytes() - before) / elements; each > 4 {
		t.Errorf("a collection scans %d bytes for each element", each)
	}
	if c.Len() != elements {
		t.Errorf("%d of %d elements have counts", c.Len(), elements)
	}
}
