package node

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip/simnet"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/need"
	testseed "github.com/mapgossip/mapgossip/test/seed"
)

// caches is a rig whose nodes have LRU maps, and default options for tombstones.
type caches struct {
	*rig
	hosts int // so far
	flows int // likewise; the key of the next one
}

func newCaches(t *testing.T) *caches {
	return &caches{rig: newRig(t, 1, simnet.Link{Delay: time.Millisecond})}
}

// host prepares one more host with a disk.
func (c *caches) host(maxEntries int) *lasting {
	c.hosts++
	l := c.prepareLastingOf(c.prepare(c.hosts-1, mapwatch.Shape{Type: mapwatch.TypeLRUHash, MaxEntries: maxEntries}))
	l.config.TombstoneMinAge, l.config.ForgetAfter = DefaultTombstoneMinAge, DefaultForgetAfter
	return l
}

// join starts one more host.
func (c *caches) join(maxEntries int) *lasting {
	l := c.host(maxEntries)
	l.up()
	pass(3 * time.Second)
	return l
}

// see gives a host new flows, and calls meanwhile after each ten.
func (c *caches) see(l *lasting, flows int, meanwhile ...func()) {
	for range flows / 10 {
		for range 10 {
			l.write(c.t, c.flows, c.flows)
			c.flows++
			time.Sleep(time.Microsecond)
		}
		pass(200 * time.Millisecond)
		for _, f := range meanwhile {
			f()
		}
	}
}

// wantLatest fails unless a host's kernel map has so many of the latest flows.
func (c *caches) wantLatest(l *lasting, flows int) {
	c.t.Helper()
	for key := c.flows - flows; key < c.flows; key++ {
		if _, there := l.m.Get(number(key)); !there {
			c.t.Fatalf("%s lacks flow %d of %d", l.config.Node, key, c.flows)
		}
	}
}

// wantAtRest fails unless all stores are equal and within the bound, and nothing is sent or written any more.
func (c *caches) wantAtRest(maxEntries int) {
	c.t.Helper()
	pass(15 * time.Second)
	work := func() (sum uint64) {
		for _, n := range c.nodes {
			counters := n.state(c.t).Counters
			sum += n.network(c.t).SyncSessions + counters.Local + counters.Refreshed + counters.Applied
		}
		return sum
	}
	before := work()
	pass(DefaultScanInterval + 5*time.Second)
	if after := work(); after != before {
		c.t.Errorf("%d sessions, versions and writes without any change", after-before)
	}
	for _, n := range c.nodes {
		s := n.state(c.t)
		kept := max(0, n.m.Len()-(s.Entries-s.Evicted)) // elements of dropped entries: each has its tombstone
		if s.Entries+s.Tombstones-kept > 2*maxEntries || s.Digest != c.nodes[0].state(c.t).Digest {
			c.t.Errorf("%s has %d entries and %d tombstones, digest %s", n.name, s.Entries, s.Tombstones, s.Digest)
		}
	}
}

// TestCachesOfPastHosts: hosts come, see flows and go, with or without a goodbye. The stores stay within their bound, and a
// new host gets the latest flows.
func TestCachesOfPastHosts(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for name, kill := range map[string]bool{"stopped": false, "killed": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCaches(t)
				a, _ := c.join(lruEntries), c.join(lruEntries)
				for range 5 {
					l := c.join(lruEntries)
					c.see(l, 90)
					l.down(kill)
					if s := a.state(t); s.Entries > 2*lruEntries {
						t.Fatalf("%d entries after %d flows", s.Entries, c.flows)
					}
				}
				pass(tombstoneWait)
				c.wantLatest(c.join(lruEntries), 80)
				c.wantAtRest(lruEntries)
				if s, err := a.Status(t.Context()); err != nil || !kill && !s.InSync {
					t.Errorf("not in sync: %+v, %v", s.Members, err)
				}
			})
		})
	}
}

// TestFullCacheStaysInSync: at no moment does a host miss entries while flows come, and its agent writes each one once.
func TestFullCacheStaysInSync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCaches(t)
		a, b := c.join(lruEntries), c.join(lruEntries)
		c.see(a, 5*lruEntries, func() {
			if s, err := b.Status(t.Context()); err != nil || !s.InSync || !s.Ready {
				t.Fatalf("after %d flows: %+v, %v", c.flows, s.Members, err)
			}
		})
		if applied := b.state(t).Counters.Applied; applied != 5*lruEntries {
			t.Errorf("%d writes of %d flows", applied, c.flows)
		}
	})
}

// TestRehearseFullCache: entries that are too old for any map end no connection.
func TestRehearseFullCache(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCaches(t)
		a, b := c.join(lruEntries), c.join(lruEntries)
		standby := c.host(lruEntries)
		standby.config.Maps[0].Apply = ApplyTakeover
		standby.up()
		c.see(a, 2*lruEntries)
		pass(2 * time.Second)
		for _, l := range []*lasting{b, standby} {
			r := l.rehearse(t, "n0")
			if r.Total != lruEntries || slices.ContainsFunc(r.Obstacles, func(o Obstacle) bool { return o.Kind == ObstacleRoom }) {
				t.Errorf("%s: %+v", l.config.Node, r)
			}
		}
	})
}

// TestRecentEvictionIsMissed: a full map that evicts a recent entry is not in sync, until that entry is old.
func TestRecentEvictionIsMissed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCaches(t)
		a, b := c.join(lruEntries), c.join(lruEntries)
		c.see(a, 3*lruEntries)
		if err := b.m.Evict(number(c.flows-5), 0); err != nil {
			t.Fatal(err)
		}
		c.wantSync(t, false, "n1", "evicted 1 of the entries")
		c.see(a, lruEntries/2)
		c.wantSync(t, true, "", "")
	})
}

// TestLongLivedFlow: a flow that only lookups of one host use stays in all kernel maps, whoever wrote it. Once it is
// idle, it goes like any other.
func TestLongLivedFlow(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for name, user := range map[string]int{"on its first host": 0, "after a failover": 1} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCaches(t)
				hosts := []*lasting{c.join(lruEntries), c.join(lruEntries), c.join(lruEntries)}
				use := func() {
					if !hosts[user].m.Use(number(0)) {
						t.Fatalf("after %d flows, the host that uses the element has lost it", c.flows)
					}
				}
				c.see(hosts[0], 3*lruEntries/2, use)
				c.see(hosts[0], 4*lruEntries, use, func() {
					if _, there := hosts[2].m.Get(number(0)); !there {
						t.Fatalf("after %d flows, another host lacks the element", c.flows)
					}
				})
				if _, there := c.join(lruEntries).m.Get(number(0)); !there {
					t.Error("a new host lacks the element")
				}
				c.see(hosts[0], 4*lruEntries)
				c.wantAtRest(lruEntries)
				if e, err := hosts[2].Entry(t.Context(), "flows", number(0)); err == nil && e.Value != "" {
					t.Errorf("the idle flow is still known: %+v", e)
				}
			})
		})
	}
}

// TestDropDeletesNoElement: the others drop all flows of a host whose kernel map gets no others. It keeps the elements,
// and its scans do not publish them again.
func TestDropDeletesNoElement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCaches(t)
		a, sender := c.join(lruEntries), c.host(lruEntries)
		sender.config.Maps[0].Direction = DirectionSend
		sender.up()
		pass(3 * time.Second)
		c.see(sender, 20)
		c.see(a, 3*lruEntries)
		c.wantAtRest(lruEntries)
		if s := sender.state(t); sender.m.Len() != 20 || s.Counters.Local != 20 {
			t.Errorf("%d elements, %d local changes", sender.m.Len(), s.Counters.Local)
		}
		if err := sender.m.Poke(number(3), number(33)); err != nil {
			t.Fatal(err)
		}
		pass(DefaultScanInterval + 5*time.Second)
		if value, _ := a.m.Get(number(3)); string(value) != string(number(33)) {
			t.Errorf("the change of a kept element has not arrived: %x", value)
		}
	})
}

// TestReturnAfterDrops: while an agent is down, the others drop its flows and forget that. Its host still uses one.
func TestReturnAfterDrops(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		c := newCaches(t)
		a, b := c.join(2*lruEntries), c.join(2*lruEntries)
		other := c.join(2 * lruEntries)
		c.see(b, 20)
		pass(10 * time.Second)
		b.down(false)
		c.see(a, 8*lruEntries)
		for key := 20; key < c.flows-50; key++ { // so that the flows that b gets evict none of its own
			_ = a.m.Remove(number(key), 0) // it has evicted most
		}
		pass(20 * time.Second)
		other.down(false)
		a.down(false)
		a.up()
		pass(5 * time.Second)
		b.up()
		c.wantAtRest(2 * lruEntries)
		for key := range 20 {
			if !b.m.Use(number(key)) {
				t.Fatalf("element %d is deleted", key)
			}
		}
		c.see(a, 4*lruEntries, func() { b.m.Use(number(7)) })
		if !a.m.Use(number(7)) {
			t.Error("the other host lacks the flow that is in use")
		}
	})
}

// TestCachesOfTwoSizes: the stores keep what the larger map holds. The host with the smaller one is not in sync, on standby
// or not, once the larger one holds more than it can.
func TestCachesOfTwoSizes(t *testing.T) {
	need.Long(t)
	for apply, reason := range map[Apply]string{"": "evicted 200 of the entries", ApplyTakeover: "lacks 200 of the entries"} {
		t.Run("apply="+string(apply), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCaches(t)
				large, small := c.join(3*lruEntries), c.host(lruEntries)
				small.config.Maps[0].Apply = apply
				small.up()
				c.see(large, lruEntries)
				c.wantSync(t, true, "", "")
				c.see(large, 6*lruEntries)
				c.wantSync(t, false, "n1", reason)
				small.down(true)
				small.up()
				c.wantAtRest(3 * lruEntries)
				c.wantLatest(c.join(3*lruEntries), 240)
			})
		})
	}
}

// TestFullCachesAtFirstStart: hosts start with full maps of different flows. No one knows which of them are recent.
func TestFullCachesAtFirstStart(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		c := newCaches(t)
		for i := range 4 {
			l := c.host(lruEntries)
			for key := range lruEntries {
				l.write(t, 1000*i+key, key)
			}
			l.up()
		}
		pass(tombstoneWait)
		c.wantAtRest(lruEntries)
		c.wantSync(t, true, "", "")
		for _, n := range c.nodes {
			if s := n.state(t); n.m.Len() != lruEntries || s.Entries < lruEntries {
				t.Errorf("%s has %d elements and %d entries", n.name, n.m.Len(), s.Entries)
			}
		}
	})
}

// TestCacheLaws: whatever happens to hosts whose programs only insert and look up, no kernel map loses an element but
// by eviction. In the end the stores are equal and within their bound, and a host with the largest map is fit.
func TestCacheLaws(t *testing.T) {
	need.Long(t)
	t.Parallel()
	stories := uint64(1)
	if long() {
		stories = 100
	}
	for seed := range testseed.Range(stories) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { cacheStory(t, rand.New(rand.NewPCG(seed, 0))) })
		})
	}
}

func cacheStory(t *testing.T, random *rand.Rand) {
	c := newCaches(t)
	var hosts []*lasting
	for _, size := range []int{lruEntries, lruEntries, lruEntries / (1 + random.IntN(2))} {
		l := c.host(size)
		if random.IntN(3) == 0 {
			l.kernel.LimitCapture(mapwatch.ModeScan, "no trampolines")
		}
		l.up()
		hosts = append(hosts, l)
	}
	pass(3 * time.Second)
	elements := make([]int, len(hosts))
	useAndCheck := func() {
		for i, l := range hosts {
			for key := range 5 {
				l.m.Use(number(10*i + key))
			}
			if l.m.Len() < elements[i] {
				t.Fatalf("%s has %d elements, and had %d", l.config.Node, l.m.Len(), elements[i])
			}
			elements[i] = l.m.Len()
		}
	}
	for range 8 {
		at := random.IntN(len(hosts))
		undo := func() {}
		switch random.IntN(3) {
		case 0:
			hosts[at].down(random.IntN(2) == 0)
			undo = hosts[at].up
		case 1:
			c.net.Partition([]string{hosts[at].addr}, []string{hosts[(at+1)%3].addr, hosts[(at+2)%3].addr})
			undo = c.net.Heal
		}
		c.see(hosts[random.IntN(len(hosts))], random.IntN(3*lruEntries), useAndCheck)
		pass(time.Duration(random.IntN(20)) * time.Second)
		undo()
		for range 1 + random.IntN(20) {
			pass(200 * time.Millisecond)
			useAndCheck()
		}
	}
	pass(tombstoneWait)
	c.wantAtRest(lruEntries)
	useAndCheck()
	c.see(hosts[0], lruEntries/2, useAndCheck)
	pass(5 * time.Second)
	for _, l := range hosts[:2] {
		s, err := l.Status(t.Context())
		if err != nil || slices.ContainsFunc(s.Members, func(m Member) bool { return m.Self && !m.InSync }) {
			t.Errorf("%s: %+v, %v", l.config.Node, s.Members, err)
		}
	}
}

// TestCachesOfChangingHosts: hosts come, see flows, restart, stop and crash around full maps, and one of them keeps a few
// connections in use. No kernel map loses an element but by eviction, the stores stay within their bound, and each
// new host gets the latest flows and those in use.
func TestCachesOfChangingHosts(t *testing.T) {
	need.Long(t)
	stories := uint64(1)
	if long() {
		stories = 60
	}
	for seed := range testseed.Range(stories) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { changingHostsStory(t, rand.New(rand.NewPCG(seed, 0))) })
		})
	}
}

func changingHostsStory(t *testing.T, random *rand.Rand) {
	const inUse = 5
	c := newCaches(t)
	seed := c.join(lruEntries)
	living := []*lasting{seed, c.join(lruEntries)}
	c.see(living[random.IntN(2)], lruEntries/2)
	elements := make(map[*lasting]int)
	useAndCheck := func() {
		for key := range inUse {
			if !seed.m.Use(number(key)) {
				t.Fatalf("after %d flows, the host that uses flow %d has lost it", c.flows, key)
			}
		}
		for _, l := range living {
			if entries := l.state(t).Entries; l.m.Len() < elements[l] || entries > 2*lruEntries {
				t.Fatalf("%s has %d entries and %d elements, and had %d elements", l.config.Node, entries, l.m.Len(), elements[l])
			}
			elements[l] = l.m.Len()
		}
	}
	useAndCheck()
	for range 5 {
		c.see(living[random.IntN(len(living))], lruEntries+random.IntN(lruEntries), useAndCheck)
		at := 1 + random.IntN(len(living)-1)
		living[at].down(random.IntN(2) == 0)
		if random.IntN(3) == 0 {
			c.see(seed, random.IntN(lruEntries), func() {
				for key := range inUse {
					seed.m.Use(number(key))
				}
			})
			living[at].up()
		} else {
			living = slices.Delete(living, at, at+1)
		}
		pass(time.Duration(random.IntN(20)) * time.Second)
		l := c.join(lruEntries)
		living = append(living, l)
		pass(2 * time.Second)
		c.wantLatest(l, lruEntries*3/4)
		for key := range inUse {
			if _, there := l.m.Get(number(key)); !there {
				t.Fatalf("after %d flows, %s lacks flow %d, which is in use", c.flows, l.config.Node, key)
			}
		}
	}
	pass(tombstoneWait)
	c.wantAtRest(lruEntries)
}

// tombstoneWait is how long a Node keeps the tombstones of a map that has too many of them.
const tombstoneWait = time.Minute
