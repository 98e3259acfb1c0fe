package cluster

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

// withInnerHashes runs a story on two hosts whose outer maps have a hash map for each CPU. The first
// host's first CPU has inserted key 1.
func withInnerHashes(t *testing.T, story func(t *testing.T, a, b *nodetest.Balancer)) {
	withInnerMaps(t, mapwatch.Shape{Type: mapwatch.TypeHash}, story)
}

// withInnerMaps is withInnerHashes for inner maps of the given type and size.
func withInnerMaps(t *testing.T, inner mapwatch.Shape, story func(t *testing.T, a, b *nodetest.Balancer)) {
	nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
		r := nodetest.New(t, 0, nodetest.LAN)
		var hosts [2]*nodetest.Balancer
		for i := range hosts {
			h := r.AddBalancer(i, false)
			for cpu := range h.Own {
				shape := inner
				shape.Target, shape.ValueBytes = fmt.Sprint("/nowhere/inner", cpu), 8
				h.Own[cpu] = h.Kernel.AddMap(shape)
			}
			h.Kernel.SetInner(nodetest.OwnPin, h.Own[:]...)
			mode(&h.Config)
			h.Up()
			hosts[i] = h
		}
		nodetest.Pass(10 * time.Second)
		hosts[0].Set(t, 0, 1, 5)
		wantCopies(t, 1, 5, hosts[:]...)
		story(t, hosts[0], hosts[1])
	})
}

// wantCopies waits, and then demands a value in all inner maps. The value 0 stands for no element.
func wantCopies(t *testing.T, key, value int, hosts ...*nodetest.Balancer) {
	t.Helper()
	nodetest.Pass(2 * time.Minute)
	for i, h := range hosts {
		for cpu := range h.Own {
			if got := h.Find(cpu, key); got != value {
				t.Fatalf("CPU %d of host %d has %d for key %d, want %d", cpu, i, got, key, value)
			}
		}
	}
}

func removeCopy(t *testing.T, h *nodetest.Balancer, cpu, key int) {
	if err := h.Own[cpu].Remove(nodetest.Number(key), uint32(cpu)); err != nil {
		t.Fatal(err)
	}
}

func TestDeleteOfOneCopy(t *testing.T) {
	withInnerHashes(t, func(t *testing.T, a, b *nodetest.Balancer) {
		removeCopy(t, a, 0, 1)
		wantCopies(t, 1, 0, a, b)

		a.Set(t, 0, 2, 5)
		a.Set(t, 0, 3, 5)
		wantCopies(t, 2, 5, a, b)
		b.Down(false)
		removeCopy(t, b, 2, 2)
		b.Up()
		wantCopies(t, 2, 0, a, b)
		wantCopies(t, 3, 5, a, b)
	})
}

func TestChangedCopyWinsOverDeletedOne(t *testing.T) {
	withInnerHashes(t, func(t *testing.T, a, b *nodetest.Balancer) {
		removeCopy(t, a, 0, 1)
		a.Set(t, 1, 1, 6)
		wantCopies(t, 1, 6, a, b)
	})
}

// A copy that the agent has never written is no delete.
func TestUnwrittenCopyIsNoDelete(t *testing.T) {
	need.Long(t)
	withInnerHashes(t, func(t *testing.T, a, b *nodetest.Balancer) {
		a.Own[2].FailApply(1_000_000, errors.New("refused"))
		a.Set(t, 0, 2, 5)
		b.Set(t, 0, 3, 5)
		wantCopies(t, 2, 5, b)
		a.Down(true)
		a.Set(t, 1, 4, 5)
		a.Own[2].FailApply(0, nil)
		a.Up()
		for key := 1; key <= 4; key++ {
			wantCopies(t, key, 5, a, b)
		}

		a.Own[1] = a.Kernel.AddMap(mapwatch.Shape{Target: "/nowhere/new", Type: mapwatch.TypeHash, ValueBytes: 8})
		a.Kernel.SetInner(nodetest.OwnPin, a.Own[:]...)
		wantCopies(t, 1, 5, a, b)
	})
}

// A sender would write no further copy, and a missing copy counts as a delete.
func TestReloadRefusesSenderAsStartDoes(t *testing.T) {
	withInnerHashes(t, func(t *testing.T, a, b *nodetest.Balancer) {
		c := a.Member.Config()
		c.Maps = []node.MapConfig{{Target: nodetest.OwnPin + "/*", MapOptions: node.MapOptions{Inner: "same", Direction: node.DirectionSend}}}
		if err := a.Reload(t.Context(), c); !errors.Is(err, node.ErrConfig) {
			t.Errorf("the reload returns %v", err)
		}
		a.Set(t, 0, 2, 5)
		wantCopies(t, 2, 5, a, b)
	})
}

// withRoomyLRUs is withInnerHashes for LRU maps that evict only from 10 elements on.
func withRoomyLRUs(t *testing.T, story func(t *testing.T, a, b *nodetest.Balancer)) {
	withInnerMaps(t, mapwatch.Shape{Type: mapwatch.TypeLRUHash, MaxEntries: 100, EvictsFrom: 10}, story)
}

// TestDeleteOfOneCopyInRoomyLRU deletes a copy in a map that is too empty to evict.
func TestDeleteOfOneCopyInRoomyLRU(t *testing.T) {
	withRoomyLRUs(t, func(t *testing.T, a, b *nodetest.Balancer) {
		removeCopy(t, a, 0, 1)
		wantCopies(t, 1, 0, a, b)

		a.Set(t, 0, 2, 5)
		wantCopies(t, 2, 5, a, b)
		b.Down(false)
		b.Up()
		wantCopies(t, 2, 5, a, b)
		removeCopy(t, b, 2, 2)
		wantCopies(t, 2, 0, a, b)
	})
}

// TestEvictedCopyIsNoDelete checks that an evicted copy does not count as deleted, not even once the
// map is too empty to evict, or after a restart.
func TestEvictedCopyIsNoDelete(t *testing.T) {
	withRoomyLRUs(t, func(t *testing.T, a, b *nodetest.Balancer) {
		for key := 2; key < 20; key++ {
			a.Set(t, 1, key, 5)
		}
		if err := a.Own[1].Evict(nodetest.Number(1), 1); err != nil {
			t.Fatal(err)
		}
		wantCopies(t, 1, 5, b)
		for key := 2; key < 20; key++ {
			for cpu := range a.Own {
				removeCopy(t, a, cpu, key)
			}
		}
		wantCopies(t, 1, 5, b)
		a.Down(false)
		a.Up()
		wantCopies(t, 1, 5, b)
	})
}

// TestRecordedUpdateWinsOverEarlierChange changes one copy in place, and then updates another one.
func TestRecordedUpdateWinsOverEarlierChange(t *testing.T) {
	withInnerHashes(t, func(t *testing.T, a, b *nodetest.Balancer) {
		if err := a.Own[0].Poke(nodetest.Number(1), nodetest.Half(6)); err != nil {
			t.Fatal(err)
		}
		a.Set(t, 1, 1, 7)
		want := 7
		if a.Config.Capture == mapwatch.ModeScan { // Scans cannot order the two, and choose the first map.
			want = 6
		}
		wantCopies(t, 1, want, a, b)
	})
}

// TestDeleteOfOneLRUCopy needs hooks, because its maps may evict at any time.
func TestDeleteOfOneLRUCopy(t *testing.T) {
	need.Long(t)
	for name, test := range map[string]struct {
		options node.MapOptions
		want    int
	}{
		"no option":          {node.MapOptions{}, 0},
		"deletes: none":      {node.MapOptions{Deletes: node.DeletesNone}, 5},
		"deletes: newest":    {node.MapOptions{Deletes: node.DeletesNewest}, 5},
		"direction: receive": {node.MapOptions{Direction: node.DirectionReceive}, 5},
	} {
		for _, mode := range []mapwatch.Mode{mapwatch.ModeFexit, mapwatch.ModeFentry} {
			t.Run(fmt.Sprintf("%s/%s", name, mode), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { deleteLRUCopy(t, mode, test.options, test.want) })
			})
		}
	}
}

// deleteLRUCopy deletes a copy of key 1 on a host with the options, and evicts a copy of key 2 there.
func deleteLRUCopy(t *testing.T, mode mapwatch.Mode, options node.MapOptions, want int) {
	r := nodetest.New(t, 0, nodetest.LAN)
	a, b := r.AddBalancer(0, false), r.AddBalancer(1, false)
	options.Inner = "same"
	b.Config.Maps[0].MapOptions = options
	for _, h := range []*nodetest.Balancer{a, b} {
		h.Config.Capture = mode
		h.Up()
	}
	nodetest.Pass(10 * time.Second)
	a.Set(t, 0, 1, 5)
	a.Set(t, 0, 2, 5)
	wantCopies(t, 1, 5, a, b)

	removeCopy(t, b, 1, 1)
	if err := b.Own[1].Evict(nodetest.Number(2), 1); err != nil {
		t.Fatal(err)
	}
	wantCopies(t, 1, want, a, b)
	wantCopies(t, 2, 5, a)
}

// TestChangeJustAfterInsert changes a new element in place before the agent has copied it, as the
// second packet of a connection does. The key is new, was deleted, or is only in the fallback map.
func TestChangeJustAfterInsert(t *testing.T) {
	for _, into := range []bool{false, true} {
		t.Run(fmt.Sprint("into=", into), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { changeJustAfterInsert(t, into) })
		})
	}
}

func changeJustAfterInsert(t *testing.T, into bool) {
	r := nodetest.New(t, 0, nodetest.LAN)
	a, b := r.AddBalancer(0, into), r.AddBalancer(1, into)
	for _, h := range []*nodetest.Balancer{a, b} {
		h.Config.Capture = mapwatch.ModeFexit
		h.Up()
	}
	nodetest.Pass(10 * time.Second)
	open := func(h *nodetest.Balancer, value int) {
		t.Helper()
		h.Own[1].Stall(1, time.Millisecond) // The agent learns of the insert only after the change.
		h.Set(t, 1, 1, value-1)
		if err := h.Own[1].Poke(nodetest.Number(1), nodetest.Half(value)); err != nil {
			t.Fatal(err)
		}
		wantCopies(t, 1, value, a, b)
	}

	open(a, 6)
	removeCopy(t, a, 1, 1)
	wantCopies(t, 1, 0, a, b)
	open(a, 8)
	if !into {
		return
	}
	open(b, 10)

	// Another host's entry counts as evicted, but the copy that it has overwritten must not win.
	b.Set(t, 1, 1, 11)
	nodetest.Pass(100 * time.Millisecond)
	a.Set(t, 0, 1, 12)
	wantCopies(t, 1, 12, a, b)
}
