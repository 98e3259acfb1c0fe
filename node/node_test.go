package node_test

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

func TestSpreadAndDelete(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, nodetest.LAN)
		a, b, c := r.Add(), r.Add(), r.Add()
		nodetest.Pass(5 * time.Second)
		a.Write(t, 1, 10)
		b.Write(t, 2, 20)
		if took := r.Converge(t, time.Minute); took > 100*time.Millisecond {
			t.Errorf("two writes took %v", took)
		}
		if err := c.Map.Remove(nodetest.Number(1), 0); err != nil {
			t.Fatal(err)
		}
		r.Converge(t, time.Minute)
		if got := a.Map.Content(); len(got) != 1 {
			t.Errorf("%d elements, want 1", len(got))
		}
		if s := b.MapStatus(t); s.Tombstones != 1 || s.Counters.Local != 1 || s.Counters.Echoes != 0 {
			t.Errorf("%+v", s)
		}
	})
}

// TestLateJoiner checks that a member that joins late gets all entries, and that its pre-existing elements lose to the cluster's.
func TestLateJoiner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, nodetest.LAN)
		a, b := r.Add(), r.Add()
		for i := range 2000 {
			a.Write(t, i, i)
		}
		if err := a.Map.Remove(nodetest.Number(7), 0); err != nil {
			t.Fatal(err)
		}
		r.Converge(t, time.Minute)
		config, kernel, m := r.Prepare(2, mapwatch.Shape{})
		for key, value := range map[int]int{3: 333, 7: 777, 5000: 5} { // changed, deleted and unknown in the cluster
			if err := m.Write(nodetest.Number(key), nodetest.Number(value), 0); err != nil {
				t.Fatal(err)
			}
		}
		c := r.Start(config, kernel, m)
		r.Converge(t, time.Minute)
		want := a.Map.Content()
		if len(want) != 2000 { // 2000, less one, and the unknown one
			t.Errorf("%d elements, want 2000", len(want))
		}
		if v, _ := c.Map.Get(nodetest.Number(3)); string(v) != string(nodetest.Number(3)) {
			t.Errorf("an old value won: %x", v)
		}
		if _, ok := b.Map.Get(nodetest.Number(5000)); !ok {
			t.Error("an element that only the joiner knew is lost")
		}
		if ready, why := c.Ready(t.Context()); !ready {
			t.Error(why)
		}
	})
}

// TestFaults writes at random on all nodes while records are lost, reordered or never made, applies fail and packets vanish. All
// maps must end equal, and every value must be one that a program wrote to that key.
func TestFaults(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for seed := range nodetest.Seeds(20) {
		synctest.Test(t, func(t *testing.T) {
			dice := rand.New(rand.NewPCG(seed, seed))
			r := nodetest.New(t, seed, simnet.Link{Delay: time.Millisecond, Jitter: 5 * time.Millisecond, Loss: 0.2, Duplicate: 0.1})
			for range 4 {
				r.Add()
			}
			if seed%4 == 3 {
				r.Members[3].Kernel.LimitCapture(mapwatch.ModeScan, "seed")
			}
			nodetest.Pass(3 * time.Second)
			written := map[[2]string]bool{}
			next := 0
			for range 2000 {
				n := r.Members[dice.IntN(len(r.Members))]
				key, cpu := nodetest.Number(dice.IntN(40)), uint32(dice.IntN(2))
				next++
				value := nodetest.Number(next)
				switch dice.IntN(20) {
				case 0:
					n.Map.Lose(1, fake.Dropped)
				case 1:
					n.Map.Lose(1, fake.Silent)
				case 2:
					n.Map.Lose(1, fake.Missed)
				case 3:
					n.Map.Reverse(2)
				case 4:
					n.Map.FailApply(1, mapwatch.ErrBusy)
				case 5:
					n.Map.Misread(1)
				}
				switch dice.IntN(8) {
				case 0:
					_ = n.Map.Remove(key, cpu) // absent is fine
				case 1:
					if n.Map.Poke(key, value) == nil {
						written[[2]string{string(key), string(value)}] = true
					}
				default:
					if err := n.Map.Write(key, value, cpu); err != nil {
						t.Fatal(err)
					}
					written[[2]string{string(key), string(value)}] = true
				}
				if dice.IntN(3) == 0 {
					nodetest.Pass(time.Duration(dice.IntN(20)) * time.Millisecond)
				}
			}
			took := r.Converge(t, 3*time.Minute)
			for k, v := range r.Members[0].Map.Content() {
				if !written[[2]string{k, v}] {
					t.Errorf("seed %d: nobody wrote %x at %x", seed, v, k)
				}
			}
			t.Logf("seed %d: equal after %v", seed, took)
		})
	}
}

// TestPartition checks that both sides of a partition keep working, and converge when it heals long after failure detection.
func TestPartition(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, nodetest.LAN)
		a, b, c := r.Add(), r.Add(), r.Add()
		nodetest.Pass(3 * time.Second)
		r.Net.Partition([]string{a.Addr, b.Addr}, []string{c.Addr})
		for i := range 100 {
			a.Write(t, i, 1000+i)
			c.Write(t, i+50, 2000+i)
		}
		nodetest.Pass(5 * time.Minute)
		r.Net.Heal()
		t.Logf("equal %v after the network healed", r.Converge(t, time.Minute))
		if n := a.Map.Len(); n != 150 {
			t.Errorf("%d elements, want 150", n)
		}
	})
}

// TestFullMap checks that an entry that a full map refuses stays in the store with the reason, and is written once the map has
// space.
func TestFullMap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, nodetest.LAN)
		a := r.Add()
		config, kernel, m := r.Prepare(1, mapwatch.Shape{MaxEntries: 10})
		b := r.Start(config, kernel, m)
		nodetest.Pass(3 * time.Second)
		for i := range 15 {
			a.Write(t, i, i)
		}
		nodetest.Pass(5 * time.Second)
		s := b.MapStatus(t)
		if s.Entries != 15 || s.PendingApply != 5 || !strings.Contains(s.Error, "full") {
			t.Errorf("%+v", s)
		}
		if ready, _ := b.Ready(t.Context()); ready {
			t.Error("ready, though its map lacks entries")
		}
		for i := range 5 {
			if err := b.Map.Remove(nodetest.Number(nodetest.SomeKey(t, b.Map, i)), 0); err != nil {
				t.Fatal(err)
			}
		}
		r.Converge(t, time.Minute)
		if n := a.Map.Len(); n != 10 {
			t.Errorf("%d elements, want 10", n)
		}
	})
}

// TestDirections checks that a send-only member never writes its kernel map, and that a receive-only member sends nothing and
// undoes local changes.
func TestDirections(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, nodetest.LAN)
		sendConfig, kernel, m := r.Prepare(0, mapwatch.Shape{})
		sendConfig.Maps[0].Direction = node.DirectionSend
		sender := r.Start(sendConfig, kernel, m)
		receiveConfig, kernel, m := r.Prepare(1, mapwatch.Shape{})
		receiveConfig.Maps[0].Direction = node.DirectionReceive
		receiver := r.Start(receiveConfig, kernel, m)
		both := r.Add()
		nodetest.Pass(3 * time.Second)
		sender.Write(t, 1, 1)
		both.Write(t, 2, 2)
		receiver.Write(t, 3, 3)
		nodetest.Pass(2 * time.Second)
		receiver.Write(t, 1, 111)
		nodetest.Pass(2 * time.Minute)
		if n := sender.Map.Len(); n != 1 {
			t.Errorf("the sender's map has %d elements, want its own one", n)
		}
		if n := both.Map.Len(); n != 2 {
			t.Errorf("%d elements, want those of sender and both", n)
		}
		if v, _ := receiver.Map.Get(nodetest.Number(1)); string(v) != string(nodetest.Number(1)) {
			t.Errorf("the receiver's change was not undone: %x", v)
		}
	})
}

func entryOf(t *testing.T, n *nodetest.Member, key int) (e crdt.Entry) {
	t.Helper()
	err := n.Read(t.Context(), "flows", func(s *crdt.Store) {
		e, _ = s.Get(nodetest.Number(key))
		e.Key, e.Value = bytes.Clone(e.Key), bytes.Clone(e.Value)
	})
	if err != nil || e.Key == nil {
		t.Fatalf("no entry for key %d: %v", key, err)
	}
	return e
}

func TestDuplicateNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, nodetest.LAN)
		r.Add()
		r.Add()
		nodetest.Pass(20 * time.Second)
		config, kernel, _ := r.Prepare(2, mapwatch.Shape{})
		config.Node = "n1"
		clone, err := node.New(config)
		if err != nil {
			t.Fatal(err)
		}
		if err := clone.Run(t.Context()); !errors.Is(err, gossip.ErrDuplicateNode) {
			t.Errorf("error %v, want ErrDuplicateNode", err)
		}
		kernel.Close()
	})
}

// TestLeaveHandsOver checks that a write just before an orderly stop reaches the other members.
func TestLeaveHandsOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, nodetest.LAN)
		a, b := r.Add(), r.Add()
		nodetest.Pass(3 * time.Second)
		for i := range 500 {
			b.Write(t, i, i)
		}
		begin := time.Now()
		b.Stop()
		err := <-b.Ended
		b.Ended <- err // for the rig
		if err != nil || time.Since(begin) > 10*time.Second {
			t.Errorf("left with %v after %v", err, time.Since(begin))
		}
		nodetest.Pass(time.Second)
		if n := a.Map.Len(); n != 500 {
			t.Errorf("%d of 500 entries were handed over", n)
		}
	})
}

func TestStoppedNodeAnswers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, nodetest.LAN)
		config, kernel, _ := r.Prepare(0, mapwatch.Shape{})
		n, err := node.New(config)
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if err := n.Run(ctx); err != nil {
			t.Error(err)
		}
		if _, err := n.Maps(t.Context()); !errors.Is(err, node.ErrStopped) {
			t.Errorf("error %v, want ErrStopped", err)
		}
		kernel.Close()
	})
}
