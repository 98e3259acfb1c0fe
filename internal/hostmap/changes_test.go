package hostmap

import (
	"encoding/binary"
	"hash/maphash"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/mapgossip/mapgossip/internal/schema"
	"github.com/mapgossip/mapgossip/test/seed"
)

// TestContents inserts, deletes and reorders elements between two reads of a map. Each changed
// element must be reported, and none if the map is unchanged.
func TestContents(t *testing.T) {
	random := rand.New(rand.NewPCG(seed.Base(), 0))
	s, err := schema.Compile([]schema.Field{{Name: "value[8:16]", Kind: schema.Local}}, schema.Type{Bytes: 8}, schema.Type{Bytes: 16})
	if err != nil {
		t.Fatal(err)
	}
	type element struct{ key, state uint64 }
	var elements []element
	known := make(map[uint64]uint64) // the state of each key at the previous read
	c := contents{seed: maphash.MakeSeed(), counted: func(value []byte) []byte { return s.Value.State(nil, value) }}
	next := uint64(0)
	for round := range 300 {
		busy := round%3 != 0
		if busy {
			for range random.IntN(200) {
				at := random.IntN(len(elements) + 1)
				elements = slices.Insert(elements, at, element{next, 0})
				next++
			}
			if len(elements) > 0 && random.IntN(10) == 0 { // Delete a range of elements.
				from := random.IntN(len(elements))
				elements = slices.Delete(elements, from, from+random.IntN(len(elements)-from))
			}
			for range random.IntN(len(elements) + 1) {
				i := random.IntN(len(elements))
				if near := i + random.IntN(4); near < len(elements) { // Reorder elements as if within one bucket.
					elements[i], elements[near] = elements[near], elements[i]
				}
				if random.IntN(10) == 0 {
					elements[i].state++
				}
			}
		}
		c.begin()
		found := 0
		for _, e := range elements {
			value := binary.NativeEndian.AppendUint64(binary.NativeEndian.AppendUint64(nil, e.state), random.Uint64())
			changed := c.changed(binary.NativeEndian.AppendUint64(nil, e.key), value)
			if last, read := known[e.key]; !changed && (!read || last != e.state) {
				t.Fatalf("round %d: element %d has state %d, and that was not found; it had %d (%v)", round, e.key, e.state, last, read)
			}
			if changed {
				found++
			}
			known[e.key] = e.state
		}
		if !busy && round > 0 && found > 0 {
			t.Fatalf("round %d: %d of %d elements were found although nothing happened", round, found, len(elements))
		}
	}
}
