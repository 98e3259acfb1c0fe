package overlay

import (
	"cmp"
	"math"
	"slices"
)

// Edge says that two members had equal entries of a map at some moment after At.
type Edge struct {
	A, B uint64
	At   int64
}

// Chains finds the newest chain of edges from self to each reachable member, and returns the times of these chains by
// member. A chain is as old as its oldest edge. Chains sorts edges in place.
func Chains(self uint64, edges []Edge) map[uint64]int64 {
	slices.SortFunc(edges, func(a, b Edge) int { return cmp.Compare(b.At, a.At) })
	reached := map[uint64]int64{self: math.MaxInt64}
	newer := make(map[uint64][]uint64) // newer holds the visited edges whose members had no chain yet.
	var reach func(id uint64, at int64)
	reach = func(id uint64, at int64) {
		if _, done := reached[id]; !done {
			reached[id] = at
			for _, next := range newer[id] {
				reach(next, at)
			}
		}
	}
	for _, e := range edges {
		if _, has := reached[e.A]; has {
			reach(e.B, e.At)
		} else if _, has := reached[e.B]; has {
			reach(e.A, e.At)
		} else {
			newer[e.A], newer[e.B] = append(newer[e.A], e.B), append(newer[e.B], e.A)
		}
	}
	return reached
}
