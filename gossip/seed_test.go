package gossip

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/mapgossip/mapgossip/test/need"
)

const virtualAddr = "10.96.0.1:7946"

// service simulates a DNS name, and a TCP load balancer at virtualAddr. Safe for concurrent use.
type service struct {
	mu     sync.Mutex
	addrs  []string
	sticky map[string]string // sticky pins a caller's address to a backend. Other callers are balanced round-robin.
	next   int
	slow   map[string]time.Duration // slow has the lookup delay of each name. Set it before the first lookup.
}

func (s *service) list(addrs ...string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.addrs = addrs
}

// as returns an option that gives a member these seeds, and routes its lookups and dials through
// the service.
func (s *service) as(seeds ...string) func(*Config) {
	return func(c *Config) {
		patient(seeds...)(c)
		c.Transport = servedTransport{c.Transport.(memberlist.NodeAwareTransport), s, c.Bind.String()}
	}
}

type servedTransport struct {
	memberlist.NodeAwareTransport
	s    *service
	addr string
}

func (t servedTransport) LookupHost(_ context.Context, host string) (addrs []netip.Addr, err error) {
	time.Sleep(t.s.slow[host])
	t.s.mu.Lock()
	defer t.s.mu.Unlock()
	for _, a := range t.s.addrs {
		addrs = append(addrs, netip.MustParseAddrPort(a).Addr())
	}
	if len(addrs) == 0 {
		return nil, &net.DNSError{Err: "no such host", Name: host, IsNotFound: true}
	}
	return addrs, nil
}

func (t servedTransport) DialAddressTimeout(to memberlist.Address, timeout time.Duration) (net.Conn, error) {
	t.s.mu.Lock()
	if to.Addr == virtualAddr && len(t.s.addrs) > 0 {
		if to.Addr = t.s.sticky[t.addr]; to.Addr == "" {
			t.s.next++
			to.Addr = t.s.addrs[t.s.next%len(t.s.addrs)]
		}
	}
	t.s.mu.Unlock()
	return t.NodeAwareTransport.DialAddressTimeout(to, timeout)
}

// whole returns a condition: the members form one cluster, each has the given number of entries,
// and none reports a problem with a seed.
func whole(entries int, members ...*agent) func() bool {
	return func() bool {
		for _, m := range members {
			if filled, _ := m.Filled("flows"); !filled || m.len("flows") != entries || len(m.Unreached())+len(m.Splits()) > 0 {
				return false
			}
		}
		return formed(members...)()
	}
}

// New hosts with new names and empty disks take the addresses of all seeds, and form a cluster
// before the old member reaches them. The two clusters must merge under the older ID.
func TestSeedsRebuiltTogether(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		config := patient(addrA, addrB)
		a, b, c := w.start("a", addrA, config), w.start("b", addrB, config), w.start("c", addrC, config)
		c.put("flows", key(1), value(1))
		within(t, time.Minute, "one cluster", whole(1, a, b, c))
		before := clusterOf(c)
		w.kill(a, b)
		w.net.Partition([]string{addrA, addrB}, []string{addrC})
		<-time.After(5 * time.Second)
		a, b = w.start("a2", addrA, config), w.start("b2", addrB, config)
		a.put("flows", key(2), value(2))
		within(t, time.Minute, "a second cluster", whole(1, a, b))
		w.net.Heal()
		within(t, time.Minute, "one cluster again", whole(2, a, b, c))
		if now := clusterOf(a); now != before {
			t.Errorf("the cluster is %v, and the older one was %v", now, before)
		}
	})
}

// A pool's DNS name lists no host at first. Later, new hosts start before the host with the data
// returns, and all must end in the older cluster.
func TestPoolScaledToZero(t *testing.T) {
	for _, company := range []bool{true, false} {
		t.Run(fmt.Sprint("company ", company), func(t *testing.T) {
			virtual(t, lan, func(t *testing.T, w *world) {
				var pool service
				config := pool.as("pool.example")
				a := w.start("a", addrA, config)
				<-time.After(15 * time.Second)
				if ready(a)() {
					t.Error("ready, and the name lists nobody")
				}
				pool.list(addrA)
				within(t, time.Minute, "ready", ready(a))
				if company {
					b := w.start("b", addrB, config)
					within(t, time.Minute, "one cluster", whole(0, a, b))
					w.kill(b)
				}
				before, saved := clusterOf(a), a.Identity()
				w.kill(a)
				pool.list(addrC, addrD)
				<-time.After(5 * time.Second)
				c, d := w.start("c", addrC, config), w.start("d", addrD, config)
				c.put("flows", key(2), value(2))
				within(t, time.Minute, "a second cluster", whole(1, c, d))
				a = w.start("a", "10.0.0.9:7946", func(c *Config) { config(c); c.Identity = saved })
				a.put("flows", key(1), value(1))
				within(t, time.Minute, "one cluster", whole(2, a, c, d))
				if now := clusterOf(c); now.ID != before.ID {
					t.Errorf("the cluster is %v, and the older one was %v", now, before)
				}
			})
		})
	}
}

// Two clusters use the same DNS name as their seed, but resolve it differently. One cluster shrinks
// until its name lists no host, and the other inherits one of its addresses. The clusters must not
// merge.
func TestEqualTextIsNotEnough(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		var ours, theirs service
		ours.list(addrA, addrB)
		theirs.list(addrC)
		a, b := w.start("a", addrA, ours.as("pool")), w.start("b", addrB, ours.as("pool"))
		c := w.start("c", addrC, theirs.as("pool"))
		within(t, time.Minute, "one cluster", whole(0, a, b))
		w.kill(b)
		ours.list()
		theirs.list(addrB, addrC)
		<-time.After(retryMax)
		d := w.start("d", addrB, theirs.as("pool"))
		<-time.After(90 * time.Second)
		if alive(a) != 1 || !whole(0, c, d)() || len(a.Splits()) > 0 {
			t.Errorf("%d and %d members; splits %v and %v", alive(a), alive(d), a.Splits(), d.Splits())
		}
	})
}

// Both ends report a seed that leads into another cluster for as long as it does, even if another
// address of the seed works.
func TestSeedIntoAnotherCluster(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		var name service
		name.list(addrB)
		a, b := w.start("a", addrA, name.as("peers")), w.start("b", addrB, patient(addrA))
		c, d := w.pair("c", addrC, "d", addrD)
		within(t, time.Minute, "one cluster", whole(0, a, b))
		name.list(addrB, addrC)
		within(t, time.Minute, "listed", func() bool { return len(a.Splits()) > 0 })
		for range 9 {
			for m, want := range map[*agent]Split{a: {Seed: "peers", Node: "c", Addr: addrC}, c: {Node: "a", Addr: addrA}} {
				if got := m.Splits(); len(got) != 1 || got[0] != want || !strings.Contains(got[0].String(), "mapgossip merge "+want.Addr) {
					t.Fatalf("%s lists %+v, want %+v", m.addr, got, want)
				}
			}
			<-time.After(10 * time.Second)
		}
		name.list(addrB)
		within(t, 2*retryMax, "the caller is content", whole(0, a, b))
		within(t, 2*refusedFor, "the callee is content", whole(0, c, d))
	})
}

// Both ends report a split even if the joining member has only just met its first peer, and has not
// announced its new stage yet.
func TestSeedOfYoungClusterLeadsHere(t *testing.T) {
	need.Long(t)
	for jitter := range uint64(60) { // With some jitter values, the next join comes early enough.
		t.Run(fmt.Sprint(jitter), func(t *testing.T) {
			virtual(t, lan, func(t *testing.T, w *world) {
				w.seed += jitter
				c, _ := w.pair("c", addrC, "d", addrD)
				a := w.start("a", addrA, patient(addrB))
				w.start("b", addrB, patient(addrA))
				for end := time.Now().Add(time.Minute); len(a.Members()) < 2 && time.Now().Before(end); {
					<-time.After(time.Millisecond) // The helper within would poll too seldom.
				}
				if err := a.SetSeeds([]string{addrB, addrC}); err != nil {
					t.Fatal(err)
				}
				within(t, time.Minute, "listed", func() bool { return len(a.Splits()) > 0 })
				if len(c.Splits()) != 1 {
					t.Errorf("the caller lists %v, and the callee %v", a.Splits(), c.Splits())
				}
			})
		})
	}
}

// Two hosts start from an image with the state of an agent that ran alone. One host joins a cluster,
// and the other founds a second cluster with the image's ID. The two clusters must not merge.
func TestClonedIdentity(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		const addrClone = "10.0.0.99:7946"
		a, _ := w.pair("a", addrA, "b", addrB)
		<-time.After(time.Minute)
		image := w.start("gw", addrClone, patient())
		<-time.After(time.Minute)
		saved := image.Identity()
		w.kill(image)
		clone := func(addr, seed string) *agent {
			return w.start("gw", addr, func(c *Config) { patient(seed)(c); c.Identity = saved })
		}
		first := clone(addrClone, addrA)
		second, d := clone(addrC, addrD), w.start("d", addrD, patient(addrC))
		within(t, time.Minute, "two clusters", func() bool { return first.ID() == a.ID() && formed(second, d)() })
		if err := d.SetSeeds([]string{addrC, addrClone}); err != nil {
			t.Fatal(err)
		}
		<-time.After(2 * time.Minute)
		if a.ID() == d.ID() || len(d.Splits()) != 1 {
			t.Errorf("the clusters have the IDs %s and %s, and the splits %v", a.ID(), d.ID(), d.Splits())
		}
	})
}

// The DNS lookup takes longer than any round of joining waits. Two clusters that the name lists
// must still merge.
func TestSlowLookups(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		name := service{slow: map[string]time.Duration{"peers": 5 * time.Second}}
		name.list(addrA, addrB, addrC, addrD)
		w.net.Partition([]string{addrA, addrB}, []string{addrC, addrD})
		for i, addr := range []string{addrA, addrB, addrC, addrD} {
			w.start(fmt.Sprint("n", i), addr, name.as("peers"))
		}
		within(t, 15*time.Second, "two clusters", w.sees(2))
		<-time.After(time.Minute)
		w.net.Heal()
		within(t, time.Minute, "one cluster", whole(0, w.members...))
	})
}

// Three DNS names list a member of another cluster, and a slow lookup is nearly always in progress.
// The split must be reported without interruption.
func TestSlowLookupsHideNoSplit(t *testing.T) {
	need.Long(t)
	virtual(t, lan, func(t *testing.T, w *world) {
		names := service{slow: map[string]time.Duration{"x": 5003 * time.Millisecond, "y": 8003 * time.Millisecond, "z": 11003 * time.Millisecond}}
		names.list(addrB)
		a, b := w.start("a", addrA, names.as("x", "y", "z")), w.start("b", addrB, patient(addrA))
		w.pair("c", addrC, "d", addrD)
		<-time.After(time.Minute)
		within(t, time.Second, "one cluster", whole(0, a, b))
		names.list(addrB, addrC)
		within(t, time.Minute, "listed", func() bool { return len(a.Splits()) > 0 })
		for second := range 900 {
			if <-time.After(time.Second); len(a.Splits()) == 0 {
				t.Fatalf("the split is not listed after %d s", second)
			}
		}
	})
}

// Two clusters without a common seed merge if their seeds lead to each other.
func TestSeedsLeadToEachOther(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		a, b := w.pair("a", addrA, "b", addrB)
		c, d := w.pair("c", addrC, "d", addrD)
		b.put("flows", key(1), value(1))
		d.put("flows", key(2), value(2))
		for m, seed := range map[*agent]string{a: addrC, c: addrA} {
			if err := m.SetSeeds([]string{seed}); err != nil {
				t.Fatal(err)
			}
		}
		within(t, time.Minute, "one cluster", whole(2, a, b, c, d))
	})
}

// Members form one cluster although their only seed is a load balancer, which may lead back to the
// caller.
func TestVirtualAddress(t *testing.T) {
	all := []string{addrA, addrB, addrC, addrD}
	for name, c := range map[string]struct {
		sticky map[string]string
		cut    bool // cut partitions the network at first, so that two clusters form.
	}{
		"round robin":  {},
		"two clusters": {cut: true},
		"sticky":       {sticky: map[string]string{addrA: addrA, addrB: addrA, addrC: addrD, addrD: addrB}},
	} {
		t.Run(name, func(t *testing.T) {
			virtual(t, lan, func(t *testing.T, w *world) {
				balancer := service{addrs: all, sticky: c.sticky}
				if c.cut {
					w.net.Partition(all[:2], all[2:])
				}
				for i, addr := range all {
					w.start(fmt.Sprint("n", i), addr, balancer.as(virtualAddr)).put("flows", key(i), value(i))
				}
				if c.cut {
					within(t, 10*time.Minute, "two clusters", w.sees(2))
					w.net.Heal()
				}
				within(t, 5*time.Minute, "one cluster", whole(len(all), w.members...))
			})
		})
	}
}

// Behind a load balancer, the first host becomes ready alone. The second host must not become ready
// without the first host's entries, although most of its joins lead back to itself.
func TestFirstBehindVirtualAddress(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		balancer := service{addrs: []string{addrA}}
		a := w.start("a", addrA, balancer.as(virtualAddr))
		a.put("flows", key(1), value(1))
		within(t, 5*time.Second, "ready", func() bool { return ready(a)() && len(a.Unreached()) == 0 })
		balancer.list(addrB, addrB, addrB, addrB, addrB, addrB, addrB, addrA)
		b := w.start("b", addrB, balancer.as(virtualAddr))
		within(t, 5*time.Second, "ready", ready(b))
		if b.len("flows") != 1 {
			t.Error("ready without the entry of the first host")
		}
	})
}

// A DNS name that lists only the member itself and a dead host counts as a working seed, so it does
// not delay the removal of tombstones.
func TestNameOfItselfAndADeadHost(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		name := service{addrs: []string{addrA, addrC}}
		a, b := w.start("a", addrA, name.as("seeds")), w.start("b", addrB, name.as("seeds"))
		within(t, time.Minute, "one cluster", whole(0, a, b))
	})
}
