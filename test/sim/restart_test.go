package sim

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// TestRestart checks that unchanged elements keep their versions over a restart. Local changes during
// the downtime arrive unless another member has written the key, and the member receives the others' changes.
func TestRestart(t *testing.T) {
	for _, kill := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
			a, b := r.StartHost(0), r.StartHost(1)
			nodetest.Pass(3 * time.Second)
			for key := range 100 {
				[]*nodetest.Host{a, b}[key%2].Write(t, key, key)
			}
			r.Converge(t, time.Minute)
			a.RemoveKeys(t, 90, 100)
			r.Converge(t, time.Minute)
			if kill {
				nodetest.Pass(10 * time.Second)
			}

			b.Down(kill)
			nodetest.Pass(2 * time.Second)
			b.Write(t, 1, 1001)     // while its agent is down
			b.Write(t, 500, 500)    // new
			b.RemoveKeys(t, 10, 12) // deleted
			a.Write(t, 20, 2020)    // changed on the other host
			a.RemoveKeys(t, 30, 31) // and deleted
			a.Write(t, 2, 1)        // seen, unlike what b writes now
			nodetest.Pass(5 * time.Second)
			b.Write(t, 2, 2002)
			b.Up()
			r.Converge(t, 2*time.Minute)
			content := a.Map.Content()
			want := map[int]int{1: 1001, 2: 1, 20: 2020, 500: 500}
			for key := range 90 {
				if _, ok := want[key]; !ok && key != 10 && key != 11 && key != 30 {
					want[key] = key
				}
			}
			for key, value := range want {
				if got := content[string(nodetest.Number(key))]; got != string(nodetest.Number(value)) {
					t.Errorf("kill %v: key %d is %x, want %d", kill, key, got, value)
				}
			}
			if len(content) != len(want) {
				t.Errorf("kill %v: %d keys, want %d", kill, len(content), len(want))
			}
			if local := b.MapStatus(t).Counters.Local; local != 5 {
				t.Errorf("kill %v: %d changes stamped after the restart, want the 5 that were made", kill, local)
			}
		})
	}
}

// TestRestartAlone checks that entries, versions and tombstones survive the restart of a member
// that has no peer.
func TestRestartAlone(t *testing.T) {
	for _, kill := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			r := nodetest.New(t, 1, simnet.Link{})
			a := r.StartHost(0)
			nodetest.Pass(time.Second)
			for key := range 100 {
				a.Write(t, key, key)
			}
			a.RemoveKeys(t, 0, 10)
			nodetest.Pass(10 * time.Second)
			before := a.MapStatus(t)
			a.Down(kill)
			a.Up()
			nodetest.Pass(10 * time.Second)
			if s := a.MapStatus(t); s.Digest != before.Digest || s.Tombstones != 10 || s.Counters.Local != 0 {
				t.Errorf("kill %v: %d entries, %d tombstones, %d stamped: want all as before", kill, s.Entries, s.Tombstones, s.Counters.Local)
			}
		})
	}
}

// TestRestartOnNewMap checks that a new kernel map, after a reboot or from a loader, is filled from
// the saved state, and that nothing is deleted.
func TestRestartOnNewMap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.StartHost(0), r.StartHost(1)
		nodetest.Pass(3 * time.Second)
		for key := range 100 {
			a.Write(t, key, key)
		}
		r.Converge(t, time.Minute)
		b.Down(false)
		b.Map = b.Kernel.AddMap(mapwatch.Shape{Target: nodetest.Pin})
		b.Write(t, 7, 7777) // of unknown age: loses
		b.Write(t, 300, 300)
		b.Up()
		r.Converge(t, time.Minute)
		content := a.Map.Content()
		if len(content) != 101 || content[string(nodetest.Number(7))] != string(nodetest.Number(7)) {
			t.Errorf("%d keys, key 7 is %x: want 101, and 7", len(content), content[string(nodetest.Number(7))])
		}
	})
}

// TestPinnedCapture checks that with pinned capture, a write during the agent's downtime keeps the
// time at which it was made.
func TestPinnedCapture(t *testing.T) {
	for _, kill := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
			r.StartHost(0)
			b := r.PrepareHost(1)
			b.Config.CapturePins = "/sys/fs/bpf/mapgossip"
			b.Up()
			nodetest.Pass(3 * time.Second)
			b.Write(t, 1, 1)
			r.Converge(t, time.Minute)
			nodetest.Pass(10 * time.Second)
			if kill {
				b.Kernel.Kill()
			}
			b.Down(kill)
			nodetest.Pass(10 * time.Second)
			b.Write(t, 1, 1001)
			b.Write(t, 2, 2002)
			written := time.Now()
			nodetest.Pass(10 * time.Second)
			b.Up()
			r.Converge(t, time.Minute)
			for key, value := range map[int]int{1: 1001, 2: 2002} {
				var e crdt.Entry
				if err := b.Read(t.Context(), "flows", func(s *crdt.Store) { e, _ = s.Get(nodetest.Number(key)) }); err != nil {
					t.Fatal(err)
				}
				if at := time.Unix(0, e.Version.Time.Wall); at.Sub(written).Abs() > time.Millisecond || string(e.Value) != string(nodetest.Number(value)) {
					t.Errorf("kill %v: key %d has %x of %v, want %d of %v", kill, key, e.Value, at, value, written)
				}
			}
		})
	}
}

// TestKilledInItsFirstSecond checks that entries saved before the first housekeeping survive a kill.
func TestKilledInItsFirstSecond(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{})
		a := r.StartHost(0)
		nodetest.Pass(300 * time.Millisecond)
		a.Write(t, 1, 1)
		nodetest.Pass(100 * time.Millisecond)
		before := a.MapStatus(t).Digest
		a.Down(true)
		a.Up()
		nodetest.Pass(time.Second)
		if s := a.MapStatus(t); s.Digest != before || s.Entries != 1 {
			t.Errorf("%d entries, digest %s: want 1, as before the kill, %s", s.Entries, s.Digest, before)
		}
	})
}

// TestDeletedRightAfter checks that a delete during the downtime counts, even if this or another
// member wrote the key just before the kill.
func TestDeletedRightAfter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.StartHost(0), r.StartHost(1)
		nodetest.Pass(3 * time.Second)
		b.Write(t, 1, 1)
		nodetest.Pass(100 * time.Millisecond)
		b.Write(t, 2, 2)
		r.Converge(t, time.Minute)
		b.Down(true)
		b.RemoveKeys(t, 2, 3)
		nodetest.Pass(time.Second)
		b.Up()
		r.Converge(t, time.Minute)
		a.Write(t, 3, 3)
		r.Converge(t, time.Minute)
		nodetest.Pass(2 * time.Second) // by then the agent knows that the kernel has the other member's entry
		b.Down(true)
		b.RemoveKeys(t, 3, 4)
		nodetest.Pass(time.Second)
		b.Up()
		r.Converge(t, time.Minute)
		if content := a.Map.Content(); len(content) != 1 {
			t.Errorf("%d keys, want one: two were deleted", len(content))
		}
	})
}

// TestKnownMembersSurvive checks that a member without seeds finds the others again.
func TestKnownMembersSurvive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.StartHost(0), r.StartHost(1)
		nodetest.Pass(10 * time.Second)
		a.Down(true)
		b.Down(true)
		b.Config.Join = nil
		a.Up()
		b.Up()
		nodetest.Pass(15 * time.Second)
		for _, l := range []*nodetest.Host{a, b} {
			if members := l.Members(); len(members) != 2 || members[1].State != "alive" {
				t.Errorf("%s sees %+v, want the other one", l.Config.Node, members)
			}
		}
	})
}
