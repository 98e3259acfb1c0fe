package gossip

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/internal/wire"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/raceproc"
	testseed "github.com/mapgossip/mapgossip/test/seed"
)

func clusterOf(m *agent) wire.Cluster {
	m.Cluster.mu.Lock()
	defer m.Cluster.mu.Unlock()
	return m.identity.Cluster
}

// formed reports whether the members are one cluster that is formed.
func formed(members ...*agent) func() bool {
	return func() bool {
		for _, m := range members {
			if c := clusterOf(m); c.Stage != wire.Formed || c.ID != clusterOf(members[0]).ID || alive(m) != len(members) {
				return false
			}
		}
		return true
	}
}

// TestBootstraps: hosts that start for the first time, in any order, with seeds that all lead to
// one host, on a network that is cut now and then.
func TestBootstraps(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for seed := range testseed.Range(12 / raceproc.Slower) {
		synctest.Test(t, func(t *testing.T) {
			model := newBootstrap(seed)
			w := newSeededWorld(t, seed, lan)
			defer w.end()
			addr := func(i int) string { return fmt.Sprintf("10.0.0.%d:7946", i+1) }
			dice := rand.New(rand.NewPCG(seed, 12))
			var a, b []string
			for i := range model.hosts {
				if dice.IntN(2) == 0 {
					a = append(a, addr(i))
				} else {
					b = append(b, addr(i))
				}
			}
			if seed%3 == 0 && len(a) > 0 && len(b) > 0 {
				w.net.Partition(a, b)
			}
			for _, i := range dice.Perm(len(model.hosts)) {
				w.start(fmt.Sprint("n", i), addr(i), func(c *Config) {
					for _, s := range model.hosts[i].seeds {
						c.Seeds = append(c.Seeds, addr(s))
					}
				})
				// A few minutes are many rounds of joining, each like the one before.
				<-time.After([]time.Duration{0, time.Duration(dice.Int64N(int64(time.Second))), time.Duration(dice.Int64N(int64(5 * time.Minute)))}[dice.IntN(3)])
			}
			w.net.Heal()
			took := within(t, 2*time.Minute, "one cluster", formed(w.members...))
			t.Logf("seed %d: %d members after %v", seed, len(w.members), took)
		})
		if t.Failed() {
			t.Fatalf("seed %d", seed)
		}
	}
}

// pair starts two members that form a cluster.
func (w *world) pair(a, addrA, b, addrB string) (*agent, *agent) {
	w.t.Helper()
	x, y := w.start(a, addrA, patient(addrB)), w.start(b, addrB, patient(addrA))
	within(w.t, 5*time.Second, "a cluster of two", formed(x, y))
	return x, y
}

// TestMergeOnPurpose: what a seed does not do, Merge does, for all members of both.
func TestMergeOnPurpose(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		a, b := w.pair("a", addrA, "b", addrB)
		c, d := w.pair("c", addrC, "d", addrD)
		a.put("flows", key(1), value(1))
		d.put("flows", key(2), value(2))
		if err := a.SetSeeds([]string{addrC}); err != nil {
			t.Fatal(err)
		}
		<-time.After(time.Minute)
		for m, other := range map[*agent]string{a: addrC, c: "of another cluster"} {
			if n := m.logged.count("met another cluster"); n != 1 || alive(m) != 2 || m.len("flows") != 1 {
				t.Errorf("%s: %d lines, %d alive, %d entries:\n%s", m.addr, n, alive(m), m.len("flows"), m.logged)
			}
			if got := m.RefusedSenders(); len(got) != 1 || !strings.Contains(got[0], other) || !strings.Contains(got[0], "mapgossip merge") {
				t.Errorf("%s tells of %q", m.addr, got)
			}
		}
		if err := a.Cluster.Merge(context.Background(), addrC); err != nil {
			t.Fatal(err)
		}
		t.Log("merged in", within(t, 10*time.Second, "four members", formed(a, b, c, d)))
		within(t, 10*time.Second, "equal", same("flows", a, b, c, d))
	})
}

func TestMergeWithNoAgent(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		a, _ := w.pair("a", addrA, "b", addrB)
		err := a.Cluster.Merge(t.Context(), addrC)
		if err == nil || !strings.Contains(err.Error(), "is it up") || strings.Contains(err.Error(), "\n") {
			t.Errorf("want one line with a remedy: %q", err)
		}
	})
}

// again starts a member once more, with what its earlier run left in the state directory.
func (w *world) again(m *agent, seeds ...string) *agent {
	known, identity := m.Known(), m.Identity()
	return w.start(m.cfg.Node, m.addr, func(c *Config) { patient(seeds...)(c); c.Known, c.Identity = known, identity })
}

// TestInheritedAddresses: hosts of one cluster get addresses that the other one still knows, as
// those of members, and as seeds. The new hosts come up while these are dialled all the time.
func TestInheritedAddresses(t *testing.T) {
	need.Long(t)
	virtual(t, lan, func(t *testing.T, w *world) {
		const inherited = "10.0.0.9:7946"
		a, b := w.pair("a", addrA, "b", addrB)
		c, d := w.pair("c", addrC, "d", inherited)
		a.put("flows", key(1), value(1))
		c.put("flows", key(2), value(2))
		within(t, 10*time.Second, "equal", func() bool { return b.len("flows") == 1 && d.len("flows") == 1 })
		for i := range 8 {
			if i%2 == 0 {
				if err := d.Leave(context.Background()); err != nil {
					t.Fatal(err)
				}
			}
			w.kill(d)
			<-time.After(time.Duration(i) * 7 * time.Second)
			c = w.revive(c, i)
			e := w.start(fmt.Sprint("e", i), inherited, patient(addrA)) // of a's cluster
			within(t, 30*time.Second, "three members", func() bool { return alive(a) == 3 && alive(b) == 3 && alive(e) == 3 })
			<-time.After(2 * time.Minute)
			if alive(a) != 3 || alive(c) != 1 || a.len("flows") != 1 || c.len("flows") != 1 || e.len("flows") != 1 {
				t.Fatalf("%d: %d and %d members, %d and %d entries", i, alive(a), alive(c), a.len("flows"), c.len("flows"))
			}
			if got := strings.Join(c.RefusedSenders(), "\n"); !strings.Contains(got, inherited) {
				t.Errorf("c tells of %q", got)
			}
			if err := e.Leave(context.Background()); err != nil {
				t.Fatal(err)
			}
			w.kill(e)
			d = w.start("d", inherited, patient(addrC)) // and back
			within(t, 30*time.Second, "two and two", func() bool { return alive(a) == 2 && alive(b) == 2 && alive(c) == 2 && alive(d) == 2 })
		}
	})
}

// revive restarts a member now and then. Its store stays empty but for what it had itself.
func (w *world) revive(m *agent, i int) *agent {
	if i%3 != 2 {
		return m
	}
	w.kill(m)
	n := w.again(m, "10.0.0.9:7946")
	n.put("flows", key(2), value(2))
	return n
}

// TestComeBack: members come back into their cluster, with and without a state directory.
func TestComeBack(t *testing.T) {
	for _, kept := range []bool{true, false} {
		t.Run(fmt.Sprint("kept ", kept), func(t *testing.T) {
			virtual(t, lan, func(t *testing.T, w *world) {
				start := func(m *agent, seeds ...string) *agent {
					if kept {
						return w.again(m, seeds...)
					}
					return w.start(m.cfg.Node, m.addr, patient(seeds...))
				}
				a := w.start("a", addrA, patient())
				b := w.start("b", addrB, patient(addrA))
				c := w.start("c", addrC, patient(addrA))
				within(t, 5*time.Second, "formed", formed(a, b, c))

				w.kill(a) // the first host, which has no seeds
				a = start(a)
				t.Log("the first host is back in", within(t, time.Minute, "whole", formed(a, b, c)))

				w.kill(a) // it joins nobody, but another new host joins it at once
				a = start(a)
				d := w.start("d", addrD, patient(addrA))
				t.Log("with a new one in", within(t, time.Minute, "whole", formed(a, b, c, d)))

				w.kill(a, b, c, d)
				<-time.After(time.Minute)
				c, d, b = start(c, addrA), start(d, addrA), start(b, addrA)
				<-time.After(time.Minute)
				a = start(a)
				t.Log("after all restarted in", within(t, time.Minute, "whole", formed(a, b, c, d)))

				w.kill(b)
				<-time.After(time.Minute)
				b = w.start("b", addrB, patient(addrA)) // a new disk
				within(t, time.Minute, "whole", formed(a, b, c, d))
				for _, m := range w.members {
					if n := m.logged.count("another cluster of the same name"); n != 0 {
						t.Errorf("%s met another cluster:\n%s", m.addr, m.logged)
					}
				}
			})
		})
	}
}

// TestEqualNames: hosts of two clusters have the same names, and one gets the address of its
// namesake. It comes up before or after the other member of its cluster.
func TestEqualNames(t *testing.T) {
	for _, first := range []bool{true, false} {
		t.Run(fmt.Sprint("first ", first), func(t *testing.T) {
			virtual(t, lan, func(t *testing.T, w *world) {
				a, b := w.pair("lb1", addrA, "lb2", addrB)
				c, d := w.pair("lb1", addrC, "lb2", addrD)
				b.put("flows", key(1), value(1))
				d.put("flows", key(2), value(2))
				w.kill(a, c)
				if first {
					w.net.Partition([]string{addrA, addrB}, []string{addrD})
					time.AfterFunc(time.Minute, w.net.Heal)
				}
				c = w.start("lb1", addrA, func(cfg *Config) { patient(addrC, addrD)(cfg); cfg.Known, cfg.Identity = c.Known(), c.Identity() })
				within(t, 2*time.Minute, "the second cluster is whole", formed(c, d))
				<-time.After(2 * time.Minute)
				if alive(b) != 1 || alive(c) != 2 || b.len("flows") != 1 || c.len("flows") != 1 {
					t.Errorf("%d and %d members, %d and %d entries", alive(b), alive(c), b.len("flows"), c.len("flows"))
				}
			})
		})
	}
}

// TestTwoInvitations: the seeds of a new host lead to two clusters. It joins one, and takes nothing
// of one to the other.
func TestTwoInvitations(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for seed := range testseed.Range(20 / raceproc.Slower) {
		synctest.Test(t, func(t *testing.T) {
			w := newSeededWorld(t, seed, lan)
			defer w.end()
			a, b := w.pair("a", addrA, "b", addrB)
			c, d := w.pair("c", addrC, "d", addrD)
			a.put("flows", key(1), value(1))
			c.put("flows", key(2), value(2))
			within(t, 10*time.Second, "equal", func() bool { return b.len("flows") == 1 && d.len("flows") == 1 })
			e := w.start("e", "10.0.0.5:7946", patient(addrA, addrC))
			<-time.After(time.Minute)
			if alive(a)+alive(c) != 5 || alive(e) != 3 || a.len("flows") != 1 || c.len("flows") != 1 || e.len("flows") != 1 {
				t.Errorf("seed %d: %d, %d and %d members, %d, %d and %d entries", seed, alive(a), alive(c), alive(e), a.len("flows"), c.len("flows"), e.len("flows"))
			}
		})
	}
}

// TestSeedNeverUp: a cluster with a seed that was never up is not complete. Still, a seed whose
// address passed to a host of another cluster is no invitation to join that one.
func TestSeedNeverUp(t *testing.T) {
	const dead = "10.0.0.9:7946"
	for _, restart := range []bool{false, true} {
		t.Run(fmt.Sprint("restart ", restart), func(t *testing.T) {
			virtual(t, lan, func(t *testing.T, w *world) {
				a, b := w.start("a", addrA, patient(addrB, dead)), w.start("b", addrB, patient(addrA, dead))
				within(t, 5*time.Second, "two members", w.sees(2))
				c := w.start("c", addrC, patient(addrC))
				<-time.After(time.Minute)
				w.kill(b)
				e := w.start("e", addrB, patient(addrC))
				if restart {
					w.kill(a)
					a = w.again(a, addrB, dead)
				}
				<-time.After(2 * time.Minute)
				if alive(a) != 1 || alive(c) != 2 || alive(e) != 2 {
					t.Errorf("%d, %d and %d members", alive(a), alive(c), alive(e))
				}
				w.kill(e)
				b = w.start("b", addrB, patient(addrA, dead))
				within(t, time.Minute, "b is back", func() bool { return alive(a) == 2 && alive(b) == 2 && alive(c) == 1 })
			})
		})
	}
}

// TestNameOfAllHosts: the only seed is a name that stands for all hosts, and the network is cut
// when they start.
func TestNameOfAllHosts(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		w.net.Partition([]string{addrA, addrB}, []string{addrC, addrD})
		for i, addr := range []string{addrA, addrB, addrC, addrD} {
			m, err := w.open(fmt.Sprint("n", i), addr, patient("all.example"))
			if err != nil {
				t.Fatal(err)
			}
			m.resolver.lookup = func(context.Context, string) (addrs []netip.Addr, err error) {
				for _, a := range []string{addrA, addrB, addrC, addrD} {
					addrs = append(addrs, netip.MustParseAddrPort(a).Addr())
				}
				return addrs, nil
			}
			m.run()
		}
		<-time.After(time.Minute)
		w.net.Heal()
		within(t, time.Minute, "one cluster", formed(w.members...))
	})
}

// TestInvitationsDoNotPileUp: a member joins another cluster, which takes long, and is invited on and on.
func TestInvitationsDoNotPileUp(t *testing.T) {
	if !alone(t) {
		return
	}
	virtual(t, lan, func(t *testing.T, w *world) {
		a := w.start("a", addrA, patient())
		synctest.Wait()
		before, ours := runtime.NumGoroutine(), clusterOf(a)
		for range 10_000 {
			a.receiver.deliver(wire.Invite{From: wire.Cluster{ID: "0123456789abcdef"}, To: ours, Addr: addrB}.Encode("b-0123456789abcdef"))
		}
		synctest.Wait()
		if n := runtime.NumGoroutine() - before; n > 100 {
			t.Errorf("%d goroutines wait", n)
		}
	})
}

// TestNewIDSurvivesLostPackets: only the member that met the older cluster can pass its ID on, because the other members of the
// younger cluster refuse the older one's. Until they have the ID, they say ready without the older entries.
func TestNewIDSurvivesLostPackets(t *testing.T) {
	need.Long(t)
	story := func(t *testing.T, w *world) {
		a, _ := w.pair("a", addrA, "b", addrB)
		<-time.After(time.Minute)
		c, d := w.pair("c", addrC, "d", addrD)
		<-time.After(time.Minute)
		older := a.ID()
		w.net.SetFilter(func(_, to string, _ []byte) bool { return to != addrD })
		if err := c.Cluster.Merge(context.Background(), addrA); err != nil {
			t.Fatal(err)
		}
		within(t, time.Second, "d has the older ID", func() bool { return d.ID() == older })
	}
	for i := range 10 { // a random push/pull can bring the ID, too
		t.Run(fmt.Sprint(i), func(t *testing.T) { virtual(t, lan, story) })
	}
}
