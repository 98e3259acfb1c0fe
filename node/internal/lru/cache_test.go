package lru_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/status"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	testseed "github.com/mapgossip/mapgossip/test/seed"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// caches is a rig whose nodes have LRU maps, and default options for tombstones.
type caches struct {
	*nodetest.Rig
	hosts int // hosts prepared so far
	flows int // flows so far, and the key of the next flow
}

func newCaches(t *testing.T) *caches {
	return &caches{Rig: nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})}
}

// host prepares one more host with a disk.
func (c *caches) host(maxEntries int) *nodetest.Host {
	c.hosts++
	l := c.HostOf(c.Prepare(c.hosts-1, mapwatch.Shape{Type: mapwatch.TypeLRUHash, MaxEntries: maxEntries}))
	l.Config.TombstoneMinAge, l.Config.ForgetAfter = node.DefaultTombstoneMinAge, node.DefaultForgetAfter
	return l
}

// join starts one more host.
func (c *caches) join(maxEntries int) *nodetest.Host {
	l := c.host(maxEntries)
	l.Up()
	nodetest.Pass(3 * time.Second)
	return l
}

// see writes new flows into a host's kernel map. After every ten flows, it calls each of the given
// functions.
func (c *caches) see(l *nodetest.Host, flows int, meanwhile ...func()) {
	for range flows / 10 {
		for range 10 {
			l.Write(c.T, c.flows, c.flows)
			c.flows++
			time.Sleep(time.Microsecond)
		}
		nodetest.Pass(200 * time.Millisecond)
		for _, f := range meanwhile {
			f()
		}
	}
}

// wantLatest fails unless a host's kernel map has the given number of the latest flows.
func (c *caches) wantLatest(l *nodetest.Host, flows int) {
	c.T.Helper()
	for key := c.flows - flows; key < c.flows; key++ {
		if _, there := l.Map.Get(nodetest.Number(key)); !there {
			c.T.Fatalf("%s lacks flow %d of %d", l.Config.Node, key, c.flows)
		}
	}
}

// wantAtRest fails unless all stores are equal and within the bound, and nothing is sent or written
// any more.
func (c *caches) wantAtRest(maxEntries int) {
	c.T.Helper()
	nodetest.Pass(15 * time.Second)
	work := func() (sum uint64) {
		for _, n := range c.Members {
			counters := n.MapStatus(c.T).Counters
			sum += n.Network(c.T).SyncSessions + counters.Local + counters.Refreshed + counters.Applied
		}
		return sum
	}
	before := work()
	nodetest.Pass(node.DefaultScanInterval + 5*time.Second)
	if after := work(); after != before {
		c.T.Errorf("%d sessions, versions and writes without any change", after-before)
	}
	for _, n := range c.Members {
		s := n.MapStatus(c.T)
		// kept counts the elements that are still in the kernel map although their entries were
		// dropped. Each needs a tombstone.
		kept := max(0, n.Map.Len()-(s.Entries-s.Evicted))
		if s.Entries+s.Tombstones-kept > 2*maxEntries || s.Digest != c.Members[0].MapStatus(c.T).Digest {
			c.T.Errorf("%s has %d entries and %d tombstones, digest %s", n.Name, s.Entries, s.Tombstones, s.Digest)
		}
	}
}

// TestCachesOfPastHosts lets hosts join, see flows, and leave or crash. The stores must stay within
// their bound, and a new host must get the latest flows.
func TestCachesOfPastHosts(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for name, kill := range map[string]bool{"stopped": false, "killed": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCaches(t)
				a, _ := c.join(nodetest.LRUEntries), c.join(nodetest.LRUEntries)
				for range 5 {
					l := c.join(nodetest.LRUEntries)
					c.see(l, 90)
					l.Down(kill)
					if s := a.MapStatus(t); s.Entries > 2*nodetest.LRUEntries {
						t.Fatalf("%d entries after %d flows", s.Entries, c.flows)
					}
				}
				nodetest.Pass(tombstoneWait)
				c.wantLatest(c.join(nodetest.LRUEntries), 80)
				c.wantAtRest(nodetest.LRUEntries)
				if s, err := a.Status(t.Context()); err != nil || !kill && !s.InSync {
					t.Errorf("not in sync: %+v, %v", s.Members, err)
				}
			})
		})
	}
}

// TestFullCacheStaysInSync checks that no host ever reports missing entries while flows arrive, and
// that its agent writes each entry once.
func TestFullCacheStaysInSync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCaches(t)
		a, b := c.join(nodetest.LRUEntries), c.join(nodetest.LRUEntries)
		c.see(a, 5*nodetest.LRUEntries, func() {
			if s, err := b.Status(t.Context()); err != nil || !s.InSync || !s.Ready {
				t.Fatalf("after %d flows: %+v, %v", c.flows, s.Members, err)
			}
		})
		if applied := b.MapStatus(t).Counters.Applied; applied != 5*nodetest.LRUEntries {
			t.Errorf("%d writes of %d flows", applied, c.flows)
		}
	})
}

// TestRehearseFullCache checks that a rehearsal (a dry run of a failover) does not count entries
// that are too old for any map as lost connections.
func TestRehearseFullCache(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCaches(t)
		a, b := c.join(nodetest.LRUEntries), c.join(nodetest.LRUEntries)
		standby := c.host(nodetest.LRUEntries)
		standby.Config.Maps[0].Apply = node.ApplyTakeover
		standby.Up()
		c.see(a, 2*nodetest.LRUEntries)
		nodetest.Pass(2 * time.Second)
		for _, l := range []*nodetest.Host{b, standby} {
			r := l.RehearseOne(t, "n0")
			if r.Total != nodetest.LRUEntries || slices.ContainsFunc(r.Obstacles, func(o node.Obstacle) bool { return o.Kind == status.ObstacleRoom }) {
				t.Errorf("%s: %+v", l.Config.Node, r)
			}
		}
	})
}

// TestRecentEvictionIsMissed checks that a host is not in sync after its full map has evicted a
// recent entry. The host is in sync again once enough newer flows have arrived.
func TestRecentEvictionIsMissed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCaches(t)
		a, b := c.join(nodetest.LRUEntries), c.join(nodetest.LRUEntries)
		c.see(a, 3*nodetest.LRUEntries)
		if err := b.Map.Evict(nodetest.Number(c.flows-5), 0); err != nil {
			t.Fatal(err)
		}
		c.WantSync(t, false, "n1", "evicted 1 of the entries")
		c.see(a, nodetest.LRUEntries/2)
		c.WantSync(t, true, "", "")
	})
}

// TestLongLivedFlow checks that a flow stays in all kernel maps as long as one host looks it up,
// even if another host wrote it. Once the flow is idle, it is evicted like any other.
func TestLongLivedFlow(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for name, user := range map[string]int{"on its first host": 0, "after a failover": 1} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCaches(t)
				hosts := []*nodetest.Host{c.join(nodetest.LRUEntries), c.join(nodetest.LRUEntries), c.join(nodetest.LRUEntries)}
				use := func() {
					if !hosts[user].Map.Use(nodetest.Number(0)) {
						t.Fatalf("after %d flows, the host that uses the element has lost it", c.flows)
					}
				}
				c.see(hosts[0], 3*nodetest.LRUEntries/2, use)
				c.see(hosts[0], 4*nodetest.LRUEntries, use, func() {
					if _, there := hosts[2].Map.Get(nodetest.Number(0)); !there {
						t.Fatalf("after %d flows, another host lacks the element", c.flows)
					}
				})
				if _, there := c.join(nodetest.LRUEntries).Map.Get(nodetest.Number(0)); !there {
					t.Error("a new host lacks the element")
				}
				c.see(hosts[0], 4*nodetest.LRUEntries)
				c.wantAtRest(nodetest.LRUEntries)
				if e, err := hosts[2].Entry(t.Context(), "flows", nodetest.Number(0)); err == nil && e.Value != "" {
					t.Errorf("the idle flow is still known: %+v", e)
				}
			})
		})
	}
}

// TestDropDeletesNoElement checks that a send-only host keeps its elements when the other members
// drop their entries, and that its scans do not publish them again.
func TestDropDeletesNoElement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCaches(t)
		a, sender := c.join(nodetest.LRUEntries), c.host(nodetest.LRUEntries)
		sender.Config.Maps[0].Direction = node.DirectionSend
		sender.Up()
		nodetest.Pass(3 * time.Second)
		c.see(sender, 20)
		c.see(a, 3*nodetest.LRUEntries)
		c.wantAtRest(nodetest.LRUEntries)
		if s := sender.MapStatus(t); sender.Map.Len() != 20 || s.Counters.Local != 20 {
			t.Errorf("%d elements, %d local changes", sender.Map.Len(), s.Counters.Local)
		}
		if err := sender.Map.Poke(nodetest.Number(3), nodetest.Number(33)); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(node.DefaultScanInterval + 5*time.Second)
		if value, _ := a.Map.Get(nodetest.Number(3)); string(value) != string(nodetest.Number(33)) {
			t.Errorf("the change of a kept element has not arrived: %x", value)
		}
	})
}

// TestReturnAfterDrops stops a host's agent, while the other members drop the entries of its flows
// and free the tombstones. After the agent returns, the host must keep its flows, and a flow that
// is in use must reach the other members again.
func TestReturnAfterDrops(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		c := newCaches(t)
		a, b := c.join(2*nodetest.LRUEntries), c.join(2*nodetest.LRUEntries)
		other := c.join(2 * nodetest.LRUEntries)
		c.see(b, 20)
		nodetest.Pass(10 * time.Second)
		b.Down(false)
		c.see(a, 8*nodetest.LRUEntries)
		for key := 20; key < c.flows-50; key++ { // Leave few flows, so that host b need not evict its own when it returns.
			_ = a.Map.Remove(nodetest.Number(key), 0) // This may fail, because host a has evicted most of these keys.
		}
		nodetest.Pass(20 * time.Second)
		other.Down(false)
		a.Down(false)
		a.Up()
		nodetest.Pass(5 * time.Second)
		b.Up()
		c.wantAtRest(2 * nodetest.LRUEntries)
		for key := range 20 {
			if !b.Map.Use(nodetest.Number(key)) {
				t.Fatalf("element %d is deleted", key)
			}
		}
		c.see(a, 4*nodetest.LRUEntries, func() { b.Map.Use(nodetest.Number(7)) })
		if !a.Map.Use(nodetest.Number(7)) {
			t.Error("the other host lacks the flow that is in use")
		}
	})
}

// TestCachesOfTwoSizes checks that the stores keep as many entries as the larger of two maps holds.
// Once those entries do not fit into the smaller map, its host is not in sync, whether or not that
// host is on standby.
func TestCachesOfTwoSizes(t *testing.T) {
	need.Long(t)
	for apply, reason := range map[node.Apply]string{"": "evicted 200 of the entries", node.ApplyTakeover: "lacks 200 of the entries"} {
		t.Run("apply="+string(apply), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCaches(t)
				large, small := c.join(3*nodetest.LRUEntries), c.host(nodetest.LRUEntries)
				small.Config.Maps[0].Apply = apply
				small.Up()
				c.see(large, nodetest.LRUEntries)
				c.WantSync(t, true, "", "")
				c.see(large, 6*nodetest.LRUEntries)
				c.WantSync(t, false, "n1", reason)
				small.Down(true)
				small.Up()
				c.wantAtRest(3 * nodetest.LRUEntries)
				c.wantLatest(c.join(3*nodetest.LRUEntries), 240)
			})
		})
	}
}

// TestFullCachesAtFirstStart checks that hosts that start with full maps of different flows
// converge, although no member knows which flows are recent.
func TestFullCachesAtFirstStart(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		c := newCaches(t)
		for i := range 4 {
			l := c.host(nodetest.LRUEntries)
			for key := range nodetest.LRUEntries {
				l.Write(t, 1000*i+key, key)
			}
			l.Up()
		}
		nodetest.Pass(tombstoneWait)
		c.wantAtRest(nodetest.LRUEntries)
		c.WantSync(t, true, "", "")
		for _, n := range c.Members {
			if s := n.MapStatus(t); n.Map.Len() != nodetest.LRUEntries || s.Entries < nodetest.LRUEntries {
				t.Errorf("%s has %d elements and %d entries", n.Name, n.Map.Len(), s.Entries)
			}
		}
	})
}

// TestCacheLaws applies random faults to hosts whose programs only insert and look up. Kernel maps
// may lose elements only by eviction. In the end the stores are equal and within their bound, and a
// host with the largest map is fit to take over.
func TestCacheLaws(t *testing.T) {
	need.Long(t)
	t.Parallel()
	stories := uint64(1)
	if nodetest.Exhaustive() {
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
	var hosts []*nodetest.Host
	for _, size := range []int{nodetest.LRUEntries, nodetest.LRUEntries, nodetest.LRUEntries / (1 + random.IntN(2))} {
		l := c.host(size)
		if random.IntN(3) == 0 {
			l.Kernel.LimitCapture(mapwatch.ModeScan, "no trampolines")
		}
		l.Up()
		hosts = append(hosts, l)
	}
	nodetest.Pass(3 * time.Second)
	elements := make([]int, len(hosts))
	useAndCheck := func() {
		for i, l := range hosts {
			for key := range 5 {
				l.Map.Use(nodetest.Number(10*i + key))
			}
			if l.Map.Len() < elements[i] {
				t.Fatalf("%s has %d elements, and had %d", l.Config.Node, l.Map.Len(), elements[i])
			}
			elements[i] = l.Map.Len()
		}
	}
	for range 8 {
		at := random.IntN(len(hosts))
		undo := func() {}
		switch random.IntN(3) {
		case 0:
			hosts[at].Down(random.IntN(2) == 0)
			undo = hosts[at].Up
		case 1:
			c.Net.Partition([]string{hosts[at].Addr}, []string{hosts[(at+1)%3].Addr, hosts[(at+2)%3].Addr})
			undo = c.Net.Heal
		}
		c.see(hosts[random.IntN(len(hosts))], random.IntN(3*nodetest.LRUEntries), useAndCheck)
		nodetest.Pass(time.Duration(random.IntN(20)) * time.Second)
		undo()
		for range 1 + random.IntN(20) {
			nodetest.Pass(200 * time.Millisecond)
			useAndCheck()
		}
	}
	nodetest.Pass(tombstoneWait)
	c.wantAtRest(nodetest.LRUEntries)
	useAndCheck()
	c.see(hosts[0], nodetest.LRUEntries/2, useAndCheck)
	nodetest.Pass(5 * time.Second)
	for _, l := range hosts[:2] {
		s, err := l.Status(t.Context())
		if err != nil || slices.ContainsFunc(s.Members, func(m node.Member) bool { return m.Self && !m.InSync }) {
			t.Errorf("%s: %+v, %v", l.Config.Node, s.Members, err)
		}
	}
}

// TestCachesOfChangingHosts lets hosts with full maps join, restart, stop and crash, while one host
// keeps a few connections in use. Kernel maps may lose elements only by eviction, and the stores
// stay within their bound. Each new host gets the latest flows and those in use.
func TestCachesOfChangingHosts(t *testing.T) {
	need.Long(t)
	stories := uint64(1)
	if nodetest.Exhaustive() {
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
	seed := c.join(nodetest.LRUEntries)
	living := []*nodetest.Host{seed, c.join(nodetest.LRUEntries)}
	c.see(living[random.IntN(2)], nodetest.LRUEntries/2)
	elements := make(map[*nodetest.Host]int)
	useAndCheck := func() {
		for key := range inUse {
			if !seed.Map.Use(nodetest.Number(key)) {
				t.Fatalf("after %d flows, the host that uses flow %d has lost it", c.flows, key)
			}
		}
		for _, l := range living {
			if entries := l.MapStatus(t).Entries; l.Map.Len() < elements[l] || entries > 2*nodetest.LRUEntries {
				t.Fatalf("%s has %d entries and %d elements, and had %d elements", l.Config.Node, entries, l.Map.Len(), elements[l])
			}
			elements[l] = l.Map.Len()
		}
	}
	useAndCheck()
	for range 5 {
		c.see(living[random.IntN(len(living))], nodetest.LRUEntries+random.IntN(nodetest.LRUEntries), useAndCheck)
		at := 1 + random.IntN(len(living)-1)
		living[at].Down(random.IntN(2) == 0)
		if random.IntN(3) == 0 {
			c.see(seed, random.IntN(nodetest.LRUEntries), func() {
				for key := range inUse {
					seed.Map.Use(nodetest.Number(key))
				}
			})
			living[at].Up()
		} else {
			living = slices.Delete(living, at, at+1)
		}
		nodetest.Pass(time.Duration(random.IntN(20)) * time.Second)
		l := c.join(nodetest.LRUEntries)
		living = append(living, l)
		nodetest.Pass(2 * time.Second)
		c.wantLatest(l, nodetest.LRUEntries*3/4)
		for key := range inUse {
			if _, there := l.Map.Get(nodetest.Number(key)); !there {
				t.Fatalf("after %d flows, %s lacks flow %d, which is in use", c.flows, l.Config.Node, key)
			}
		}
	}
	nodetest.Pass(tombstoneWait)
	c.wantAtRest(nodetest.LRUEntries)
}

// tombstoneWait is how long a Node keeps the tombstones of a map that has too many of them.
const tombstoneWait = time.Minute
