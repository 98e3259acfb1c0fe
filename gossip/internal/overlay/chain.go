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
	// Overdue says that A has since failed to repeat the comparison in time.
	Overdue bool
}

// Chains derives indirect evidence of being in sync. If self was equal to B, and B to C, these two
// edges are evidence about C, and that evidence is as old as the older edge. Chains returns the
// time of the newest such evidence for each member that self can reach through edges. It sorts
// edges in place.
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

// Severed returns the members that self can reach only through overdue edges. An edge counts as overdue
// if either of its members reports it so, because a hung member never updates its own edges.
func Severed(self uint64, edges []Edge) map[uint64]bool {
	overdue := make(map[[2]uint64]bool)
	for _, e := range edges {
		if e.Overdue {
			overdue[[2]uint64{e.A, e.B}] = true
			overdue[[2]uint64{e.B, e.A}] = true
		}
	}
	if len(overdue) == 0 {
		return nil
	}
	intact := Chains(self, slices.DeleteFunc(slices.Clone(edges), func(e Edge) bool { return overdue[[2]uint64{e.A, e.B}] }))
	severed := make(map[uint64]bool)
	for id := range Chains(self, edges) {
		if _, reached := intact[id]; !reached {
			severed[id] = true
		}
	}
	return severed
}
