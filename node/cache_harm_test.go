package node

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip/simnet"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/test/need"
)

// wantValue fails unless the kernel maps of some hosts have a value at a key.
func (c *caches) wantValue(key, value int, hosts ...*lasting) {
	c.t.Helper()
	for _, l := range hosts {
		if got, _ := l.m.Get(number(key)); string(got) != string(number(value)) {
			c.t.Errorf("%s has %x at key %d, want %x", l.config.Node, got, key, number(value))
		}
	}
}

// TestRestartWithKeptElement: the element of a dropped entry is no change that a program made while the agent was down.
func TestRestartWithKeptElement(t *testing.T) {
	need.Long(t)
	for name, kill := range map[string]bool{"stopped": false, "killed": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCaches(t)
				a, b := c.join(lruEntries), c.join(lruEntries)
				c.see(a, 60)
				use := func() {
					for key := range 60 {
						b.m.Use(number(key))
					}
				}
				kept := -1
				for i := 0; i < 60 && kept < 0; i++ {
					c.see(a, 10, use)
					for key := range 60 {
						if e, err := b.Entry(t.Context(), "flows", number(key)); err == nil && e.Deleted {
							kept = key
						}
					}
				}
				if kept < 0 {
					t.Fatal("nothing kept")
				}
				pass(30 * time.Second)
				b.down(kill)
				a.write(t, kept, 4711)
				pass(5 * time.Second)
				b.up()
				pass(20 * time.Second)
				c.wantValue(kept, 4711, a, b)
				if local := b.state(t).Counters.Local; local > 0 {
					t.Errorf("%d local changes on a host whose program made none", local)
				}
			})
		})
	}
}

// TestNoRenewalOverUnseenWrite: a host that only looks an element up does not win over a write behind a partition.
func TestNoRenewalOverUnseenWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCaches(t)
		a, b := c.join(lruEntries), c.join(lruEntries)
		c.see(a, 10)
		c.net.Partition([]string{a.addr}, []string{b.addr})
		pass(30 * time.Second)
		b.write(t, 3, 4711)
		if err := b.m.Remove(number(4), 0); err != nil {
			t.Fatal(err)
		}
		use := func() {
			a.m.Use(number(3))
			a.m.Use(number(4))
			b.m.Use(number(3))
		}
		c.see(a, 3*lruEntries/2, use)
		c.net.Heal()
		c.see(a, 3*lruEntries, use)
		pass(20 * time.Second)
		c.wantValue(3, 4711, b)
		if _, there := b.m.Get(number(4)); there {
			t.Error("the delete is undone")
		}
	})
}

// TestUnrecordedDeleteStays: without hooks, a delete in a full map looks like an eviction. Flows that came and went since
// are no reason to write the entry again.
func TestUnrecordedDeleteStays(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCaches(t)
		a, b := c.join(lruEntries), c.host(lruEntries)
		b.kernel.LimitCapture(mapwatch.ModeScan, "no trampolines")
		b.up()
		pass(3 * time.Second)
		c.see(a, 2*lruEntries)
		ended := c.flows - 5
		for range 5 {
			c.see(a, 10)
			for key := c.flows - 10; key < c.flows; key++ {
				if err := a.m.Remove(number(key), 0); err != nil {
					t.Fatal(err)
				}
			}
		}
		pass(time.Second)
		if err := b.m.Remove(number(ended), 0); err != nil {
			t.Fatal(err)
		}
		pass(DefaultScanInterval + 5*time.Second)
		if _, there := b.m.Get(number(ended)); there {
			t.Error("the delete is undone")
		}
	})
}

// TestReturnToNewHost: while an agent is down, its flows are dropped. It returns to a host that has seen no drop, and whose
// map is not full.
func TestReturnToNewHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCaches(t)
		join := func(size int) *lasting {
			l := c.host(size)
			l.config.TombstoneMinAge = time.Minute
			l.up()
			pass(3 * time.Second)
			return l
		}
		a, b := join(lruEntries), join(4*lruEntries)
		c.see(b, 20)
		pass(10 * time.Second)
		b.down(false)
		pass(2 * time.Minute)
		c.see(a, 4*lruEntries)
		pass(3 * time.Minute)
		n := join(4 * lruEntries)
		pass(30 * time.Second)
		a.down(false)
		b.config.Join = []string{n.addr}
		b.up()
		pass(40 * time.Second)
		for key := range 20 {
			if !b.m.Use(number(key)) {
				t.Fatalf("element %d is deleted", key)
			}
		}
	})
}

// TestSmallCacheBesideNewLargeOne: a member drops nothing by its own size while it does not know that of another member.
func TestSmallCacheBesideNewLargeOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCaches(t)
		small, large := c.join(lruEntries), c.host(5*lruEntries)
		large.up()
		for key := range 4 * lruEntries {
			large.write(t, key, key)
		}
		pass(10 * time.Second)
		if got := small.state(t).Entries; got != 4*lruEntries {
			t.Errorf("the store has %d of the %d entries that the large map holds", got, 4*lruEntries)
		}
		c.wantSync(t, false, "n0", "evicted 300 of the entries")
	})
}

// TestDropOfEntriesOfOneScan: the entries that one scan finds have one wall time. They are not dropped all together.
func TestDropOfEntriesOfOneScan(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCaches(t)
		a, b := c.host(lruEntries), c.host(lruEntries)
		for _, l := range []*lasting{a, b} {
			l.config.Capture = mapwatch.ModeScan
			l.up()
		}
		pass(5 * time.Second)
		for key := range lruEntries {
			a.write(t, key, key)
			b.write(t, lruEntries+key, key)
		}
		pass(20 * time.Second)
		if got := a.state(t).Entries; got <= lruEntries || got >= 2*lruEntries {
			t.Errorf("the store has %d entries, want between one and two maps of %d", got, lruEntries)
		}
	})
}

// hashFallback starts one more host whose program looks for the flows of others in a map that cannot evict.
func (c *caches) hashFallback() (*lasting, *fake.Map) {
	l := c.host(lruEntries)
	shape := mapwatch.Shape{Target: othersPin, Type: mapwatch.TypeHash, KeyBytes: len(number(0)), ValueBytes: len(number(0)), MaxEntries: lruEntries}
	fallback := l.kernel.AddMap(shape)
	l.config.Maps[0].Into = othersPin
	l.up()
	pass(3 * time.Second)
	return l, fallback
}

// TestHashFallbackAfterFailover: lookups in a hash map leave no trace, so the flows of a dead host stay there.
func TestHashFallbackAfterFailover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCaches(t)
		a, _ := c.hashFallback()
		b, fallback := c.hashFallback()
		c.see(a, 10)
		a.down(true)
		c.see(b, 5*lruEntries)
		for key := range 10 {
			if _, there := fallback.Get(number(key)); !there {
				t.Errorf("flow %d is deleted", key)
			}
		}
	})
}

// TestHashFallbackGetsRoom: the agent removes its copies of the flows that their own host has evicted long ago. What a
// program has changed is not its copy.
func TestHashFallbackGetsRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCaches(t)
		a, _ := c.hashFallback()
		_, fallback := c.hashFallback()
		c.see(a, 10)
		if err := fallback.Poke(number(3), number(33)); err != nil {
			t.Fatal(err)
		}
		c.see(a, 5*lruEntries, func() { a.m.Use(number(5)) })
		for key := range 10 {
			if _, there := fallback.Get(number(key)); there != (key == 3 || key == 5) {
				t.Errorf("flow %d is there: %t", key, there)
			}
		}
	})
}

// TestPortsOfLongLivedFlows: however many connections the active host's kernel spares, their ports are not free on standby.
func TestPortsOfLongLivedFlows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		add := func() *router {
			c, kernel, m := r.prepare(len(r.nodes), mapwatch.Shape{Type: mapwatch.TypeLRUHash, KeyBytes: 2, ValueBytes: 4, MaxEntries: lruEntries})
			c.Maps[0].Free, c.Maps[0].Apply = portsPin+"=key+0x0000", ApplyTakeover
			h := &router{lasting: r.prepareLastingOf(c, kernel, m), size: 5 * lruEntries, list: mapwatch.TypeQueue}
			h.load()
			h.up()
			return h
		}
		active, standby := add(), add()
		pass(5 * time.Second)
		active.give(t, RoleActive)
		var long [][]byte
		for client := range uint32(lruEntries * 4 / 5) {
			long = append(long, active.connect(t, client))
		}
		for range 3 * lruEntries / 10 {
			for range 10 {
				active.connect(t, 7)
				time.Sleep(time.Microsecond)
			}
			pass(time.Second)
			for _, key := range long {
				active.m.Use(key)
			}
			for _, port := range standby.ports.Free() {
				if _, inUse := active.m.Get(port[:2]); inUse {
					t.Fatalf("port %x is in use, and free on standby", port[:2])
				}
			}
		}
		if s := standby.state(t); s.Entries > 5*lruEntries/2 {
			t.Errorf("%d entries", s.Entries)
		}
	})
}

// TestLongLivedFlowsBesideDeadMember: a dead member that still counts keeps no flow in use from the living ones.
func TestLongLivedFlowsBesideDeadMember(t *testing.T) {
	need.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const long = 10
		c := newCaches(t)
		user, dead, other, standby := c.join(lruEntries), c.join(lruEntries), c.join(lruEntries), c.host(lruEntries)
		standby.config.Maps[0].Apply = ApplyTakeover
		standby.up()
		c.see(dead, long)
		dead.down(true)
		pass(30 * time.Second)
		use := func() {
			for key := range long {
				user.m.Use(number(key))
			}
		}
		wantAll := func(l *lasting) {
			t.Helper()
			for key := range long {
				if _, there := l.m.Get(number(key)); !there {
					t.Fatalf("after %d flows, %s lacks flow %d", c.flows, l.config.Node, key)
				}
			}
		}
		c.see(user, 3*lruEntries/2, use)
		c.see(user, 3*lruEntries, use, func() { wantAll(other) })
		wantAll(c.join(lruEntries))
		standby.give(t, RoleActive)
		wantAll(standby)

		c.see(user, 4*lruEntries)
		pass(tombstoneWait)
		c.wantAtRest(lruEntries)
		if e, err := other.Entry(t.Context(), "flows", number(0)); err == nil && e.Value != "" {
			t.Errorf("the idle flow is still known: %+v", e)
		}
	})
}

// TestWriteOfDroppedKeyWhileDown: a program inserts a key again whose entry was dropped, while no agent runs.
func TestWriteOfDroppedKeyWhileDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCaches(t)
		a, b := c.join(lruEntries), c.join(lruEntries)
		c.see(a, 7*lruEntries/4)
		pass(time.Second)
		if e, err := b.Entry(t.Context(), "flows", number(0)); err != nil || !e.Deleted {
			t.Fatalf("no drop: %+v, %v", e, err)
		}
		b.down(false)
		b.write(t, 0, 4711)
		b.up()
		pass(10 * time.Second)
		c.wantValue(0, 4711, a, b)
	})
}
