package node_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/operator/finding"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/internal/feature"
	"github.com/mapgossip/mapgossip/state/fakefs"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// TestReplacedBeforeFilled checks that the contents of a replaced map do not override the cluster's entries if the member has not
// finished its initial sync.
func TestReplacedBeforeFilled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 2, simnet.Link{Delay: time.Millisecond})
		a := r.Add()
		a.Write(t, 1, 1)
		a.Write(t, 99, 99)
		nodetest.Pass(2 * time.Second)
		if err := a.Map.Remove(nodetest.Number(99), 0); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(2 * time.Second)
		r.Net.Partition([]string{a.Addr}, []string{"10.0.0.2:7946"})
		b := r.Add()
		nodetest.Pass(5 * time.Second)
		b.ReplaceMap(mapwatch.Shape{}) // the loader has restarted
		b.Write(t, 1, 1111)
		b.Write(t, 99, 9999)
		b.Write(t, 5, 5)
		nodetest.Pass(20 * time.Second)
		r.Net.Heal()
		r.Converge(t, 2*time.Minute)
		if got, _ := a.Map.Get(nodetest.Number(1)); string(got) != string(nodetest.Number(1)) {
			t.Errorf("what the loader put there replaced the cluster's value: %x", got)
		}
		if _, ok := a.Map.Get(nodetest.Number(99)); ok {
			t.Error("a deleted key is back")
		}
		if _, ok := a.Map.Get(nodetest.Number(5)); !ok {
			t.Error("what nobody else knows is lost")
		}
	})
}

// TestAbsentMapForgets checks that a member whose only map is absent does not delay the collection of tombstones, because it can
// make no changes to that map. That member keeps only the tombstones of keys that the map may still hold when it returns.
func TestAbsentMapForgets(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 3, simnet.Link{Delay: time.Millisecond})
		a, b := r.StartForgetfulHost(0), r.StartHost(1)
		for i := range 100 {
			a.Write(t, i, i)
		}
		r.Converge(t, 20*time.Second)
		b.Down(false)
		b.Kernel.Unpin(nodetest.Pin)
		b.Up()
		nodetest.Pass(10 * time.Second)
		a.RemoveKeys(t, 0, 50)
		for i := range 200 {
			a.Write(t, 2000+i, i)
			nodetest.Pass(10 * time.Millisecond)
			a.RemoveKeys(t, 2000+i, 2000+i+1)
		}
		nodetest.Pass(15 * time.Minute)
		if s := a.MapStatus(t); s.Tombstones != 0 {
			t.Errorf("%d tombstones, held back by %q", s.Tombstones, s.HeldBackBy)
		}
		if s := b.MapStatus(t); s.Tombstones != 50 || s.HeldBackBy != "" {
			t.Errorf("%d tombstones without a map, held back by %q", s.Tombstones, s.HeldBackBy)
		}
		b.Member.ReplaceMap(mapwatch.Shape{})
		for i := range 60 { // the map returns with old keys
			b.Write(t, i, i)
		}
		b.Write(t, 1000, 1)
		r.Converge(t, 20*time.Second)
		if b.Map.Len() != 51 {
			t.Errorf("%d elements", b.Map.Len())
		}
		nodetest.Pass(5 * time.Minute)
		if s := b.MapStatus(t); s.Tombstones != 0 {
			t.Errorf("%d tombstones", s.Tombstones)
		}
	})
}

// TestLateMapThatNobodyTakes checks that a map that appears after the start, and that the cluster refuses, is not reported as
// bound and ready.
func TestLateMapThatNobodyTakes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 6, simnet.Link{Delay: time.Millisecond})
		r.Add()
		b, _ := addMoody(r, true)
		nodetest.Pass(5 * time.Second)
		b.Kernel.AddMap(mapwatch.Shape{Target: latePin, ValueBytes: gossip.MaxEntryBytes})
		nodetest.Pass(time.Minute)
		maps, err := b.Maps(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if maps[1].Error == "" || !strings.Contains(maps[1].Error, "can be replicated") {
			t.Errorf("error %q", maps[1].Error)
		}
		if ok, _ := b.Ready(t.Context()); ok {
			t.Error("ready")
		}
	})
}

// TestSendForgets checks that a send-only map keeps only the tombstones of keys that are in its kernel map. Without a tombstone,
// such a key would come back.
func TestSendForgets(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 8, simnet.Link{Delay: time.Millisecond})
		a := r.StartForgetfulHost(0)
		b := r.PrepareHost(1)
		b.Config.Maps[0].Direction = node.DirectionSend
		b.Up()
		nodetest.Pass(5 * time.Second)
		b.Write(t, 1000, 1)
		for i := range 50 {
			a.Write(t, i, i)
		}
		nodetest.Pass(10 * time.Second)
		a.RemoveKeys(t, 0, 50)
		if err := a.Map.Remove(nodetest.Number(1000), 0); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(15 * time.Minute)
		if s := b.MapStatus(t); s.Tombstones != 1 {
			t.Errorf("%d tombstones, want that of the key that is in the map", s.Tombstones)
		}
		if a.Map.Len() != 0 {
			t.Errorf("%d keys are back", a.Map.Len())
		}
	})
}

// TestAwayAfterFill checks that a map that appeared after the start and was filled from saved state restarts like any other map:
// writes and deletes during the downtime are replicated.
func TestAwayAfterFill(t *testing.T) {
	for _, kill := range []bool{false, true} {
		t.Run(fmt.Sprintf("kill %t", kill), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 9, simnet.Link{Delay: time.Millisecond})
				a, b := r.StartHost(0), r.StartHost(1)
				for i := range 100 {
					a.Write(t, i, i)
				}
				r.Converge(t, 10*time.Second)
				b.Down(false)
				b.Kernel.Unpin(nodetest.Pin)
				b.Up()
				nodetest.Pass(10 * time.Second)
				b.Member.ReplaceMap(mapwatch.Shape{})
				r.Converge(t, 10*time.Second)
				nodetest.Pass(10 * time.Second)
				b.Down(kill)
				b.Write(t, 1, 1111)
				b.RemoveKeys(t, 2, 3)
				nodetest.Pass(5 * time.Second)
				b.Up()
				nodetest.Pass(20 * time.Second)
				r.Converge(t, 20*time.Second)
				if got, _ := a.Map.Get(nodetest.Number(1)); string(got) != string(nodetest.Number(1111)) {
					t.Errorf("a write while the agent was down is undone: %x", got)
				}
				if _, ok := a.Map.Get(nodetest.Number(2)); ok {
					t.Error("a delete while the agent was down is undone")
				}
			})
		})
	}
}

// TestTwoMapsOfOneName checks that the agent stays with the successor of a map without a program, as long as both exist.
func TestTwoMapsOfOneName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 11, simnet.Link{Delay: time.Millisecond})
		a := r.Add()
		c, kernel, m := r.Prepare(1, mapwatch.Shape{})
		c.Maps[0].Target = "name:flows"
		b := r.Start(c, kernel, m)
		for i := range 100 {
			a.Write(t, i, i)
		}
		r.Converge(t, 10*time.Second)
		kernel.Unload(nodetest.Pin)
		b.Map = kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/new", Name: "flows"})
		nodetest.Until(t, "the successor is bound", func() bool { s := b.MapStatus(t); return s.ID == b.Map.Shape().ID && s.Bound })
		for i := range 30 {
			nodetest.Pass(2100 * time.Millisecond)
			if s := b.MapStatus(t); s.ID != b.Map.Shape().ID || !s.Bound || s.Error != "" {
				t.Fatalf("after %d s: map %d, want %d; bound %t, error %q", 2*i+2, s.ID, b.Map.Shape().ID, s.Bound, s.Error)
			}
		}
		for i := range 100 { // the old program shuts down
			if err := m.Remove(nodetest.Number(i), 0); err != nil {
				t.Fatal(err)
			}
		}
		nodetest.Pass(5 * time.Second)
		r.Converge(t, 10*time.Second)
		r.WantNoDeletes(t)
	})
}

// TestTwoMapsOfOneNameInUse covers two pods on one node that each use a map of the target's name. The agent cannot tell which map
// is its own.
func TestTwoMapsOfOneNameInUse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 11, simnet.Link{Delay: time.Millisecond})
		a := r.Add()
		c, kernel, own := r.Prepare(1, mapwatch.Shape{})
		c.Maps[0].Target = "name:flows"
		b := r.Start(c, kernel, own)
		fitness := func() (bool, string) {
			nodetest.Pass(10 * time.Second)
			s, err := b.Status(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			fit, reasons := finding.DemandFor([]string{"flows"}).MetBy(s)
			return fit, strings.Join(reasons, "\n")
		}
		nodetest.Pass(5 * time.Second)
		const otherPin = "/sys/fs/bpf/other-pod"
		other := kernel.AddMap(mapwatch.Shape{Target: otherPin, Name: "flows"})
		if fit, why := fitness(); fit || !strings.Contains(why, fmt.Sprint("ID ", own.Shape().ID)) || !strings.Contains(why, fmt.Sprint("ID ", other.Shape().ID)) {
			t.Errorf("with two maps in use, the host is fit: %t, because %q", fit, why)
		}
		kernel.Unload(otherPin)
		a.Write(t, 1, 1)
		if fit, why := fitness(); !fit || len(own.Content()) != 1 {
			t.Errorf("after the other pod's end, the host is fit: %t, because %q, and its map has %d elements", fit, why, len(own.Content()))
		}
	})
}

// TestLateMapWaitsForTheDead checks that a member whose map appears during a partition does not let the cluster collect
// tombstones that a dead member still needs.
func TestLateMapWaitsForTheDead(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 13, simnet.Link{Delay: time.Millisecond})
		a, d := r.StartHost(0), r.StartHost(1)
		l := r.PrepareHost(2)
		l.Kernel.Unpin(nodetest.Pin)
		l.Config.Maps = append(l.Config.Maps, node.MapConfig{Name: "other", Target: latePin})
		l.Kernel.AddMap(mapwatch.Shape{Target: latePin})
		l.Up()
		for i := range 100 {
			a.Write(t, i, i)
		}
		nodetest.Pass(20 * time.Second)
		m := d.Map
		d.Down(true)
		a.RemoveKeys(t, 0, 50)
		nodetest.Pass(time.Minute)
		r.Net.Partition([]string{a.Addr}, []string{l.Addr})
		l.Member.ReplaceMap(mapwatch.Shape{})
		nodetest.Pass(4 * time.Minute)
		if floor := l.MapStatus(t).Floor; !floor.IsZero() {
			t.Errorf("floor %v of a map of which nothing is known", floor)
		}
		r.Net.Heal()
		nodetest.Pass(time.Minute)
		if s := a.MapStatus(t); s.Tombstones != 50 {
			t.Errorf("%d tombstones, though a member that is dead for six minutes needs them", s.Tombstones)
		}
		d.Disk = fakefs.New() // the dead member returns without its state
		d.Map = m
		d.Up()
		r.Converge(t, time.Minute)
		if a.Map.Len() != 50 {
			t.Errorf("%d keys: deleted ones are back", a.Map.Len())
		}
	})
}

// TestReplacedBeforeScan replaces a kernel map just before a scan is due. The elements that the loader wrote must not count as
// changes by programs.
func TestReplacedBeforeScan(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.Add(), r.Add()
		a.Write(t, 1, 1)
		r.Converge(t, 10*time.Second)
		if err := b.Call(t.Context(), func() {
			b.Scanner().Start(t.Context(), b.Binding("flows"))
			b.Kernel.Unpin(nodetest.Pin)
			b.Map = b.Kernel.AddMap(mapwatch.Shape{Target: nodetest.Pin})
			b.Write(t, 1, 1111)
			b.BindDue(t.Context())
		}); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(5 * time.Second)
		r.Converge(t, 10*time.Second)
		if got, _ := a.Map.Get(nodetest.Number(1)); string(got) != string(nodetest.Number(1)) {
			t.Errorf("what the loader wrote replaced the cluster's value: %x", got)
		}
	})
}

// TestReplacedAndUnpinned lets a loader pin another map, empty the old one and remove the pin, while a new Watch is being opened.
// The agent must not trust the old map again.
func TestReplacedAndUnpinned(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.Add(), r.Add()
		a.Write(t, 1, 1)
		r.Converge(t, 10*time.Second)
		if err := b.Call(t.Context(), func() { *b.Rewatching() = true }); err != nil {
			t.Fatal(err)
		}
		old := b.Map
		b.ReplaceMap(mapwatch.Shape{})
		nodetest.Pass(2 * time.Second)
		if err := old.Remove(nodetest.Number(1), 0); err != nil {
			t.Fatal(err)
		}
		b.Kernel.Unpin(nodetest.Pin)
		nodetest.Pass(2 * time.Second)
		if err := b.Call(t.Context(), func() { b.EndRewatch() }); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(time.Minute)
		if _, there := a.Map.Get(nodetest.Number(1)); !there {
			t.Fatal("the entry is deleted on the other host")
		}
		b.ReplaceMap(mapwatch.Shape{})
		nodetest.Pass(5 * time.Second)
		if _, there := b.Map.Get(nodetest.Number(1)); !there {
			t.Error("the next map is not filled")
		}
	})
}

// TestReplacedAndRolledBack lets a loader replace a map while a new Watch is being opened, and then pin the old map again. The
// changes that programs made in the old map meanwhile must be replicated.
func TestReplacedAndRolledBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.Add(), r.Add()
		a.Write(t, 1, 1)
		r.Converge(t, 10*time.Second)
		const aside = nodetest.Pin + "-old"
		for _, step := range []func(){
			func() {
				*b.Rewatching() = true
				b.Kernel.Move(nodetest.Pin, aside)
				b.Kernel.AddMap(mapwatch.Shape{Target: nodetest.Pin})
			},
			func() {
				b.Kernel.Unpin(nodetest.Pin)
				b.EndRewatch()
			},
			func() { b.Write(t, 1, 2) },
			func() { b.Kernel.Move(aside, nodetest.Pin) },
		} {
			if err := b.Call(t.Context(), step); err != nil {
				t.Fatal(err)
			}
			nodetest.Pass(3 * time.Second)
		}
		b.Write(t, 2, 2)
		nodetest.Pass(2 * time.Second)
		for key := 1; key <= 2; key++ {
			if got, _ := a.Map.Get(nodetest.Number(key)); string(got) != string(nodetest.Number(2)) {
				t.Errorf("key %d is %x on the other host", key, got)
			}
		}
	})
}

// TestReplacedForAMoment checks that a map stays bound if a loader replaces it and undoes that, while the first scan has just
// begun and a new Watch is being opened.
func TestReplacedForAMoment(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a := r.Add()
		a.Write(t, 1, 1)
		nodetest.Pass(5 * time.Second)
		const aside = nodetest.Pin + "-old"
		for _, step := range []func(){
			func() {
				a.Binding("flows").Stage = feature.Bound
				a.ImportDue(t.Context())
				*a.Rewatching() = true
				a.Kernel.Move(nodetest.Pin, aside)
				a.Kernel.AddMap(mapwatch.Shape{Target: nodetest.Pin})
				a.IgnoreReplaced()
			},
			func() {
				a.Kernel.Unpin(nodetest.Pin)
				a.Kernel.Move(aside, nodetest.Pin)
				a.EndRewatch()
			},
		} {
			if err := a.Call(t.Context(), step); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
		}
		nodetest.Pass(5 * time.Second)
		if s := a.MapStatus(t); !s.Bound || s.Entries != 1 {
			t.Errorf("bound: %t, %d entries, error %q", s.Bound, s.Entries, s.Error)
		}
	})
}
