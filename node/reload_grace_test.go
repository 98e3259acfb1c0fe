package node_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/internal/operator/finding"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

func addOtherMap(c *node.Config) {
	c.Maps = append(c.Maps, node.MapConfig{Name: "other", Target: otherPin})
}

// probeFor calls probe now, and then every 20 ms for that long.
func probeFor(d time.Duration, probe func()) {
	for end := time.Now().Add(d); time.Now().Before(end); nodetest.Pass(20 * time.Millisecond) {
		probe()
	}
}

// readyPair starts two members that share 10 entries. Each host also has a kernel map at otherPin,
// which is not replicated.
func readyPair(t *testing.T) (hosts [2]*nodetest.Host, others [2]*fake.Map) {
	r := nodetest.New(t, 1, simnet.Link{Delay: 30 * time.Millisecond})
	for i := range hosts {
		hosts[i] = r.StartHost(i)
		others[i] = hosts[i].Kernel.AddMap(mapwatch.Shape{Target: otherPin})
	}
	for i := range 10 {
		hosts[0].Write(t, i, i)
	}
	nodetest.Pass(15 * time.Second)
	nodetest.Until(t, "all is well", nodetest.AllGreen(t, hosts[:]...))
	return hosts, others
}

func writeTo(t *testing.T, m *fake.Map, key, value int) {
	t.Helper()
	if err := m.Write(nodetest.Number(key), nodetest.Number(value), 0); err != nil {
		t.Fatal(err)
	}
}

func wantReady(t *testing.T, hosts ...*nodetest.Host) {
	t.Helper()
	for _, h := range hosts {
		if ready, why := h.Ready(t.Context()); !ready {
			t.Fatalf("%s is not ready: %q", h.Name, why)
		}
	}
}

// TestReloadOfAllStaysReady: a reload of all hosts at once takes none of them out of service.
func TestReloadOfAllStaysReady(t *testing.T) {
	for name, change := range map[string]func(*node.Config){
		"adds a map":     addOtherMap,
		"adds a pattern": func(c *node.Config) { c.Maps = append(c.Maps, node.MapConfig{Target: "/sys/fs/bpf/oth*"}) },
		"adds a map that is not loaded": func(c *node.Config) {
			c.Maps = append(c.Maps, node.MapConfig{Name: "later", Target: "/sys/fs/bpf/later"})
		},
		"replaces a map":    func(c *node.Config) { c.Maps = []node.MapConfig{{Name: "other", Target: otherPin}} },
		"renames a map":     func(c *node.Config) { c.Maps[0].Name = "streams" },
		"changes an option": func(c *node.Config) { c.Maps[0].Events = node.EventsUpdate },
		"changes fields":    func(c *node.Config) { c.Maps[0].Fields = "value[0:4]: local" },
		"respells a target": func(c *node.Config) { c.Maps[0].Target = "name:flows" },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				hosts, others := readyPair(t)
				for i, h := range hosts {
					writeTo(t, others[i], 1, i+1) // The hosts disagree on this element.
					h.Reconfigure(t, change)
				}
				probeFor(15*time.Second, func() { wantReady(t, hosts[:]...) })
				for _, h := range hosts {
					if goesOn, why := h.ReadyForRollout(t.Context()); !goesOn {
						t.Errorf("%s holds a roll-out: %q", h.Name, why)
					}
				}
			})
		})
	}
}

// TestReloadInTurnLeavesOneReady: however far apart two hosts add a map, one of them is ready at
// every moment.
func TestReloadInTurnLeavesOneReady(t *testing.T) {
	for _, gap := range []time.Duration{300 * time.Millisecond, 1100 * time.Millisecond, 2500 * time.Millisecond, 8 * time.Second} {
		t.Run(fmt.Sprint(gap), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				hosts, others := readyPair(t)
				for i, m := range others { // Each host has one element that loses to that of the other host.
					writeTo(t, m, i, 1)
					writeTo(t, m, 1-i, 1<<32|1)
				}
				oneIsReady := func() {
					first, why := hosts[0].Ready(t.Context())
					if second, also := hosts[1].Ready(t.Context()); !first && !second {
						t.Fatalf("no host is ready: %q, %q", why, also)
					}
				}
				hosts[0].Reconfigure(t, addOtherMap)
				probeFor(gap, oneIsReady)
				hosts[1].Reconfigure(t, addOtherMap)
				probeFor(10*time.Second, oneIsReady)
				nodetest.Until(t, "all is well", nodetest.AllGreen(t, hosts[:]...))
			})
		})
	}
}

// TestReloadWaitsForServedMap: a member that adds a map which another member serves is ready only
// with the entries. If the map is not loaded here, there is nothing to wait for.
func TestReloadWaitsForServedMap(t *testing.T) {
	for _, loaded := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			hosts, others := readyPair(t)
			writeTo(t, others[0], 1, 1)
			hosts[0].Reconfigure(t, addOtherMap)
			nodetest.Pass(15 * time.Second)
			if !loaded {
				hosts[1].Kernel.Unpin(otherPin)
			}
			hosts[1].Reconfigure(t, addOtherMap)
			probeFor(10*time.Second, func() {
				if !loaded {
					wantReady(t, hosts[1])
				} else if ready, _ := hosts[1].Ready(t.Context()); ready && others[1].Len() == 0 {
					t.Fatal("ready without the entries")
				}
			})
			wantReady(t, hosts[:]...)
		})
	}
}

// TestReloadIsNotFitEarly: a member that stays ready is not fit, in sync or through its roll-out
// before the added map is filled.
func TestReloadIsNotFitEarly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hosts, others := readyPair(t)
		writeTo(t, others[0], 1, 1)
		for _, h := range hosts {
			h.Reconfigure(t, addOtherMap)
		}
		b := hosts[1]
		probeFor(10*time.Second, func() {
			s, err := b.Status(t.Context())
			fit, _ := finding.DemandFor(nil).MetBy(s)
			fitForMap, _ := finding.DemandFor([]string{"other"}).MetBy(s)
			goesOn, _ := b.ReadyForRollout(t.Context())
			if filled, _ := b.Cluster().Filled("other"); err != nil || !filled && (fit || fitForMap || goesOn || s.InSync) {
				t.Fatalf("%v: fit %t, fit for the map %t, roll-out %t, in sync %t", err, fit, fitForMap, goesOn, s.InSync)
			}
			if fit, why := finding.DemandFor([]string{"flows"}).MetBy(s); !fit {
				t.Fatalf("not fit for the map that stays: %q", why)
			}
		})
		nodetest.WantFit(t, b, "")
	})
}

// TestReloadExcusesNoFault: a member is not ready while a map has vanished, or while a new target
// lacks the entries.
func TestReloadExcusesNoFault(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hosts, others := readyPair(t)
		a, b := hosts[0], hosts[1]
		a.Reconfigure(t, addOtherMap)
		nodetest.Pass(10 * time.Second)
		a.Kernel.Unpin(otherPin)
		probeFor(3*time.Second, func() {
			if ready, _ := a.Ready(t.Context()); ready {
				t.Fatal("ready without the added map")
			}
		})
		b.Reconfigure(t, func(c *node.Config) { c.Maps[0].Target = otherPin })
		probeFor(5*time.Second, func() {
			if ready, _ := b.Ready(t.Context()); ready && others[1].Len() < 10 {
				t.Fatal("ready with an empty map")
			}
		})
		wantReady(t, b)
	})
}

// TestReloadStaysReadyInScan: a member is ready while it reads a map again under other options.
func TestReloadStaysReadyInScan(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hosts, _ := readyPair(t)
		a, held := hosts[0], &heldMap{resume: make(chan struct{})}
		defer close(held.resume)
		if err := a.Call(t.Context(), func() {
			a.Hooks().Reloaded.Add(func(context.Context) { held.Map, a.Bindings()[0].Kernel = a.Bindings()[0].Kernel, held })
		}); err != nil {
			t.Fatal(err)
		}
		a.Reconfigure(t, func(c *node.Config) { c.Maps[0].Events = node.EventsUpdate })
		probeFor(3*time.Second, func() { wantReady(t, a) })
		if a.MapStatus(t).Bound {
			t.Error("the scan was not held")
		}
	})
}
