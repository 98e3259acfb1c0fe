//go:build linux

package mapwatch

import (
	"encoding/binary"
	"math/rand/v2"
	"slices"
	"testing"
)

// TestCallsCoverFewBuckets plays the kernel's part in scans of large maps: a call ends at the first
// element that it has no capacity for. Calls must be short on average, rarely long, and not
// needlessly many.
func TestCallsCoverFewBuckets(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for _, c := range []struct{ buckets, elements int }{{1 << 23, 2000}, {1 << 23, 100_000}, {1 << 20, 1000}, {1 << 20, 500_000}, {1 << 27, 40_000}} {
		places := make([]int, c.elements)
		for i := range places {
			places[i] = random.IntN(c.buckets)
		}
		slices.Sort(places)
		calls, longest := 0, 0
		for read, at := 0, 0; at < c.buckets; calls++ {
			from := at
			read += elementsPerCall(Shape{Type: TypeHash, MaxEntries: c.buckets}, read, binary.NativeEndian.AppendUint32(nil, uint32(at)), chunkElements)
			if at = c.buckets; read < c.elements {
				at = places[read]
			}
			longest = max(longest, at-from)
		}
		fewest := max(c.buckets/callBuckets, c.elements/chunkElements)
		if longest > 3*callBuckets || calls > fewest+fewest/4+8 {
			t.Errorf("%+v: %d calls where %d suffice, and the longest covers %d buckets", c, calls, fewest, longest)
		}
	}
}
