package node_test

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// forgetful starts members that keep tombstones for a minute, and wait for a
// member that is gone for ten.
func forgetful(t *testing.T, members int) *nodetest.Rig {
	r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
	for i := range members {
		startForgetful(r, i)
	}
	nodetest.Pass(3 * time.Second)
	return r
}

func startForgetful(r *nodetest.Rig, i int) *nodetest.Member {
	c, kernel, m := r.Prepare(i, mapwatch.Shape{})
	c.TombstoneMinAge, c.ForgetAfter = time.Minute, 10*time.Minute
	nodetest.Forgets(&c)
	return r.Start(c, kernel, m)
}

// tombstonesOf returns the number of tombstones on a node.
func tombstonesOf(t *testing.T, n *nodetest.Member) int { t.Helper(); return n.MapStatus(t).Tombstones }

// TestTombstonesGo checks that all members collect a tombstone a minute after all have received it, and still agree.
func TestTombstonesGo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := forgetful(t, 3)
		for key := range 100 {
			r.Members[key%3].Write(t, key, key)
		}
		r.Converge(t, time.Minute)
		r.Members[0].RemoveKeys(t, 0, 60)
		r.Converge(t, time.Minute)
		nodetest.Pass(45 * time.Second)
		for _, n := range r.Members {
			if got := tombstonesOf(t, n); got != 60 {
				t.Errorf("%s has %d tombstones before a minute is over, want 60", n.Name, got)
			}
		}
		nodetest.Pass(45 * time.Second)
		for _, n := range r.Members {
			s := n.MapStatus(t)
			if s.Tombstones != 0 || s.Entries != 40 || s.Counters.Collected != 60 || s.HeldBackBy != "" || s.Floor.IsZero() {
				t.Errorf("%s: %d tombstones, %d entries, %d collected, held back by %q, floor %v", n.Name, s.Tombstones, s.Entries, s.Counters.Collected, s.HeldBackBy, s.Floor)
			}
		}
		r.Converge(t, 0)
		// Slots are used again, for other keys.
		for key := 1000; key < 1100; key++ {
			r.Members[1].Write(t, key, key)
		}
		r.Converge(t, time.Minute)
		// A new member gets the remaining entries.
		startForgetful(r, 3)
		nodetest.Pass(time.Second)
		r.Converge(t, time.Minute)
	})
}

// TestTombstonesWait checks that tombstones stay while a known member is unreachable, so that it learns of the deletes when it
// returns.
func TestTombstonesWait(t *testing.T) {
	need.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := forgetful(t, 3)
		for key := range 100 {
			r.Members[0].Write(t, key, key)
		}
		r.Converge(t, time.Minute)
		nodetest.Pass(10 * time.Second)
		r.Net.Partition(r.Addrs(0, 1), r.Addrs(2))
		r.Members[0].RemoveKeys(t, 0, 50)
		nodetest.Pass(5 * time.Minute)
		if s := r.Members[1].MapStatus(t); s.Tombstones != 50 || s.HeldBackBy != "n2" {
			t.Errorf("%d tombstones, held back by %q: want 50 that wait for n2", s.Tombstones, s.HeldBackBy)
		}
		r.Net.Heal()
		r.Converge(t, time.Minute)
		nodetest.Pass(2 * time.Minute)
		r.Converge(t, time.Second)
		if got := tombstonesOf(t, r.Members[2]); got != 0 {
			t.Errorf("%d tombstones after all, want 0", got)
		}
	})
}

// TestReturnAfterCollection lets a member return after the cluster has stopped waiting for it. The member must keep its own new
// writes and deletes, and take the cluster's state for all other keys.
func TestReturnAfterCollection(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for _, command := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			r := forgetful(t, 3)
			for key := range 100 {
				r.Members[key%3].Write(t, key, key)
			}
			r.Converge(t, time.Minute)
			nodetest.Pass(30 * time.Second)
			r.Net.Partition(r.Addrs(0, 1), r.Addrs(2))
			nodetest.Pass(time.Minute)
			r.Members[0].RemoveKeys(t, 0, 50)
			if command {
				if err := r.Members[0].Remove(t.Context(), "n2"); err != nil {
					t.Fatal(err)
				}
				nodetest.Pass(3 * time.Minute)
			} else {
				nodetest.Pass(15 * time.Minute)
			}
			if got := tombstonesOf(t, r.Members[1]); got != 0 {
				t.Fatalf("command %v: %d tombstones wait for a member that was given up on", command, got)
			}
			r.Members[2].Write(t, 10, 1010)    // deleted in the cluster
			r.Members[2].Write(t, 500, 500)    // new
			r.Members[2].RemoveKeys(t, 90, 95) // live in the cluster
			nodetest.Pass(time.Second)
			r.Members[0].Write(t, 91, 9191) // newer in the cluster
			r.Members[1].Write(t, 20, 2020) // deleted and rewritten in the cluster
			nodetest.Pass(2 * time.Minute)
			r.Net.Heal()
			r.Converge(t, 2*time.Minute)
			nodetest.Pass(3 * time.Minute)
			r.Converge(t, time.Second)
			content := r.Members[1].Map.Content()
			for key := range 50 {
				want := map[int]bool{10: true, 20: true}[key]
				if _, there := content[string(nodetest.Number(key))]; there != want {
					t.Errorf("command %v: key %d is there: %v, want %v", command, key, there, want)
				}
			}
			for key := 90; key < 95; key++ {
				if _, there := content[string(nodetest.Number(key))]; there != (key == 91) {
					t.Errorf("command %v: key %d is there: %v", command, key, there)
				}
			}
			if len(content) != 50+2+1-4 {
				t.Errorf("command %v: %d keys, want %d", command, len(content), 50+2+1-4)
			}
		})
	}
}

// TestRemoveAlive checks that neither a live member nor an unknown one can be removed.
func TestRemoveAlive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := forgetful(t, 2)
		if err := r.Members[0].Remove(t.Context(), "n1"); !errors.Is(err, node.ErrMemberAlive) {
			t.Errorf("remove a living member: %v, want %v", err, node.ErrMemberAlive)
		}
		if err := r.Members[0].Remove(t.Context(), "n9"); err == nil || errors.Is(err, node.ErrMemberAlive) {
			t.Errorf("remove nobody: %v", err)
		}
	})
}

// TestRemovedHasLeft checks that a removed member counts as having left, so that the others are in sync without it. If it
// returns, it is an ordinary member.
func TestRemovedHasLeft(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := forgetful(t, 3)
		r.Members[0].Write(t, 1, 1)
		r.Converge(t, time.Minute)
		r.Net.Partition(r.Addrs(0, 1), r.Addrs(2))
		nodetest.Pass(time.Minute)
		for i, n := range r.Members[:2] {
			s, err := n.Status(t.Context())
			if err != nil || s.InSync || stateOf(s, "n2") != gossip.StateDead {
				t.Fatalf("cut off from n2, n%d is in sync %v, n2 is %s (%v)", i, s.InSync, stateOf(s, "n2"), err)
			}
		}
		if err := r.Members[0].Remove(t.Context(), "n2"); err != nil {
			t.Fatal(err)
		}
		for _, n := range r.Members[:2] {
			inSyncSoon(t, n, "n2", gossip.StateLeft)
		}
		if err := r.Members[1].Remove(t.Context(), "n2"); err != nil {
			t.Errorf("removed once more: %v", err)
		}
		r.Net.Heal()
		nodetest.Pass(2 * time.Minute)
		r.Members[2].Write(t, 2, 2)
		r.Converge(t, time.Minute)
		inSyncSoon(t, r.Members[0], "n2", gossip.StateAlive)
	})
}

// TestRemoveElsewhereDead checks that Remove names a member that it cannot notify, and that the removed member counts as alive
// again when it returns.
func TestRemoveElsewhereDead(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := forgetful(t, 3)
		r.Converge(t, time.Minute)
		r.Net.Partition(r.Addrs(0, 1), r.Addrs(2))
		nodetest.Pass(time.Minute)
		r.Net.Partition(r.Addrs(0), r.Addrs(1, 2)) // n1 and n2 are soon together, n0 does not know yet
		err := r.Members[0].Remove(t.Context(), "n2")
		if err == nil || !strings.Contains(err.Error(), "n1: no answer") {
			t.Errorf("n1 cannot be told: %v", err)
		}
		r.Net.Heal()
		nodetest.Pass(2 * time.Minute)
		if err := r.Members[0].Remove(t.Context(), "n2"); !errors.Is(err, node.ErrMemberAlive) {
			t.Errorf("removed and back: %v, want %v", err, node.ErrMemberAlive)
		}
		r.Converge(t, time.Minute)
	})
}

// inSyncSoon waits until n is in sync with all members, and then checks the state of the member other. An exchange shows sync
// only if no member is collecting tombstones at that moment.
func inSyncSoon(t *testing.T, n *nodetest.Member, other, state string) {
	t.Helper()
	for range 30 {
		s, err := n.Status(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if s.InSync {
			if got := stateOf(s, other); got != state {
				t.Errorf("%s to %s is %s, want %s", other, s.Node, got, state)
			}
			return
		}
		nodetest.Pass(time.Second)
	}
	t.Errorf("not in sync after 30 s")
}

func stateOf(s node.Status, member string) string {
	for _, m := range s.Members {
		if m.Node == member {
			return m.State
		}
	}
	return "unknown"
}

// TestTombstonesWaitForSeeds checks that tombstones wait for a seed that has never joined, as for a member that is gone. The seed
// may still have the deleted keys.
func TestTombstonesWaitForSeeds(t *testing.T) {
	need.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		c, kernel, m := r.Prepare(0, mapwatch.Shape{})
		c.TombstoneMinAge, c.ForgetAfter = time.Minute, 10*time.Minute
		nodetest.Forgets(&c)
		c.Join = []string{"10.0.0.2:7946", "10.0.0.9:7946"}
		a := r.Start(c, kernel, m)
		startForgetful(r, 1)
		nodetest.Pass(3 * time.Second)
		a.Write(t, 1, 1)
		a.RemoveKeys(t, 1, 2)
		nodetest.Pass(5 * time.Minute)
		if s := a.MapStatus(t); s.Tombstones != 1 || s.HeldBackBy != "seed 10.0.0.9:7946" {
			t.Errorf("%d tombstones, held back by %q: want 1 that waits for the seed", s.Tombstones, s.HeldBackBy)
		}
		nodetest.Pass(6 * time.Minute)
		if s := a.MapStatus(t); s.Tombstones != 0 || s.HeldBackBy != "" {
			t.Errorf("%d tombstones, held back by %q after ForgetAfter", s.Tombstones, s.HeldBackBy)
		}
	})
}

// TestRunsStampApart checks that two runs of a member without a state directory never give two changes the same version, even if
// the host's clock is behind the member's earlier watermark.
func TestRunsStampApart(t *testing.T) {
	versions := make(map[crdt.Version]int)
	for run := range 2 {
		synctest.Test(t, func(t *testing.T) {
			a := nodetest.New(t, uint64(run), simnet.Link{Delay: time.Millisecond}).Add() // each run has its own random source
			nodetest.Pass(time.Second)
			promised := crdt.Report{Marks: []crdt.Mark{{Member: "n0", Has: time.Now().Add(time.Minute).UnixNano()}}}
			if err := a.Replica().Learn(t.Context(), "flows", promised, false); err != nil {
				t.Fatal(err)
			}
			a.Write(t, 1, run)
			nodetest.Pass(time.Second)
			if err := a.Read(t.Context(), "flows", func(s *crdt.Store) {
				e, _ := s.Get(nodetest.Number(1))
				versions[e.Version]++
			}); err != nil {
				t.Fatal(err)
			}
		})
	}
	if len(versions) != 2 {
		t.Errorf("two runs gave two changes the versions %v", versions)
	}
}
