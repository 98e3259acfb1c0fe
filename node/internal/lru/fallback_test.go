package lru_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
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

// lruFallback starts one more host, whose fallback map for other hosts' flows is an LRU map with
// room for maxEntries elements.
func (c *caches) lruFallback(maxEntries int) *nodetest.Host {
	l := c.host(nodetest.LRUEntries)
	l.Kernel.AddMap(mapwatch.Shape{Target: nodetest.OthersPin, Type: mapwatch.TypeLRUHash, KeyBytes: len(nodetest.Number(0)), ValueBytes: len(nodetest.Number(0)), MaxEntries: maxEntries})
	l.Config.Maps[0].Into = nodetest.OthersPin
	l.Up()
	nodetest.Pass(3 * time.Second)
	return l
}

// TestFallbackCapacity checks that a host is fit to take over as long as its fallback map can hold
// all elements of the other host's own map.
func TestFallbackCapacity(t *testing.T) {
	need.Long(t)
	for name, test := range map[string]struct{ fallback, flows, missing int }{
		"small, with few flows":    {nodetest.LRUEntries / 5, nodetest.LRUEntries / 10, 0},
		"small":                    {nodetest.LRUEntries / 5, nodetest.LRUEntries / 2, nodetest.LRUEntries/2 - nodetest.LRUEntries/5},
		"small, after an overflow": {nodetest.LRUEntries / 5, 5 * nodetest.LRUEntries, nodetest.LRUEntries - nodetest.LRUEntries/5},
		"large, after an overflow": {3 * nodetest.LRUEntries, 8 * nodetest.LRUEntries, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCaches(t)
				busy, idle := c.lruFallback(test.fallback), c.lruFallback(test.fallback)
				c.see(busy, test.flows)
				nodetest.Pass(time.Minute)
				for host, missing := range map[*nodetest.Host]int{busy: 0, idle: test.missing} {
					s, err := host.Status(t.Context())
					if err != nil {
						t.Fatal(err)
					}
					if s.InSync != (test.missing == 0) || !s.Ready {
						t.Errorf("%s: in sync %t, ready %t", s.Node, s.InSync, s.Ready)
					}
					if missing == 0 {
						nodetest.WantFit(t, host, "")
					} else {
						nodetest.WantFit(t, host, "load each fallback map with a greater max_entries")
					}
					m := s.Maps[0]
					if m.MaxEntries != test.fallback || m.Evicted != missing || strings.Contains(m.CapacityReason, nodetest.OthersPin) != (test.fallback < nodetest.LRUEntries) {
						t.Errorf("%s: capacity %d (%q), %d evicted, want %d", s.Node, m.MaxEntries, m.CapacityReason, m.Evicted, missing)
					}
				}
				if r := idle.RehearseOne(t, busy.Config.Node); (len(r.Obstacles) == 0) != (test.missing == 0) {
					t.Errorf("rehearsal: %+v", r)
				}
			})
		})
	}
}

// finds waits until a lookup of each key in want returns the wanted value, on every CPU of every
// Balancer. It fails the test after a minute.
func finds(t *testing.T, all []*nodetest.Balancer, want map[int]int) {
	t.Helper()
	wrong := ""
	for range 600 {
		wrong = ""
		for i, b := range all {
			for cpu := range nodetest.BalancerCPUs {
				for key, value := range want {
					if got := b.Find(cpu, key); got != value {
						wrong += fmt.Sprintf("n%d finds %d for key %d on CPU %d, want %d\n", i, got, key, cpu, value)
					}
				}
			}
		}
		if wrong == "" {
			return
		}
		nodetest.Pass(100 * time.Millisecond)
	}
	t.Fatalf("not within a minute:\n%s", wrong)
}

// TestCopies checks that programs with one map for each CPU find the latest value on every CPU of every
// host. An older value must not reappear after a scan, a restart or a replacement of the maps.
func TestCopies(t *testing.T) {
	need.Long(t)
	for _, into := range []bool{false, true} {
		t.Run(fmt.Sprintf("into %t", into), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
				a, b := r.AddBalancer(0, into), r.AddBalancer(1, into)
				all := []*nodetest.Balancer{a, b}
				b.Set(t, 0, 1, 10) // No agent runs yet. The element must still reach both hosts.
				b.Set(t, 1, 1, 10)
				a.Up()
				b.Up()
				nodetest.Until(t, "bound", func() bool {
					return nodetest.MapNames(t, a.Member)+nodetest.MapNames(t, b.Member) == "own true;own true;"
				})
				finds(t, all, map[int]int{1: 10})
				a.Set(t, 0, 2, 20)
				finds(t, all, map[int]int{1: 10, 2: 20})
				if _, there := b.Own[0].Get(nodetest.Number(2)); there == into {
					t.Errorf("an element of another host is in the program's own map: %t", there)
				}

				b.Set(t, 2, 2, 21) // the flow has moved, to another host and CPU
				finds(t, all, map[int]int{1: 10, 2: 21})
				a.Set(t, 1, 2, 22)
				finds(t, all, map[int]int{1: 10, 2: 22})
				nodetest.Pass(2 * time.Minute) // Scans run during these minutes.
				finds(t, all, map[int]int{1: 10, 2: 22})
				if s := a.MapStatus(t); s.Entries != 2 || s.Counters.SettleStamps != 0 {
					t.Errorf("%+v", s)
				}

				t.Log("the program makes new maps")
				b.Renew(nodetest.OwnPin, &b.Own, 8)
				finds(t, all, map[int]int{1: 10, 2: 22})
				if into {
					b.Renew(nodetest.OthersPin, &b.Others, 4)
					finds(t, all, map[int]int{1: 10, 2: 22})
				}

				b.Down(true)
				b.Set(t, 1, 2, 23)
				a.Set(t, 1, 3, 30)
				nodetest.Pass(10 * time.Second)
				b.Up()
				finds(t, all, map[int]int{1: 10, 2: 23, 3: 30})

				if err := a.Own[1].Remove(nodetest.Number(3), 1); err != nil {
					t.Fatal(err)
				}
				finds(t, all, map[int]int{1: 10, 2: 23, 3: 0})
				nodetest.Pass(2 * time.Minute)
				finds(t, all, map[int]int{1: 10, 2: 23, 3: 0})
			})
		})
	}
}

// TestIntoReplaced checks that a loader can replace a single map that has a fallback map (option
// "into"), and that the agent captures the changes of the new map.
func TestIntoReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		load := func(l *nodetest.Host) *fake.Map {
			return l.Kernel.AddMap(mapwatch.Shape{Target: nodetest.OwnPin, Type: mapwatch.TypeLRUHash, ValueBytes: 8, MaxEntries: 1000})
		}
		var own, others [2]*fake.Map
		var hosts [2]*nodetest.Host
		for i := range hosts {
			hosts[i] = r.PrepareHost(i)
			own[i] = load(hosts[i])
			others[i] = hosts[i].Kernel.AddMap(mapwatch.Shape{Target: nodetest.OthersPin, Type: mapwatch.TypeLRUHash, ValueBytes: 8, MaxEntries: 1000})
			hosts[i].Config.Maps = []node.MapConfig{{Name: "own", Target: nodetest.OwnPin, MapOptions: node.MapOptions{Into: nodetest.OthersPin}}}
			hosts[i].Config.ScanInterval = time.Hour // Only the kernel hooks can find changes then.
			hosts[i].Up()
		}
		nodetest.Pass(5 * time.Second)
		for round := 1; round < 4; round++ {
			if err := own[0].Write(nodetest.Number(round), nodetest.Half(round), 0); err != nil {
				t.Fatal(err)
			}
			nodetest.Until(t, "found in the other map", func() bool {
				value, there := others[1].Get(nodetest.Number(round))
				return there && string(value) == string(nodetest.Half(round))
			})
			own[0] = load(hosts[0])
			nodetest.Pass(5 * time.Second)
		}
	})
}

// TestCopiesRandom checks that the last write wins everywhere, whichever CPU and host made it.
// Agents restart and maps evict elements at random meanwhile.
func TestCopiesRandom(t *testing.T) {
	need.Long(t)
	for seed := range nodetest.Seeds(24) {
		synctest.Test(t, func(t *testing.T) {
			defer func() {
				if t.Failed() {
					t.Logf("seed %d", seed)
				}
			}()
			random := rand.New(rand.NewPCG(seed, 1))
			r := nodetest.New(t, seed, simnet.Link{Delay: time.Millisecond, Loss: 0.01})
			into := seed%2 == 0
			all := []*nodetest.Balancer{r.AddBalancer(0, into), r.AddBalancer(1, into), r.AddBalancer(2, into)}
			for _, b := range all {
				if seed%3 == 0 {
					b.Config.Capture = mapwatch.ModeScan
				}
				b.Up()
			}
			nodetest.Pass(5 * time.Second)
			want := make(map[int]int)
			for step := 1; step < 150; step++ {
				b, cpu, key := all[random.IntN(len(all))], random.IntN(nodetest.BalancerCPUs), 1+random.IntN(6)
				switch what := random.IntN(20); {
				case what == 0:
					nodetest.Pass(2 * time.Second) // Without this pause, a recent write could win over the write below.
					b.Down(random.IntN(2) == 0)
					b.Set(t, cpu, key, step)
					want[key] = step
					nodetest.Pass(time.Duration(random.IntN(3000)) * time.Millisecond)
					b.Up()
					nodetest.Pass(5 * time.Second)
				case what == 1 && !into:
					nodetest.Pass(5 * time.Second) // All earlier writes reach all members meanwhile.
					for cpu := range nodetest.BalancerCPUs {
						_ = b.Own[cpu].Evict(nodetest.Number(key), 0) // This CPU's map may lack the key.
					}
					nodetest.Pass(5 * time.Second)
					for cpu := range nodetest.BalancerCPUs { // An evicted key must stay absent until a member writes it again.
						if _, there := b.Own[cpu].Get(nodetest.Number(key)); there {
							t.Errorf("key %d was evicted, and came back", key)
						}
					}
					b.Set(t, cpu, key, step)
					want[key] = step
				default:
					b.Set(t, cpu, key, step)
					want[key] = step
				}
				pause := time.Duration(1+random.IntN(20)) * time.Millisecond
				if seed%3 == 0 { // Without kernel hooks, the agent can order two writes only if a scan runs between them.
					pause = 3 * time.Second
				}
				nodetest.Pass(pause)
			}
			finds(t, all, want)
			nodetest.Pass(time.Minute)
			finds(t, all, want)
		})
	}
}

// TestCopiesRefused checks that the agent refuses a set of kernel maps that it cannot replicate as
// a single map. The error must give the reason and a remedy.
func TestCopiesRefused(t *testing.T) {
	for name, test := range map[string]struct {
		change func(*nodetest.Balancer)
		want   string
	}{
		"types": {func(b *nodetest.Balancer) {
			b.Kernel.SetInner(nodetest.OwnPin, b.Own[0], b.Kernel.AddMap(mapwatch.Shape{Target: "/x"}))
		}, "only maps of one type and size can be one"},
		"arrays": {func(b *nodetest.Balancer) {
			b.Kernel.SetInner(nodetest.OwnPin, b.Kernel.AddMap(mapwatch.Shape{Target: "/x", Type: "array"}))
		}, "only maps of type hash and lru_hash"},
		"keys": {func(b *nodetest.Balancer) {
			b.Kernel.SetInner(nodetest.OthersPin, b.Kernel.AddMap(mapwatch.Shape{Target: "/x", KeyBytes: 4}))
		}, "want a hash or lru_hash with the same keys"},
		"values": {func(b *nodetest.Balancer) {
			b.Kernel.SetInner(nodetest.OthersPin, b.Kernel.AddMap(mapwatch.Shape{Target: "/x", ValueBytes: 9}))
		}, "their first bytes"},
		"direction": {func(b *nodetest.Balancer) { b.Config.Maps[0].Direction = node.DirectionSend }, "does not go with direction=send"},
		"hash": {func(b *nodetest.Balancer) {
			b.Kernel.SetInner(nodetest.OwnPin, b.Kernel.AddMap(mapwatch.Shape{Target: "/x"}))
		}, "is for maps of type lru_hash"},
		"itself": {func(b *nodetest.Balancer) { b.Kernel.SetInner(nodetest.OthersPin, b.Own[0]) }, "the same map of the kernel"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 1, simnet.Link{})
				b := r.AddBalancer(0, true)
				b.Config.Maps[0].Name = "flows" // Name the map, because a pattern would skip an unsuitable map without an error.
				test.change(b)
				b.Config.StateFS = b.Disk.Mount()
				_, err := node.New(b.Config)
				if !strings.Contains(fmt.Sprint(err), test.want) {
					t.Errorf("error is %v, want %q", err, test.want)
				}
			})
		})
	}
}

// TestCopiesShown checks that Node.Entry reports an element as present in the kernel even if only
// the fallback map has it.
func TestCopiesShown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.AddBalancer(0, true), r.AddBalancer(1, true)
		a.Up()
		b.Up()
		nodetest.Until(t, "bound", func() bool {
			return nodetest.MapNames(t, a.Member)+nodetest.MapNames(t, b.Member) == "own true;own true;"
		})
		a.Set(t, 0, 1, 10)
		finds(t, []*nodetest.Balancer{a, b}, map[int]int{1: 10})
		e, err := b.Entry(t.Context(), "own", nodetest.Number(1))
		if err != nil || e.Evicted || e.Pending || !e.Kernel.Present || e.Kernel.Value != e.Value {
			t.Errorf("%+v, kernel %+v, %v", e, e.Kernel, err)
		}
		if s := b.MapStatus(t); s.Evicted != 0 || s.Type != mapwatch.TypeLRUHash || s.Target != nodetest.OwnPin+"/*" || s.MaxEntries != 1000 {
			t.Errorf("%+v", s)
		}
	})
}

// TestRecordedCopyIsOverwritten checks that the agent overwrites an outdated element in one CPU's
// map, even if only a kernel hook's record, and no scan, has shown that this map has the key.
func TestRecordedCopyIsOverwritten(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		all := []*nodetest.Balancer{r.AddBalancer(0, true), r.AddBalancer(1, true)}
		for _, b := range all {
			b.Config.ScanInterval = time.Hour
			b.Up()
		}
		nodetest.Pass(5 * time.Minute)
		for step := 1; step <= 2*nodetest.BalancerCPUs; step++ {
			all[step%2].Set(t, step%nodetest.BalancerCPUs, 1, step)
			finds(t, all, map[int]int{1: step})
		}
	})
}
