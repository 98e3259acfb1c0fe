package gossip

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

// The number of store reads during a join grows linearly with the number of maps, not
// quadratically. Each read waits for an iteration of the event loop.
func TestJoinWithManyMaps(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		reads := func(n int, addr, other string) (each float64) {
			var maps []Map
			for i := range n {
				maps = append(maps, Map{Name: fmt.Sprint("map", i), KeyBytes: flows.KeyBytes, ValueBytes: flows.ValueBytes})
			}
			a := w.start(addr, addr, func(c *Config) { c.Maps = maps })
			for _, m := range maps {
				a.fill(m.Name, 1, 1)
			}
			b := w.start(other, other, func(c *Config) { c.Maps, c.Seeds = maps, []string{addr} })
			within(t, time.Minute, "ready", ready(a, b))
			for _, m := range maps {
				if b.len(m.Name) != 1 {
					t.Errorf("ready without %s", m.Name)
				}
			}
			return float64(a.replica.reads.Load()+b.replica.reads.Load()) / float64(n)
		}
		few, many := reads(10, addrA, addrB), reads(100, addrC, addrD)
		t.Logf("reads of a map: %.0f with 10 maps, %.0f with 100", few, many)
		if many > 2*few {
			t.Errorf("each map was read %.0f times with 100 maps, and %.0f times with 10", many, few)
		}
	})
}

// The cost of Filled does not grow with the number of maps, because a Node calls it for each map
// every second.
func TestFilledCostsOneMap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // This test is not parallel, because it counts the allocations of the whole process.
		w := newWorld(t, lan)
		defer w.end()
		allocations := func(n int, addr, other string) float64 {
			a, b := w.start(addr, addr, nil), w.start(other, other, seeds(addr))
			within(t, time.Minute, "ready", ready(a, b))
			w.net.Kill(b.addr) // Without b, the new maps never finish their initial sync.
			for i := range n {
				m := Map{Name: fmt.Sprint("map", i), KeyBytes: flows.KeyBytes, ValueBytes: flows.ValueBytes}
				a.replica.create(m)
				if err := a.Add(m); err != nil {
					t.Fatal(err)
				}
			}
			return testing.AllocsPerRun(100, func() {
				if filled, _ := a.Filled("map0"); filled {
					t.Fatal("filled without the other member")
				}
			})
		}
		if few, many := allocations(10, addrA, addrB), allocations(100, addrC, addrD); many > 2*few {
			t.Errorf("%.0f allocations with 100 maps, and %.0f with 10", many, few)
		}
	})
}

// A session for a map that was dropped is no evidence for a new map of the same name.
func TestProofOfDroppedMap(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		a, b := w.start("a", addrA, unsynced()), w.start("b", addrB, unsynced(addrA))
		within(t, 3*time.Second, "ready", ready(a, b))
		p, old, began := a.roster.peers()[0], a.maps.find("flows"), a.cfg.Boot()
		if err := a.Drop(t.Context(), "flows"); err != nil {
			t.Fatal(err)
		}
		b.fill("flows", 100, 1)
		if err := a.Add(flows); err != nil {
			t.Fatal(err)
		}
		a.proofs.provedAll(p, map[*localMap]int64{old: began})
		a.Cluster.mu.Lock()
		defer a.Cluster.mu.Unlock()
		if at := a.members.of(p).evidence.equal["flows"].at; at != 0 && at <= began {
			t.Error("the new map counts as equal")
		}
	})
}
