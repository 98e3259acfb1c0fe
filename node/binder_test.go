package node_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// TestReplacedMap checks that the agent fills an empty map that replaces a full one, and replicates
// the new map's changes.
func TestReplacedMap(t *testing.T) {
	need.Long(t)
	t.Parallel()
	const keys = 10_000
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b, c := r.Add(), r.Add(), r.Add()
		for i := range keys {
			a.Write(t, i, i)
		}
		r.Converge(t, 10*time.Second)

		b.ReplaceMap(mapwatch.Shape{})
		for i := range 100 { // before the agent has noticed the new map
			a.Write(t, i, keys+i)
		}
		c.Write(t, keys, keys)
		took := r.Converge(t, 10*time.Second)
		t.Logf("filled after %v", took)
		r.WantNoDeletes(t)

		b.Write(t, 5, 55)
		if err := b.Map.Remove(nodetest.Number(6), 0); err != nil {
			t.Fatal(err)
		}
		r.Converge(t, time.Second)
		if got, ok := a.Map.Get(nodetest.Number(5)); !ok || string(got) != string(nodetest.Number(55)) {
			t.Errorf("a write to the new map is %x elsewhere", got)
		}
		if a.Map.Len() != keys {
			t.Errorf("%d elements after one delete, want %d", a.Map.Len(), keys)
		}
	})
}

// TestReplacedMapWithContent checks that the elements that a loader puts into a new map lose to the
// cluster's entries, and are replicated if the cluster has no entry for their key.
func TestReplacedMapWithContent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 2, simnet.Link{Delay: time.Millisecond})
		a, b := r.Add(), r.Add()
		for i := range 100 {
			a.Write(t, i, i)
		}
		r.Converge(t, 10*time.Second)
		if err := a.Map.Remove(nodetest.Number(99), 0); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(2 * time.Second)

		b.ReplaceMap(mapwatch.Shape{})
		b.Write(t, 1, 1)     // the same value as in the cluster
		b.Write(t, 2, 1234)  // a different value
		b.Write(t, 99, 99)   // deleted in the cluster
		b.Write(t, 500, 500) // unknown in the cluster
		r.Converge(t, 10*time.Second)
		want := map[int]int{1: 1, 2: 2, 3: 3, 500: 500}
		for key, value := range want {
			if got, ok := a.Map.Get(nodetest.Number(key)); !ok || string(got) != string(nodetest.Number(value)) {
				t.Errorf("key %d is %x, want %x", key, got, nodetest.Number(value))
			}
		}
		if _, ok := a.Map.Get(nodetest.Number(99)); ok {
			t.Error("a deleted key is back")
		}
	})
}

// TestReplacedAgainAndAgain checks that nothing is lost or deleted if a loader keeps replacing a
// map while another host writes.
func TestReplacedAgainAndAgain(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 3, simnet.Link{Delay: time.Millisecond, Loss: 0.05})
		a, b := r.Add(), r.Add()
		n := 0
		for round := range 20 {
			for range 200 {
				a.Write(t, n, n)
				n++
			}
			nodetest.Pass(time.Duration(round) * 173 * time.Millisecond)
			b.ReplaceMap(mapwatch.Shape{})
		}
		r.Converge(t, 20*time.Second)
		if r.WantNoDeletes(t); b.Map.Len() != n {
			t.Errorf("%d of %d elements", b.Map.Len(), n)
		}
	})
}

// TestUnpinnedMap checks that the agent reports a map whose pin is removed, goes on replicating it,
// and fills the next map at that pin.
func TestUnpinnedMap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 5, simnet.Link{})
		a, b := r.Add(), r.Add()
		a.Write(t, 1, 1)
		r.Converge(t, 10*time.Second)
		b.Kernel.Unpin(nodetest.Pin)
		nodetest.Pass(time.Minute)
		a.Write(t, 2, 2)
		nodetest.Pass(2 * time.Second)
		if s := b.MapStatus(t); s.Bound || !strings.Contains(s.Error, "still replicates") || strings.Contains(s.Error, "is gone") {
			t.Errorf("bound %t, error %q", s.Bound, s.Error)
		}
		s, err := b.Status(t.Context())
		if text := fmt.Sprint(s.Findings.Lines()); err != nil || !strings.Contains(text, "put a map at "+nodetest.Pin+" again") {
			t.Errorf("findings %s: %v", text, err)
		}
		b.Write(t, 3, 3)
		r.Converge(t, 10*time.Second)
		b.ReplaceMap(mapwatch.Shape{})
		r.Converge(t, 10*time.Second)
		r.WantNoDeletes(t)
	})
}

// TestLateMap checks that an agent starts without its map and reports that. Once the map exists,
// the agent replicates it in both directions.
func TestLateMap(t *testing.T) {
	need.Long(t)
	for _, saved := range []bool{false, true} {
		t.Run(fmt.Sprintf("state %t", saved), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 6, simnet.Link{Delay: time.Millisecond})
				a := r.Add()
				l := r.PrepareHost(1)
				if saved {
					l.Up()
					l.Write(t, 7, 7)
					r.Converge(t, 10*time.Second)
					l.Down(false)
				}
				l.Kernel.Unpin(nodetest.Pin)
				for i := range 1000 {
					a.Write(t, i, i)
				}
				l.Up()
				nodetest.Pass(time.Minute)
				if s := l.MapStatus(t); s.Bound || !strings.Contains(s.Error, "waiting for the map") {
					t.Errorf("bound %t, error %q", s.Bound, s.Error)
				}
				if ok, why := l.Ready(t.Context()); !ok {
					t.Errorf("there is nothing to fill, but it is not ready: %q", why)
				}
				if s, err := a.Status(t.Context()); err != nil || s.InSync {
					t.Errorf("in sync with a member that has no map: %v, %+v", err, s.Members)
				}
				l.Member.ReplaceMap(mapwatch.Shape{})
				l.Write(t, 5000, 5000)
				r.Converge(t, 10*time.Second)
				r.WantNoDeletes(t)
				nodetest.Pass(5 * time.Second)
				if ok, why := l.Ready(t.Context()); !ok {
					t.Errorf("not ready: %q", why)
				}
				l.Write(t, 6000, 1)
				a.Write(t, 6001, 1)
				r.Converge(t, 2*time.Second)
				if a.Map.Len() != 1003 {
					t.Errorf("%d elements", a.Map.Len())
				}
			})
		})
	}
}

// TestLackIsTold checks that no member reports being in sync with a member whose host lacks the
// map, until the map exists.
func TestLackIsTold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.Add(), r.Add()
		a.Write(t, 1, 1)
		r.Converge(t, 10*time.Second)
		lacks := func() (node.Status, []string) {
			s, err := a.Status(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			return s, s.Members[1].Lacks
		}
		wait := func(what string, inSync bool, want string) {
			t.Helper()
			for range 60 {
				if s, names := lacks(); s.InSync == inSync && strings.Join(names, ",") == want {
					return
				}
				nodetest.Pass(time.Second)
			}
			s, names := lacks()
			t.Fatalf("%s: in sync %t, lacks %q", what, s.InSync, names)
		}
		wait("all is there", true, "")
		b.Kernel.Unpin(nodetest.Pin)
		wait("the map is gone", false, "flows")
		b.ReplaceMap(mapwatch.Shape{})
		wait("the map is back", true, "")
	})
}
