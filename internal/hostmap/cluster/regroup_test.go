package cluster

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

// withHashesAndRoomyLRUs runs a story on both types of inner maps, which do not evict in it.
func withHashesAndRoomyLRUs(t *testing.T, story func(t *testing.T, inner mapwatch.Shape, a, b *nodetest.Balancer)) {
	for _, inner := range []mapwatch.Shape{
		{Target: "/nowhere/new", Type: mapwatch.TypeHash, ValueBytes: 8},
		{Target: "/nowhere/new", Type: mapwatch.TypeLRUHash, ValueBytes: 8, MaxEntries: 1000, EvictsFrom: 900},
	} {
		t.Run(string(inner.Type), func(t *testing.T) {
			withInnerMaps(t, inner, func(t *testing.T, a, b *nodetest.Balancer) { story(t, inner, a, b) })
		})
	}
}

// wantInUse is wantCopies without the wait, for the inner maps of these CPUs.
func wantInUse(t *testing.T, h *nodetest.Balancer, cpus []int, key, value int) {
	t.Helper()
	for _, cpu := range cpus {
		if got := h.Find(cpu, key); got != value {
			t.Errorf("CPU %d has %d for key %d, want %d", cpu, got, key, value)
		}
	}
}

// useInner puts only the inner maps of these CPUs into the outer map.
func useInner(h *nodetest.Balancer, cpus []int) {
	maps := slices.Clone(h.Own[:0])
	for _, cpu := range cpus {
		maps = append(maps, h.Own[cpu])
	}
	h.Kernel.SetInner(nodetest.OwnPin, maps...)
}

// TestStayingInnerMapKeepsChanges changes and deletes elements in the inner map of CPU 1, all the
// while the agent follows a change of the outer map.
func TestStayingInnerMapKeepsChanges(t *testing.T) {
	need.Long(t)
	for name, c := range map[string]struct{ before, after []int }{
		"third map":   {[]int{1, 2}, []int{0, 1, 2}},
		"second map":  {[]int{1}, []int{0, 1}},
		"removed map": {[]int{0, 1, 2}, []int{1, 2}},
		"last map":    {[]int{0, 1}, []int{1}},
		"swapped map": {[]int{1, 2}, []int{0, 1}},
	} {
		t.Run(name, func(t *testing.T) {
			withHashesAndRoomyLRUs(t, func(t *testing.T, _ mapwatch.Shape, a, b *nodetest.Balancer) {
				const changed, deleted, untouched, steps = 100, 200, 300, 60
				useInner(a, c.before)
				nodetest.Pass(time.Minute)
				for i := range steps {
					b.Set(t, 1, changed+i, 5)
					a.Set(t, 1, deleted+i, 5)
				}
				b.Set(t, 1, untouched, 5)
				nodetest.Pass(2 * time.Minute)

				useInner(a, c.after)
				for i := range steps {
					if err := a.Own[1].Poke(nodetest.Number(changed+i), nodetest.Half(6)); err != nil {
						t.Fatal(err)
					}
					removeCopy(t, a, 1, deleted+i)
					nodetest.Pass(70 * time.Millisecond << (i / 30 * 3))
				}
				wantCopies(t, untouched, 5, b)
				wantInUse(t, a, c.after, untouched, 5)
				for i := range steps {
					wantInUse(t, a, c.after, changed+i, 6)
					wantInUse(t, a, c.after, deleted+i, 0)
					wantInUse(t, b, c.after, changed+i, 6)
					wantInUse(t, b, c.after, deleted+i, 0)
				}
			})
		})
	}
}

func TestEntriesWinOverNewInnerMap(t *testing.T) {
	need.Long(t)
	withHashesAndRoomyLRUs(t, func(t *testing.T, inner mapwatch.Shape, a, b *nodetest.Balancer) {
		a.Set(t, 0, 2, 5)
		a.Set(t, 0, 3, 5)
		wantCopies(t, 2, 5, a, b)
		removeCopy(t, a, 0, 2)
		nodetest.Pass(10 * time.Second)

		a.Own[0] = a.Kernel.AddMap(inner)
		for _, key := range []int{1, 2, 4} {
			a.Set(t, 0, key, 9)
		}
		a.Kernel.SetInner(nodetest.OwnPin, a.Own[:]...)
		for key, value := range []int{0, 5, 0, 5, 9} {
			wantCopies(t, key, value, a, b)
		}

		// The saved state belongs to the new set of maps, so a delete while the agent is down counts.
		a.Down(true)
		for cpu := range a.Own {
			removeCopy(t, a, cpu, 3)
		}
		a.Up()
		wantCopies(t, 3, 0, a, b)
	})
}

func TestRefusalOfNewInnerMapIsNoDelete(t *testing.T) {
	withHashesAndRoomyLRUs(t, func(t *testing.T, inner mapwatch.Shape, a, b *nodetest.Balancer) {
		a.Own[0] = a.Kernel.AddMap(inner)
		a.Own[0].FailApply(1_000_000, errors.New("refused"))
		a.Kernel.SetInner(nodetest.OwnPin, a.Own[:]...)
		wantCopies(t, 1, 5, b)
		a.Own[0].FailApply(0, nil)
		wantCopies(t, 1, 5, a, b)
	})
}

// TestEmptiedInnerMapIsNoDelete empties an inner map that has left the outer map. Hooks would report
// those deletes before the agent knows that the map has left.
func TestEmptiedInnerMapIsNoDelete(t *testing.T) {
	need.Long(t)
	withHashesAndRoomyLRUs(t, func(t *testing.T, _ mapwatch.Shape, a, b *nodetest.Balancer) {
		a.Down(false)
		a.Config.Capture = mapwatch.ModeScan
		a.Up()
		wantCopies(t, 1, 5, a, b)
		useInner(a, []int{1, 2})
		removeCopy(t, a, 0, 1)
		wantCopies(t, 1, 5, b)
	})
}

// TestEvictedCopyIsNoDeleteAfterRemoval removes the only inner map that still has a key.
func TestEvictedCopyIsNoDeleteAfterRemoval(t *testing.T) {
	need.Long(t)
	withRoomyLRUs(t, func(t *testing.T, a, b *nodetest.Balancer) {
		useInner(a, []int{0, 1})
		nodetest.Pass(time.Minute)
		for key := 2; key < 20; key++ {
			a.Set(t, 1, key, 5)
		}
		if err := a.Own[1].Evict(nodetest.Number(1), 1); err != nil {
			t.Fatal(err)
		}
		wantCopies(t, 1, 5, b)
		for key := 2; key < 20; key++ {
			removeCopy(t, a, 0, key)
			removeCopy(t, a, 1, key)
		}
		nodetest.Pass(10 * time.Minute)
		useInner(a, []int{1})
		wantCopies(t, 1, 5, b)
	})
}

// TestStayingInnerMapKeepsChangesWithInto swaps one watched map, while the fallback maps stay.
func TestStayingInnerMapKeepsChangesWithInto(t *testing.T) {
	need.Long(t)
	nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
		const changed, steps = 100, 60
		r := nodetest.New(t, 0, nodetest.LAN)
		a, b := r.AddBalancer(0, true), r.AddBalancer(1, true)
		for _, h := range []*nodetest.Balancer{a, b} {
			mode(&h.Config)
			h.Up()
		}
		nodetest.Pass(10 * time.Second)
		for i := range steps {
			a.Set(t, 1, changed+i, 5)
		}
		a.Set(t, 0, 1, 5)
		a.Set(t, 0, 2, 5)
		b.Set(t, 0, 3, 5)
		wantCopies(t, 3, 5, a, b)

		a.Own[0] = a.Kernel.AddMap(mapwatch.Shape{Target: "/nowhere/new", Type: mapwatch.TypeLRUHash, ValueBytes: 8, MaxEntries: 1000})
		for key := 2; key <= 4; key++ {
			a.Set(t, 0, key, 9)
		}
		a.Kernel.SetInner(nodetest.OwnPin, a.Own[:]...)
		for i := range steps {
			if err := a.Own[1].Poke(nodetest.Number(changed+i), nodetest.Half(6)); err != nil {
				t.Fatal(err)
			}
			nodetest.Pass(70 * time.Millisecond << (i / 30 * 3))
		}
		for key, value := range []int{0, 5, 5, 5, 9} {
			wantCopies(t, key, value, a, b)
		}
		for i := range steps {
			wantInUse(t, a, []int{0, 1, 2}, changed+i, 6)
			wantInUse(t, b, []int{0, 1, 2}, changed+i, 6)
		}
		if _, filled := a.Own[0].Get(nodetest.Number(1)); filled {
			t.Error("the new watched map got an entry that programs find in the fallback map")
		}
	})
}
