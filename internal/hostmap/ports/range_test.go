package ports

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/mapgossip/mapgossip/test/seed"
)

// If any port is free, place must put the counter on a free port, followed by as many free ports as
// it claims.
func TestPlaceOfNumber(t *testing.T) {
	for seed := range seed.Range(5000) {
		dice := rand.New(rand.NewPCG(seed, 1))
		low := dice.Uint64N(100)
		r := portRange{low, low + dice.Uint64N(50)}
		var used []uint64
		for range dice.IntN(60) {
			used = append(used, low-min(low, 5)+dice.Uint64N(r.high-low+10))
		}
		slices.Sort(used)
		inUse := make(map[uint64]bool)
		for _, port := range used {
			if r.low <= port && port <= r.high {
				inUse[port] = true
			}
		}
		number := low - min(low, 2) + dice.Uint64N(55)
		got := r.place(number, slices.Clone(used))
		free, port := uint64(0), r.next(got.from)
		for free <= r.high-r.low && !inUse[port] {
			free, port = free+1, r.next(port+1)
		}
		if got.free != free || free == 0 && len(inUse) <= int(r.high-r.low) {
			t.Fatalf("seed %d: from %d on in %v, %d ports are free, and place says %d; in use are %v", seed, got.from, r, free, got.free, used)
		}
		if got.from != number && got.free < got.few {
			t.Fatalf("seed %d: it moved to %d, and looks again at once", seed, got.from)
		}
	}
	written := portRange{0, 1 << 40}.place(100, nil).at(5, 1)
	if ports := written.allocatedSince(0, 1000); len(ports) > 1000 {
		t.Errorf("after the number was written anew, %d ports count as given out", len(ports))
	}
	endless := portRange{10, math.MaxUint64}
	for number, want := range map[uint64]uint64{5: 21, 20: 21, 21: 21, 30: 30} {
		if got := endless.place(number, []uint64{3, 12, 20}); got.from != want {
			t.Errorf("%d moves to %d, want %d", number, got.from, want)
		}
	}
}
