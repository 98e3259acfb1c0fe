package node

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip/simnet"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/test/need"
)

// TestNoCaptureForAWhile: as long as no Watch is to be had, the maps that were
// watched stay what they are: what is written to them is found afterwards.
func TestNoCaptureForAWhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		a := r.add()
		b, k := r.addMoody(true)
		for i := range 100 {
			a.write(t, i, i)
		}
		r.converge(t, 10*time.Second)
		k.refuse.Store(true)
		b.kernel.AddMap(mapwatch.Shape{Target: latePin})
		pass(5 * time.Second)
		b.write(t, 7, 77)
		if err := b.m.Remove(number(8), 0); err != nil {
			t.Fatal(err)
		}
		pass(time.Minute)
		k.refuse.Store(false)
		pass(2 * time.Minute)
		r.converge(t, 10*time.Second)
		if got, _ := a.m.Get(number(7)); string(got) != string(number(77)) {
			t.Errorf("a write during that time is lost: %x", got)
		}
		if _, ok := a.m.Get(number(8)); ok {
			t.Error("a delete during that time is undone")
		}
	})
}

// TestSlowRefusalAtStart: a missing privilege ends the Node, however long the kernel takes to refuse. After
// another slow failure, the Node tries again.
func TestSlowRefusalAtStart(t *testing.T) {
	for refusal, ends := range map[error]bool{mapwatch.ErrPermission: true, mapwatch.ErrUnsupported: false} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
			a := r.add()
			c, kernel, m := r.prepare(1, mapwatch.Shape{})
			k := &moody{Kernel: kernel, refusal: refusal}
			k.refuse.Store(true)
			k.refusing.Store(int64(4 * FirstWatchWait))
			c.Kernel = k
			b := r.start(c, kernel, m)
			pass(3*FirstWatchWait - time.Millisecond)
			b.write(t, 1, 1)
			k.refuse.Store(false)
			pass(time.Minute)
			a.wantValue(t, 1, 1)
			select {
			case err := <-b.ended:
				r.nodes = without(r.nodes, b)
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

// TestLeaveDuringScan: what a scan that is under way has yet to find is handed
// over before the member leaves.
func TestLeaveDuringScan(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 4, simnet.Link{Delay: time.Millisecond})
		a := r.add()
		b, k := r.addMoody(false)
		b.write(t, 0, 0)
		r.converge(t, 10*time.Second)
		k.reading.Store(int64(time.Second))
		b.m.Lose(50, fake.Dropped)
		for i := range 50 {
			b.write(t, i, i+1)
		}
		pass(1500 * time.Millisecond) // the scan is under way
		b.stop()
		if err := <-b.ended; err != nil {
			t.Fatal(err)
		}
		r.nodes = without(r.nodes, b)
		pass(time.Second)
		if a.m.Len() != 50 {
			t.Errorf("%d of 50 keys were handed over", a.m.Len())
		}
	})
}

// TestLeaveDuringRewatch: what is changed while no Watch is there is handed over.
func TestLeaveDuringRewatch(t *testing.T) {
	for _, refused := range []bool{false, true} {
		t.Run(fmt.Sprintf("refused %t", refused), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, 5, simnet.Link{Delay: time.Millisecond})
				a := r.add()
				b, k := r.addMoody(true)
				b.write(t, 0, 0)
				r.converge(t, 10*time.Second)
				k.refuse.Store(refused)
				k.making.Store(int64(3 * time.Second))
				b.kernel.AddMap(mapwatch.Shape{Target: latePin})
				pass(2 * time.Second) // capture ended
				for i := range 50 {
					b.write(t, i, i+1)
				}
				if ok, _ := b.Healthy(t.Context()); ok && refused {
					t.Error("healthy without capture")
				}
				b.stop()
				if err := <-b.ended; err != nil {
					t.Fatal(err)
				}
				r.nodes = without(r.nodes, b)
				pass(time.Second)
				if a.m.Len() != 50 {
					t.Errorf("%d of 50 keys were handed over", a.m.Len())
				}
			})
		})
	}
}

// TestOldMapIsEmptied: what happens to a map that was replaced is no change of
// the one in its place, whatever a new Watch takes.
func TestOldMapIsEmptied(t *testing.T) {
	for _, slow := range []string{"to end", "to begin"} {
		t.Run("slow "+slow, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, 7, simnet.Link{Delay: time.Millisecond})
				a := r.add()
				b, k := r.addMoody(true)
				const keys = 2000
				for i := range keys {
					a.write(t, i, i)
				}
				r.converge(t, 10*time.Second)
				old := b.m
				if slow == "to end" { // each map takes a new Watch, which takes its time
					k.noReplace.Store(true)
					k.ending.Store(int64(3 * time.Second))
				} else { // a Watch is being made when the map is replaced
					k.beginning.Store(int64(3 * time.Second))
					b.kernel.AddMap(mapwatch.Shape{Target: latePin})
					pass(1500 * time.Millisecond)
				}
				b.replace(mapwatch.Shape{})
				pass(1200 * time.Millisecond) // until then the change may not be noticed
				for i := range keys {
					time.Sleep(5 * time.Millisecond)
					if err := old.Remove(number(i), 0); err != nil {
						t.Fatal(err)
					}
				}
				pass(30 * time.Second)
				r.wantNoDeletes(t)
				r.converge(t, 10*time.Second)
				if a.m.Len() != keys {
					t.Errorf("%d of %d elements", a.m.Len(), keys)
				}
			})
		})
	}
}

// TestSlowFirstWatch: a Node whose kernel takes minutes to attach hooks takes part
// from the start, and is captured once the hooks are there.
func TestSlowFirstWatch(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		a := r.add()
		c, kernel, m := r.prepare(1, mapwatch.Shape{})
		k := &moody{Kernel: kernel}
		k.making.Store(int64(3 * time.Minute))
		c.Kernel = k
		b := r.start(c, kernel, m)
		a.write(t, 1, 1)
		b.write(t, 2, 2)
		pass(5 * time.Second)
		r.converge(t, 10*time.Second)
		if ready, _ := b.Ready(t.Context()); ready || b.state(t).Capture != "" {
			t.Errorf("ready: %t, captured by %q, before the hooks are there", ready, b.state(t).Capture)
		}
		b.write(t, 2, 3)
		pass(3 * time.Minute)
		b.write(t, 3, 3)
		pass(100 * time.Millisecond)
		r.converge(t, 10*time.Second)
		if s := b.state(t); s.Capture != string(mapwatch.ModeFexit) || s.Entries != 3 {
			t.Errorf("capture %q, %d entries, want fexit and 3", s.Capture, s.Entries)
		}
		if ready, why := b.Ready(t.Context()); !ready {
			t.Errorf("not ready: %q", why)
		}
	})
}
