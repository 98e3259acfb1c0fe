package node_test

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// TestNoCaptureForAWhile checks that maps stay bound while no Watch can be opened, and that their changes are found afterwards.
func TestNoCaptureForAWhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a := r.Add()
		b, k := addMoody(r, true)
		for i := range 100 {
			a.Write(t, i, i)
		}
		r.Converge(t, 10*time.Second)
		k.refuse.Store(true)
		b.Kernel.AddMap(mapwatch.Shape{Target: latePin})
		nodetest.Pass(5 * time.Second)
		b.Write(t, 7, 77)
		if err := b.Map.Remove(nodetest.Number(8), 0); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(time.Minute)
		k.refuse.Store(false)
		nodetest.Pass(2 * time.Minute)
		r.Converge(t, 10*time.Second)
		if got, _ := a.Map.Get(nodetest.Number(7)); string(got) != string(nodetest.Number(77)) {
			t.Errorf("a write during that time is lost: %x", got)
		}
		if _, ok := a.Map.Get(nodetest.Number(8)); ok {
			t.Error("a delete during that time is undone")
		}
	})
}

// TestSlowRefusalAtStart checks that a missing privilege ends the Node, however long the kernel takes to refuse. After another
// slow failure, the Node tries again.
func TestSlowRefusalAtStart(t *testing.T) {
	for refusal, ends := range map[error]bool{mapwatch.ErrPermission: true, mapwatch.ErrUnsupported: false} {
		synctest.Test(t, func(t *testing.T) {
			r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
			a := r.Add()
			c, kernel, m := r.Prepare(1, mapwatch.Shape{})
			k := &moody{Kernel: kernel, refusal: refusal}
			k.refuse.Store(true)
			k.refusing.Store(int64(4 * node.FirstWatchWait))
			c.Kernel = k
			b := r.Start(c, kernel, m)
			nodetest.Pass(3*node.FirstWatchWait - time.Millisecond)
			b.Write(t, 1, 1)
			k.refuse.Store(false)
			nodetest.Pass(time.Minute)
			wantValueAt(t, a, 1, 1)
			select {
			case err := <-b.Ended:
				r.Members = nodetest.Without(r.Members, b)
				if !ends || !errors.Is(err, refusal) {
					t.Errorf("after %q, Run returned %v", refusal, err)
				}
			default:
				if healthy, why := b.Healthy(t.Context()); ends || !healthy {
					t.Errorf("after %q, the Node runs; healthy: %t %v", refusal, healthy, why)
				}
			}
		})
	}
}

// TestLeaveDuringScan checks that a leaving member first sends the changes that a running scan has yet to find.
func TestLeaveDuringScan(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 4, simnet.Link{Delay: time.Millisecond})
		a := r.Add()
		b, k := addMoody(r, false)
		b.Write(t, 0, 0)
		r.Converge(t, 10*time.Second)
		k.reading.Store(int64(time.Second))
		b.Map.Lose(50, fake.Dropped)
		for i := range 50 {
			b.Write(t, i, i+1)
		}
		nodetest.Pass(1500 * time.Millisecond) // the scan is under way
		b.Stop()
		if err := <-b.Ended; err != nil {
			t.Fatal(err)
		}
		r.Members = nodetest.Without(r.Members, b)
		nodetest.Pass(time.Second)
		if a.Map.Len() != 50 {
			t.Errorf("%d of 50 keys were handed over", a.Map.Len())
		}
	})
}

// TestLeaveDuringRewatch checks that a leaving member also sends the changes that were made while no Watch was open.
func TestLeaveDuringRewatch(t *testing.T) {
	for _, refused := range []bool{false, true} {
		t.Run(fmt.Sprintf("refused %t", refused), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 5, simnet.Link{Delay: time.Millisecond})
				a := r.Add()
				b, k := addMoody(r, true)
				b.Write(t, 0, 0)
				r.Converge(t, 10*time.Second)
				k.refuse.Store(refused)
				k.making.Store(int64(3 * time.Second))
				b.Kernel.AddMap(mapwatch.Shape{Target: latePin})
				nodetest.Pass(2 * time.Second) // capture ended
				for i := range 50 {
					b.Write(t, i, i+1)
				}
				if ok, _ := b.Healthy(t.Context()); ok && refused {
					t.Error("healthy without capture")
				}
				b.Stop()
				if err := <-b.Ended; err != nil {
					t.Fatal(err)
				}
				r.Members = nodetest.Without(r.Members, b)
				nodetest.Pass(time.Second)
				if a.Map.Len() != 50 {
					t.Errorf("%d of 50 keys were handed over", a.Map.Len())
				}
			})
		})
	}
}

// TestOldMapIsEmptied checks that changes in a replaced map do not count as changes of its successor, however long a new Watch
// takes.
func TestOldMapIsEmptied(t *testing.T) {
	for _, slow := range []string{"to end", "to begin"} {
		t.Run("slow "+slow, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 7, simnet.Link{Delay: time.Millisecond})
				a := r.Add()
				b, k := addMoody(r, true)
				const keys = 2000
				for i := range keys {
					a.Write(t, i, i)
				}
				r.Converge(t, 10*time.Second)
				old := b.Map
				if slow == "to end" { // each map needs a new Watch, which is slow
					k.noReplace.Store(true)
					k.ending.Store(int64(3 * time.Second))
				} else { // a Watch is being made when the map is replaced
					k.beginning.Store(int64(3 * time.Second))
					b.Kernel.AddMap(mapwatch.Shape{Target: latePin})
					nodetest.Pass(1500 * time.Millisecond)
				}
				b.ReplaceMap(mapwatch.Shape{})
				nodetest.Pass(1200 * time.Millisecond) // until then the change may not be noticed
				for i := range keys {
					time.Sleep(5 * time.Millisecond)
					if err := old.Remove(nodetest.Number(i), 0); err != nil {
						t.Fatal(err)
					}
				}
				nodetest.Pass(30 * time.Second)
				r.WantNoDeletes(t)
				r.Converge(t, 10*time.Second)
				if a.Map.Len() != keys {
					t.Errorf("%d of %d elements", a.Map.Len(), keys)
				}
			})
		})
	}
}

// TestSlowFirstWatch checks that a Node replicates from the start even if its kernel takes minutes to attach hooks, and uses the
// hooks once they are attached.
func TestSlowFirstWatch(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a := r.Add()
		c, kernel, m := r.Prepare(1, mapwatch.Shape{})
		k := &moody{Kernel: kernel}
		k.making.Store(int64(3 * time.Minute))
		c.Kernel = k
		b := r.Start(c, kernel, m)
		a.Write(t, 1, 1)
		b.Write(t, 2, 2)
		nodetest.Pass(5 * time.Second)
		r.Converge(t, 10*time.Second)
		if ready, _ := b.Ready(t.Context()); ready || b.MapStatus(t).Capture != "" {
			t.Errorf("ready: %t, captured by %q, before the hooks are there", ready, b.MapStatus(t).Capture)
		}
		b.Write(t, 2, 3)
		nodetest.Pass(3 * time.Minute)
		b.Write(t, 3, 3)
		nodetest.Pass(100 * time.Millisecond)
		r.Converge(t, 10*time.Second)
		if s := b.MapStatus(t); s.Capture != string(mapwatch.ModeFexit) || s.Entries != 3 {
			t.Errorf("capture %q, %d entries, want fexit and 3", s.Capture, s.Entries)
		}
		if ready, why := b.Ready(t.Context()); !ready {
			t.Errorf("not ready: %q", why)
		}
	})
}
