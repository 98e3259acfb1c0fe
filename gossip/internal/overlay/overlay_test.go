package overlay

import (
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/mapgossip/mapgossip/internal/wire"
	"github.com/mapgossip/mapgossip/test/seed"
)

func TestNeighboursAreSymmetricStableAndClose(t *testing.T) {
	var all []Position
	for i := range 301 {
		all = append(all, PositionOf(fmt.Sprint("n", i)))
	}
	graph := func(members []Position) map[Position][]Position {
		g := make(map[Position][]Position)
		for i, p := range members {
			g[p] = Neighbours(p, slices.Concat(members[:i], members[i+1:]), func(p Position) Position { return p })
		}
		return g
	}
	before, after, changed := graph(all[:300]), graph(all), 0
	hops := map[Position]int{all[0]: 0}
	for queue := []Position{all[0]}; len(queue) > 0; queue = queue[1:] {
		p := queue[0]
		if !slices.Equal(before[p], after[p]) {
			changed++
		}
		for _, n := range before[p] {
			if !slices.Contains(before[n], p) {
				t.Fatalf("%v is not the neighbour of its neighbour", p)
			}
			if _, seen := hops[n]; !seen {
				hops[n], queue = hops[p]+1, append(queue, n)
			}
		}
	}
	if most := slices.Max(slices.Collect(maps.Values(hops))); len(hops) != 300 || most > 6 || changed > 2*Rings {
		t.Errorf("%d members are within %d hops, and a join changes %d", len(hops), most, changed)
	}
}

func TestChainsMatchRelaxation(t *testing.T) {
	dice := rand.New(rand.NewPCG(seed.Base(), 0))
	for range 200 {
		edges := make([]Edge, 20)
		for i := range edges {
			edges[i] = Edge{dice.Uint64N(15), dice.Uint64N(15), 1 + dice.Int64N(30), false}
		}
		want := map[uint64]int64{0: math.MaxInt64}
		for range edges {
			for _, e := range edges {
				if at := min(e.At, max(want[e.A], want[e.B])); at > 0 {
					want[e.A], want[e.B] = max(want[e.A], at), max(want[e.B], at)
				}
			}
		}
		if got := Chains(0, edges); !maps.Equal(got, want) {
			t.Fatalf("edges %v: got %v, want %v", edges, got, want)
		}
	}
}

func TestPullBringsOnlyWhatIsNew(t *testing.T) {
	var ours, theirs Table
	for member := range uint64(3) {
		theirs.Put(wire.SummaryID{Member: member, Version: 2}, 9000, make([]byte, answerBytes))
	}
	ours.Put(wire.SummaryID{Member: 0, Version: 2}, 1, nil)
	ours.Put(wire.SummaryID{Member: 1, Version: 1}, 1, nil)
	var c Cursor
	for _, want := range []int{1, 1, 0} {
		_ = ours.Pull(&c, 100, func(wire.SummariesAsk) (wire.Summaries, error) { return wire.Summaries{}, wire.ErrNoAnswer })
		_ = ours.Pull(&c, 100, func(ask wire.SummariesAsk) (wire.Summaries, error) {
			answer := theirs.Answer(ask, 9030)
			if len(answer.List) != want {
				t.Errorf("%d summaries, want %d", len(answer.List), want)
			}
			return answer, nil
		})
	}
	ours.Put(wire.SummaryID{Member: 1, Version: 1}, 99, nil)
	ours.Expire(50)
	for member, want := range []int64{0, 70, 70} {
		if got := ours.Get(uint64(member)).Made; got != want {
			t.Errorf("the summary of member %d was made at %d, want %d", member, got, want)
		}
	}
}

func TestSevered(t *testing.T) {
	ring := []Edge{{A: 1, B: 2}, {A: 2, B: 3}, {A: 3, B: 4}, {A: 4, B: 1}, {A: 8, B: 9}}
	for name, test := range map[string]struct {
		overdue []Edge
		want    map[uint64]bool
	}{
		"one overdue edge is bypassed":                {[]Edge{{A: 2, B: 3, Overdue: true}}, nil},
		"its neighbours overrule a member that hangs": {[]Edge{{A: 2, B: 3, Overdue: true}, {A: 4, B: 3, Overdue: true}}, map[uint64]bool{3: true}},
		"this member differs":                         {[]Edge{{A: 1, B: 2, Overdue: true}, {A: 1, B: 4, Overdue: true}}, map[uint64]bool{2: true, 3: true, 4: true}},
		"members without any chain are not severed":   {[]Edge{{A: 8, B: 9, Overdue: true}}, nil},
	} {
		if got := Severed(1, slices.Concat(ring, test.overdue)); !maps.Equal(got, test.want) {
			t.Errorf("%s: %v, want %v", name, got, test.want)
		}
	}
}
