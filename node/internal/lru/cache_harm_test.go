package lru_test

import (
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

// wantValue fails unless the kernel maps of some hosts have a value at a key.
func (c *caches) wantValue(key, value int, hosts ...*nodetest.Host) {
	c.T.Helper()
	for _, l := range hosts {
		if got, _ := l.Map.Get(nodetest.Number(key)); string(got) != string(nodetest.Number(value)) {
			c.T.Errorf("%s has %x at key %d, want %x", l.Config.Node, got, key, nodetest.Number(value))
		}
	}
}

// TestRestartWithKeptElement restarts an agent whose kernel map still has an element whose entry was
// dropped from the store. The agent must not mistake that element for a change during the downtime.
func TestRestartWithKeptElement(t *testing.T) {
	need.Long(t)
	for name, kill := range map[string]bool{"stopped": false, "killed": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCaches(t)
				a, b := c.join(nodetest.LRUEntries), c.join(nodetest.LRUEntries)
				c.see(a, 60)
				use := func() {
					for key := range 60 {
						b.Map.Use(nodetest.Number(key))
					}
				}
				kept := -1
				for i := 0; i < 60 && kept < 0; i++ {
					c.see(a, 10, use)
					for key := range 60 {
						if e, err := b.Entry(t.Context(), "flows", nodetest.Number(key)); err == nil && e.Deleted {
							kept = key
						}
					}
				}
				if kept < 0 {
					t.Fatal("nothing kept")
				}
				nodetest.Pass(30 * time.Second)
				b.Down(kill)
				a.Write(t, kept, 4711)
				nodetest.Pass(5 * time.Second)
				b.Up()
				nodetest.Pass(20 * time.Second)
				c.wantValue(kept, 4711, a, b)
				if local := b.MapStatus(t).Counters.Local; local > 0 {
					t.Errorf("%d local changes on a host whose program made none", local)
				}
			})
		})
	}
}

// TestNoRenewalOverUnseenWrite lets one host only look elements up during a partition, while the other
// host writes or deletes them. The lookups must not undo those changes when the partition heals.
func TestNoRenewalOverUnseenWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCaches(t)
		a, b := c.join(nodetest.LRUEntries), c.join(nodetest.LRUEntries)
		c.see(a, 10)
		c.Net.Partition([]string{a.Addr}, []string{b.Addr})
		nodetest.Pass(30 * time.Second)
		b.Write(t, 3, 4711)
		if err := b.Map.Remove(nodetest.Number(4), 0); err != nil {
			t.Fatal(err)
		}
		use := func() {
			a.Map.Use(nodetest.Number(3))
			a.Map.Use(nodetest.Number(4))
			b.Map.Use(nodetest.Number(3))
		}
		c.see(a, 3*nodetest.LRUEntries/2, use)
		c.Net.Heal()
		c.see(a, 3*nodetest.LRUEntries, use)
		nodetest.Pass(20 * time.Second)
		c.wantValue(3, 4711, b)
		if _, there := b.Map.Get(nodetest.Number(4)); there {
			t.Error("the delete is undone")
		}
	})
}

// TestUnrecordedDeleteStays checks that the agent does not restore a deleted element just because
// other flows have come and gone. Without hooks, a delete in a full map looks like an eviction.
func TestUnrecordedDeleteStays(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCaches(t)
		a, b := c.join(nodetest.LRUEntries), c.host(nodetest.LRUEntries)
		b.Kernel.LimitCapture(mapwatch.ModeScan, "no trampolines")
		b.Up()
		nodetest.Pass(3 * time.Second)
		c.see(a, 2*nodetest.LRUEntries)
		ended := c.flows - 5
		for range 5 {
			c.see(a, 10)
			for key := c.flows - 10; key < c.flows; key++ {
				if err := a.Map.Remove(nodetest.Number(key), 0); err != nil {
					t.Fatal(err)
				}
			}
		}
		nodetest.Pass(time.Second)
		if err := b.Map.Remove(nodetest.Number(ended), 0); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(node.DefaultScanInterval + 5*time.Second)
		if _, there := b.Map.Get(nodetest.Number(ended)); there {
			t.Error("the delete is undone")
		}
	})
}

// TestReturnToNewHost stops a host's agent, and lets another member drop the entries of that host's
// flows. When the agent returns, its only peer is a new member, which joined after the drops and
// whose map is not full. The host must keep its flows.
func TestReturnToNewHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCaches(t)
		join := func(size int) *nodetest.Host {
			l := c.host(size)
			l.Config.TombstoneMinAge = time.Minute
			l.Up()
			nodetest.Pass(3 * time.Second)
			return l
		}
		a, b := join(nodetest.LRUEntries), join(4*nodetest.LRUEntries)
		c.see(b, 20)
		nodetest.Pass(10 * time.Second)
		b.Down(false)
		nodetest.Pass(2 * time.Minute)
		c.see(a, 4*nodetest.LRUEntries)
		nodetest.Pass(3 * time.Minute)
		n := join(4 * nodetest.LRUEntries)
		nodetest.Pass(30 * time.Second)
		a.Down(false)
		b.Config.Join = []string{n.Addr}
		b.Up()
		nodetest.Pass(40 * time.Second)
		for key := range 20 {
			if !b.Map.Use(nodetest.Number(key)) {
				t.Fatalf("element %d is deleted", key)
			}
		}
	})
}

// TestSmallCacheBesideNewLargeOne checks that a member with a small map drops no entries while it
// does not know the map size of a new member.
func TestSmallCacheBesideNewLargeOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCaches(t)
		small, large := c.join(nodetest.LRUEntries), c.host(5*nodetest.LRUEntries)
		large.Up()
		for key := range 4 * nodetest.LRUEntries {
			large.Write(t, key, key)
		}
		nodetest.Pass(10 * time.Second)
		if got := small.MapStatus(t).Entries; got != 4*nodetest.LRUEntries {
			t.Errorf("the store has %d of the %d entries that the large map holds", got, 4*nodetest.LRUEntries)
		}
		c.WantSync(t, false, "n0", "evicted 300 of the entries")
	})
}

// TestDropOfEntriesOfOneScan checks that the entries of one scan are not all dropped together,
// although they have one wall time.
func TestDropOfEntriesOfOneScan(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCaches(t)
		a, b := c.host(nodetest.LRUEntries), c.host(nodetest.LRUEntries)
		for _, l := range []*nodetest.Host{a, b} {
			l.Config.Capture = mapwatch.ModeScan
			l.Up()
		}
		nodetest.Pass(5 * time.Second)
		for key := range nodetest.LRUEntries {
			a.Write(t, key, key)
			b.Write(t, nodetest.LRUEntries+key, key)
		}
		nodetest.Pass(20 * time.Second)
		if got := a.MapStatus(t).Entries; got <= nodetest.LRUEntries || got >= 2*nodetest.LRUEntries {
			t.Errorf("the store has %d entries, want between one and two maps of %d", got, nodetest.LRUEntries)
		}
	})
}

// hashFallback starts one more host whose program looks for the flows of others in a map that
// cannot evict.
func (c *caches) hashFallback() (*nodetest.Host, *fake.Map) {
	l := c.host(nodetest.LRUEntries)
	shape := mapwatch.Shape{Target: nodetest.OthersPin, Type: mapwatch.TypeHash, KeyBytes: len(nodetest.Number(0)), ValueBytes: len(nodetest.Number(0)), MaxEntries: nodetest.LRUEntries}
	fallback := l.Kernel.AddMap(shape)
	l.Config.Maps[0].Into = nodetest.OthersPin
	l.Up()
	nodetest.Pass(3 * time.Second)
	return l, fallback
}

// TestHashFallbackAfterFailover checks that a dead host's flows stay in a fallback map of type
// hash. The agent cannot tell which elements of such a map programs still look up.
func TestHashFallbackAfterFailover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCaches(t)
		a, _ := c.hashFallback()
		b, fallback := c.hashFallback()
		c.see(a, 10)
		a.Down(true)
		c.see(b, 5*nodetest.LRUEntries)
		for key := range 10 {
			if _, there := fallback.Get(nodetest.Number(key)); !there {
				t.Errorf("flow %d is deleted", key)
			}
		}
	})
}

// TestHashFallbackGetsRoom checks that the agent deletes a flow from a hash fallback map if the
// flow's original host evicted it long ago. An element that a program has changed must stay.
func TestHashFallbackGetsRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCaches(t)
		a, _ := c.hashFallback()
		_, fallback := c.hashFallback()
		c.see(a, 10)
		if err := fallback.Poke(nodetest.Number(3), nodetest.Number(33)); err != nil {
			t.Fatal(err)
		}
		c.see(a, 5*nodetest.LRUEntries, func() { a.Map.Use(nodetest.Number(5)) })
		for key := range 10 {
			if _, there := fallback.Get(nodetest.Number(key)); there != (key == 3 || key == 5) {
				t.Errorf("flow %d is there: %t", key, there)
			}
		}
	})
}

// TestPortsOfLongLivedFlows checks that the standby never frees the port of a connection that is
// still in the active host's kernel map, even if long-lived connections fill most of that map.
func TestPortsOfLongLivedFlows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		add := func() *nodetest.Router {
			c, kernel, m := r.Prepare(len(r.Members), mapwatch.Shape{Type: mapwatch.TypeLRUHash, KeyBytes: 2, ValueBytes: 4, MaxEntries: nodetest.LRUEntries})
			c.Maps[0].Free, c.Maps[0].Apply = nodetest.PortsPin+"=key+0x0000", node.ApplyTakeover
			h := &nodetest.Router{Host: r.HostOf(c, kernel, m), Size: 5 * nodetest.LRUEntries, List: mapwatch.TypeQueue}
			h.LoadPorts()
			h.Up()
			return h
		}
		active, standby := add(), add()
		nodetest.Pass(5 * time.Second)
		active.GiveRole(t, node.RoleActive)
		var long [][]byte
		for client := range uint32(nodetest.LRUEntries * 4 / 5) {
			long = append(long, active.Connect(t, client))
		}
		for range 3 * nodetest.LRUEntries / 10 {
			for range 10 {
				active.Connect(t, 7)
				time.Sleep(time.Microsecond)
			}
			nodetest.Pass(time.Second)
			for _, key := range long {
				active.Map.Use(key)
			}
			for _, port := range standby.Ports.Free() {
				if _, inUse := active.Map.Get(port[:2]); inUse {
					t.Fatalf("port %x is in use, and free on standby", port[:2])
				}
			}
		}
		if s := standby.MapStatus(t); s.Entries > 5*nodetest.LRUEntries/2 {
			t.Errorf("%d entries", s.Entries)
		}
	})
}

// TestLongLivedFlowsBesideDeadMember checks that flows in use reach the living members while the
// cluster still waits for a dead member.
func TestLongLivedFlowsBesideDeadMember(t *testing.T) {
	need.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const long = 10
		c := newCaches(t)
		user, dead, other, standby := c.join(nodetest.LRUEntries), c.join(nodetest.LRUEntries), c.join(nodetest.LRUEntries), c.host(nodetest.LRUEntries)
		standby.Config.Maps[0].Apply = node.ApplyTakeover
		standby.Up()
		c.see(dead, long)
		dead.Down(true)
		nodetest.Pass(30 * time.Second)
		use := func() {
			for key := range long {
				user.Map.Use(nodetest.Number(key))
			}
		}
		wantAll := func(l *nodetest.Host) {
			t.Helper()
			for key := range long {
				if _, there := l.Map.Get(nodetest.Number(key)); !there {
					t.Fatalf("after %d flows, %s lacks flow %d", c.flows, l.Config.Node, key)
				}
			}
		}
		c.see(user, 3*nodetest.LRUEntries/2, use)
		c.see(user, 3*nodetest.LRUEntries, use, func() { wantAll(other) })
		wantAll(c.join(nodetest.LRUEntries))
		standby.GiveRole(t, node.RoleActive)
		wantAll(standby)

		c.see(user, 4*nodetest.LRUEntries)
		nodetest.Pass(tombstoneWait)
		c.wantAtRest(nodetest.LRUEntries)
		if e, err := other.Entry(t.Context(), "flows", nodetest.Number(0)); err == nil && e.Value != "" {
			t.Errorf("the idle flow is still known: %+v", e)
		}
	})
}

// TestWriteOfDroppedKeyWhileDown checks that a key is replicated if a program inserts it again
// after its entry was dropped, while no agent runs.
func TestWriteOfDroppedKeyWhileDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCaches(t)
		a, b := c.join(nodetest.LRUEntries), c.join(nodetest.LRUEntries)
		c.see(a, 7*nodetest.LRUEntries/4)
		nodetest.Pass(time.Second)
		if e, err := b.Entry(t.Context(), "flows", nodetest.Number(0)); err != nil || !e.Deleted {
			t.Fatalf("no drop: %+v, %v", e, err)
		}
		b.Down(false)
		b.Write(t, 0, 4711)
		b.Up()
		nodetest.Pass(10 * time.Second)
		c.wantValue(0, 4711, a, b)
	})
}
