package rumor

import (
	"fmt"
	"github.com/mapgossip/mapgossip/internal/wire"
	"testing"
)

// ring returns, for each of n members, the indexes of the members that it sends rumors to. Member i does not know the member
// lacks(i), or knows all members if that is -1.
func ring(n int, lacks func(i int) int) [][]int {
	number := make(map[string]int, n)
	all := make([]Member, n)
	for i := range all {
		m := wire.Meta{Node: fmt.Sprintf("n%04d", i), BootID: "b"}
		all[i] = Member{Name: m.Name()}
		number[m.Name()] = i
	}
	told := make([][]int, n)
	var peers []Member
	for i := range all {
		peers = peers[:0]
		for j, p := range all {
			if j != i && j != lacks(i) {
				peers = append(peers, p)
			}
		}
		chosen, _, _ := audience(peers, all[i].Name)
		for _, h := range chosen {
			told[i] = append(told[i], number[h.members[0].Name])
		}
	}
	return told
}

// reach returns how many members a rumor reaches when it starts at member from, and in how many hops.
func reach(told [][]int, from int) (members, hops int) {
	at := map[int]int{from: 0}
	for queue := []int{from}; len(queue) > 0; queue = queue[1:] {
		for _, to := range told[queue[0]] {
			if _, ok := at[to]; !ok {
				at[to] = at[queue[0]] + 1
				hops = max(hops, at[to])
				queue = append(queue, to)
			}
		}
	}
	return len(at), hops
}

func TestAudienceReachesAll(t *testing.T) {
	t.Parallel()
	for _, n := range []int{1, 2, 32} {
		for i, told := range ring(n, func(int) int { return -1 }) {
			if len(told) != n-1 {
				t.Errorf("%d members: member %d tells %d", n, i, len(told))
			}
		}
	}
	most := 0
	for n := 33; n <= 400; n++ {
		told := ring(n, func(int) int { return -1 })
		heard := make([]int, n)
		for _, to := range told {
			for _, j := range to {
				heard[j]++
			}
		}
		for i, times := range heard {
			if times != len(Successors(n)) {
				t.Fatalf("%d members: %d tell member %d, want %d", n, times, i, len(Successors(n)))
			}
		}
		reached, hops := reach(told, n/3) // The ring is symmetric, so one origin suffices.
		most = max(most, hops)
		if reached != n || hops > 16 {
			t.Errorf("%d members: %d reached in %d hops", n, reached, hops)
		}
	}
	_, hops := reach(ring(100, func(int) int { return -1 }), 0)
	t.Logf("100 members: successors %v, %d hops; up to 400: at most %d", Successors(100), hops, most)
}

// A rumor still reaches nearly all members if half of them do not know one member.
func TestAudienceOfDifferentViews(t *testing.T) {
	t.Parallel()
	for n := 33; n <= 400; n += 7 {
		told := ring(n, func(i int) int {
			if i%2 == 0 {
				return -1
			}
			return n / 2 // Half of the members do not know this member.
		})
		for from := 0; from < n; from += 5 {
			if reached, _ := reach(told, from); reached < n-2 {
				t.Fatalf("%d members: %d reached from %d", n, reached, from)
			}
		}
	}
}

func TestRingSurvivesAdjacentThird(t *testing.T) {
	for n := 33; n <= 400; n++ {
		told, living := make([][]int, n), n-(n+2)/3
		for i := range living {
			for _, d := range Successors(n) {
				if to := (i + d) % n; to < living {
					told[i] = append(told[i], to)
				}
			}
		}
		if reached, _ := reach(told, living-1); reached != living { // All near successors of this member are dead.
			t.Fatalf("%d members: %d of %d living ones reached", n, reached, living)
		}
	}
}
