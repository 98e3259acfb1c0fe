package gossip

import (
	"fmt"
	"net"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/mapgossip/mapgossip/gossip/internal/antientropy"
	"github.com/mapgossip/mapgossip/internal/wire"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// thin is a slow link, which needs about a second to transfer fillEntries entries.
var thin = simnet.Link{Delay: time.Millisecond, Rate: 100 << 10}

const fillEntries = 2000

// fillWholly waits until the members have finished their initial sync. It fails if a member reports
// that before it has want entries.
func fillWholly(t *testing.T, limit time.Duration, want int, members ...*agent) {
	t.Helper()
	within(t, limit, "all are filled", func() bool {
		all := true
		for _, m := range members {
			is, _ := m.Filled(flows.Name)
			if have := m.replica.len(flows.Name); is && have < want {
				t.Fatalf("%s is filled with %d of %d entries", m.cfg.Node, have, want)
			}
			all = all && is
		}
		return all
	})
}

// Three empty members meet each other before the member with the entries answers. They must not
// accept each other as the source of their initial sync.
func TestNewcomersDoNotFillEachOther(t *testing.T) {
	virtual(t, thin, func(t *testing.T, w *world) {
		addrs := []string{addrA, "10.0.1.1:7946", "10.0.1.2:7946", "10.0.1.3:7946"}
		a := w.start("a", addrA, nil)
		a.replica.fill(flows.Name, fillEntries, 1)
		<-time.After(time.Minute)
		w.net.Stall(addrA)
		time.AfterFunc(2*time.Second, func() { w.net.Resume(addrA) })
		var newcomers []*agent
		for i, addr := range addrs[1:] {
			newcomers = append(newcomers, w.start(fmt.Sprint("n", i), addr, seeds(addrs...)))
		}
		fillWholly(t, 30*time.Second, fillEntries, newcomers...)
	})
}

// All members start together, each with entries that no other member has. The initial sync must
// collect the entries of every member.
func TestStartOfAllFillsFromEveryMember(t *testing.T) {
	virtual(t, thin, func(t *testing.T, w *world) {
		const members, each = 5, fillEntries / 5
		var addrs []string
		for i := range members {
			addrs = append(addrs, fmt.Sprintf("10.0.1.%d:7946", i+1))
		}
		for i, addr := range addrs {
			m, err := w.open(fmt.Sprint("n", i), addr, seeds(addrs...))
			if err != nil {
				t.Fatal(err)
			}
			m.replica.fill(flows.Name, each, i)
		}
		for _, m := range w.members {
			m.run()
		}
		fillWholly(t, founderWait, members*each, w.members...)
	})
}

// The only ready member is cut off during the initial sync of two newcomers. The newcomers reach
// each other, but must wait for that member.
func TestFillWaitsForLostSource(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		const manyEntries = 40_000 // This is more than a session has in flight.
		a := w.start("a", addrA, nil)
		a.replica.fill(flows.Name, manyEntries, 1)
		<-time.After(time.Minute)
		b, c := w.start("b", addrB, seeds(addrA)), w.start("c", addrC, seeds(addrA))
		b.replica.setLag(200 * time.Millisecond)
		c.replica.setLag(200 * time.Millisecond)
		within(t, 10*time.Second, "both have begun to fill", func() bool {
			return b.replica.len(flows.Name) > 0 && c.replica.len(flows.Name) > 0 && w.sees(3)()
		})
		w.net.Partition([]string{addrA}, []string{addrB, addrC})
		b.replica.setLag(0)
		c.replica.setLag(0)
		<-time.After(2 * time.Minute)
		for _, m := range []*agent{b, c} {
			if is, why := m.Filled(flows.Name); is || !strings.Contains(why, "member a, which has the map, is dead") {
				t.Errorf("%s: filled %v with %d entries: %s", m.cfg.Node, is, m.replica.len(flows.Name), why)
			}
		}
		w.net.Heal()
		fillWholly(t, 2*time.Minute, manyEntries, b, c)
	})
}

// The only ready member shuts down cleanly before it has sent all entries. The newcomers wait for
// it for RestartTime.
func TestFillWaitsForRestartOfSource(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		const manyEntries = 100_000 // This is more than Leave can send in time.
		a := w.start("a", addrA, nil)
		a.replica.fill(flows.Name, manyEntries, 1)
		<-time.After(time.Minute)
		b, c := w.start("b", addrB, seeds(addrA)), w.start("c", addrC, seeds(addrA))
		setLag := func(lag time.Duration) { b.replica.setLag(lag); c.replica.setLag(lag) }
		setLag(200 * time.Millisecond)
		within(t, time.Minute, "both have begun to fill", func() bool {
			return b.replica.len(flows.Name) > 0 && c.replica.len(flows.Name) > 0 && w.sees(3)()
		})
		setLag(2 * time.Second)
		if a.Leave(t.Context()) == nil {
			t.Fatal("the hand-over is complete")
		}
		w.kill(a)
		setLag(0)
		<-time.After(RestartTime / 2)
		for _, m := range []*agent{b, c} {
			if is, why := m.Filled(flows.Name); is || !strings.Contains(why, "member a, which has the map, has stopped") {
				t.Errorf("%s: filled %v with %d entries: %s", m.cfg.Node, is, m.replica.len(flows.Name), why)
			}
		}
		within(t, RestartTime, "a is not waited for any more", filled(flows.Name, b, c))
	})
}

// A pool was scaled to zero. New hosts start first and become ready. When the host with the entries
// returns, the new hosts must repeat their initial sync.
func TestYoungerClusterFillsAgain(t *testing.T) {
	virtual(t, thin, func(t *testing.T, w *world) {
		pool := seeds(addrA, addrB, addrC)
		first := w.start("a", addrA, nil)
		within(t, time.Minute, "the first host is filled", filled(flows.Name, first))
		saved := first.Identity()
		if err := first.Close(); err != nil {
			t.Fatal(err)
		}
		<-time.After(time.Minute)
		b, c := w.start("b", addrB, pool), w.start("c", addrC, pool)
		within(t, time.Minute, "the new hosts are filled", filled(flows.Name, b, c))

		a, err := w.open("a", addrA, func(c *Config) { pool(c); c.Identity = saved })
		if err != nil {
			t.Fatal(err)
		}
		a.replica.fill(flows.Name, fillEntries, 1)
		a.run()
		within(t, time.Minute, "the new hosts have the entries", func() bool {
			for _, m := range []*agent{b, c} {
				heard := stateOf(m, "a") != ""
				if is, _ := m.Filled(flows.Name); heard && is && m.replica.len(flows.Name) < fillEntries {
					t.Fatalf("%s knows a, and is filled with %d of %d entries", m.cfg.Node, m.replica.len(flows.Name), fillEntries)
				}
			}
			return same(flows.Name, a, b, c)() && filled(flows.Name, a, b, c)()
		})
	})
}

// A host with an older store joins a cluster, which keeps its ID. The members are not ready until
// they have that host's entries.
func TestOlderStoreIsWaitedFor(t *testing.T) {
	for name, origin := range map[string]func() int64{
		"an hour older":     func() int64 { return time.Now().Add(-time.Hour).UnixNano() },
		"without an origin": func() int64 { return 0 },
	} {
		t.Run(name, func(t *testing.T) {
			virtual(t, thin, func(t *testing.T, w *world) {
				begin := func(node, addr string, at int64, change func(*Config)) *agent {
					m, err := w.open(node, addr, func(c *Config) { change(c); c.Origin = at })
					if err != nil {
						t.Fatal(err)
					}
					m.replica.stores[flows.Name].Progress().Begin(at)
					return m
				}
				b := begin("b", addrB, time.Now().UnixNano(), seeds())
				b.run()
				within(t, time.Minute, "b is filled", filled(flows.Name, b))
				a := begin("a", addrA, origin(), seeds(addrB))
				a.replica.fill(flows.Name, fillEntries, 1)
				a.run()
				within(t, time.Minute, "b has heard of a", func() bool { return seen(b, "a").State == StateAlive })
				fillWholly(t, time.Minute, fillEntries, a, b)
			})
		})
	}
}

// The arrival of a restarted or new host makes no other member unready, not even a member whose
// only map was added later.
func TestKnownAgeLeavesMapsFilled(t *testing.T) {
	virtual(t, thin, func(t *testing.T, w *world) {
		later := flows
		later.Name = "later"
		old, now := time.Now().Add(-time.Hour).UnixNano(), time.Now().UnixNano()
		start := func(node, addr string, origin int64, maps ...Map) *agent {
			m, err := w.open(node, addr, func(c *Config) { c.Seeds, c.Origin, c.Maps = []string{addrB}, origin, maps })
			if err != nil {
				t.Fatal(err)
			}
			m.replica.stores[maps[0].Name].Progress().Begin(origin)
			m.run()
			return m
		}
		b := start("b", addrB, old, flows)
		c, d := start("c", addrC, now, flows), start("d", addrD, now, later)
		b.put(flows.Name, key(1), value(1))
		<-time.After(time.Minute)
		a := start("a", addrA, old, flows)
		for range 2000 {
			if !filled(flows.Name, b, c)() || !filled(later.Name, d)() {
				t.Fatal("the arrival of a has made a map unfilled")
			}
			<-time.After(time.Millisecond)
		}
		within(t, 0, "a has arrived", func() bool { return alive(a) == 4 && alive(c) == 4 && alive(d) == 4 })
	})
}

// firewalled is a transport whose streams do not reach some addresses. Its packets do.
type firewalled struct {
	*simnet.Transport
	blocked []string
}

func (f firewalled) DialAddressTimeout(addr memberlist.Address, timeout time.Duration) (net.Conn, error) {
	return f.DialTimeout(addr.Addr, timeout)
}

func (f firewalled) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	if slices.Contains(f.blocked, addr) {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: syscall.EHOSTUNREACH}
	}
	return f.Transport.DialTimeout(addr, timeout)
}

// openSince opens a member whose store was created at origin, and whose streams do not reach the
// blocked addresses.
func (w *world) openSince(origin time.Time, node, addr string, change func(*Config), blocked ...string) *agent {
	m, err := w.open(node, addr, func(c *Config) {
		change(c)
		c.Origin, c.Transport = origin.UnixNano(), firewalled{c.Transport.(*simnet.Transport), blocked}
	})
	if err != nil {
		w.t.Fatal(err)
	}
	m.replica.stores[flows.Name].Progress().Begin(origin.UnixNano())
	return m
}

// unfilledFor watches the members for the duration while, and returns for how long at least one of
// them had an unfinished initial sync.
func unfilledFor(while time.Duration, members ...*agent) (unfilled time.Duration) {
	const step = 50 * time.Millisecond
	for range while / step {
		if <-time.After(step); !filled(flows.Name, members...)() {
			unfilled += step
		}
	}
	return unfilled
}

// A new host reaches only one of two members. That member has all entries, so it suffices for the
// initial sync.
func TestNewcomerNeedsOneSource(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		a, b := w.openSince(time.Now(), "a", addrA, seeds()), w.openSince(time.Now(), "b", addrB, seeds(addrA))
		a.run()
		b.run()
		b.put(flows.Name, key(1), value(1))
		<-time.After(10 * time.Second)
		w.net.Partition([]string{addrB}, []string{addrC})
		c := w.openSince(time.Now(), "c", addrC, seeds(addrA))
		c.run()
		fillWholly(t, time.Second, 1, c)
	})
}

// A host's store looks oldest, because the host started first or its clock is behind. A firewall
// lets the host join, but blocks anti-entropy. The members that carry the traffic must not wait for
// that host indefinitely.
func TestOlderHostBehindFirewall(t *testing.T) {
	for name, c := range map[string]struct {
		inbound, restarted bool
		limit              time.Duration
	}{
		"inbound":                {inbound: true, limit: antientropy.ReplyTimeout + time.Second},
		"outbound":               {limit: antientropy.ReplyTimeout + time.Second},
		"with an older identity": {inbound: true, restarted: true, limit: founderWait + 2*time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			virtual(t, lan, func(t *testing.T, w *world) {
				pool, early := seeds(addrA, addrB, addrC), time.Now()
				var identity []byte
				if c.restarted {
					first := w.start("c", addrC, pool)
					identity = first.Identity()
					w.kill(first)
				}
				<-time.After(5 * time.Second)
				toC, fromC := []string(nil), []string{addrA, addrB}
				if c.inbound {
					toC, fromC = []string{addrC}, nil
				}
				a, b := w.openSince(time.Now(), "a", addrA, pool, toC...), w.openSince(time.Now(), "b", addrB, pool, toC...)
				a.run()
				b.run()
				within(t, time.Minute, "the pair is filled", filled(flows.Name, a, b))
				older := w.openSince(early, "c", addrC, func(c *Config) { pool(c); c.Identity = identity }, fromC...)
				older.replica.fill(flows.Name, 1, 1)
				older.run()
				if unfilled := unfilledFor(time.Minute, a, b); unfilled > c.limit {
					t.Errorf("the pair was not filled for %v", unfilled)
				}
				if stateOf(a, "c") == "" {
					t.Error("a has not heard of c")
				}
			})
		})
	}
}

// An empty host has no entries to wait for, however old its store seems to be.
func TestEmptyOlderStoreIsNotWaitedFor(t *testing.T) {
	virtual(t, thin, func(t *testing.T, w *world) {
		a := w.openSince(time.Now(), "a", addrA, seeds())
		a.replica.fill(flows.Name, fillEntries, 1)
		a.run()
		within(t, time.Minute, "a is filled", filled(flows.Name, a))
		b := w.openSince(time.Now().Add(-time.Hour), "b", addrB, seeds(addrA))
		b.run()
		if unfilled := unfilledFor(5*time.Second, a); unfilled > 100*time.Millisecond {
			t.Errorf("a was not filled for %v", unfilled)
		}
		fillWholly(t, 0, fillEntries, b)
	})
}

// The only source is cut off during a newcomer's initial sync. An agent that starts afterwards has
// never met the source, and must wait for it too.
func TestLateAgentWaitsForLostSource(t *testing.T) {
	virtual(t, thin, func(t *testing.T, w *world) {
		start := func(node, addr string, seeds ...string) *agent {
			now := time.Now().UnixNano()
			m, err := w.open(node, addr, func(c *Config) { c.Seeds, c.Origin = seeds, now })
			if err != nil {
				t.Fatal(err)
			}
			m.replica.stores[flows.Name].Progress().Begin(now)
			m.run()
			return m
		}
		a := start("a", addrA)
		a.replica.fill(flows.Name, fillEntries, 1)
		<-time.After(time.Minute)
		within(t, time.Minute, "a is filled", filled(flows.Name, a))
		b := start("b", addrB, addrA)
		within(t, time.Minute, "b has begun", func() bool { return seen(b, "a").State == StateAlive && !seen(b, "a").LastSync.IsZero() })
		w.net.Partition([]string{addrA}, []string{addrB, addrC})
		<-time.After(time.Minute)
		c := start("c", addrC, addrA, addrB)
		<-time.After(time.Minute)
		for _, m := range []*agent{b, c} {
			if is, why := m.Filled(flows.Name); is || !strings.Contains(why, "member a, which has the map, is dead") {
				t.Errorf("%s has %d entries, and is filled %t: %s", m.cfg.Node, m.len(flows.Name), is, why)
			}
		}
		w.net.Heal()
		fillWholly(t, time.Minute, fillEntries, b, c)
	})
}

// An agent started before its maps were loaded, so its boot ID is older than all stores. All hosts go
// down, and that agent stays down. The other members had all its entries, so they must not wait for it.
func TestRestartOfAllDoesNotWaitForEarlyAgent(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		pool, loaded := seeds(addrA, addrB, addrC), time.Now()
		a := w.openSince(loaded.Add(-time.Minute), "a", addrA, pool)
		a.replica.stores[flows.Name].Progress().Begin(loaded.UnixNano())
		rest := []*agent{w.openSince(loaded, "b", addrB, pool), w.openSince(loaded, "c", addrC, pool)}
		for _, m := range w.members {
			m.run()
		}
		within(t, time.Minute, "all are filled", func() bool { return w.sees(3)() && filled(flows.Name, w.members...)() })
		identities := [][]byte{rest[0].Identity(), rest[1].Identity()}
		w.kill(a, rest[0], rest[1])
		for i, m := range rest {
			rest[i] = w.openSince(loaded, m.cfg.Node, m.addr, func(c *Config) { pool(c); c.Identity = identities[i] })
			rest[i].run()
		}
		within(t, 30*time.Second, "the others are filled", filled(flows.Name, rest...))
	})
}

// The first host restarts with its state, while another member is alive and has written more. No
// seed leads to that member, so the host must sync from the address that it remembers.
func TestFirstHostFillsFromThoseItRemembers(t *testing.T) {
	for name, own := range map[string][]string{"its own seed": {addrA}, "no seed": nil} {
		t.Run(name, func(t *testing.T) {
			virtual(t, thin, func(t *testing.T, w *world) {
				a, b := w.start("a", addrA, patient(own...)), w.start("b", addrB, patient(addrA))
				within(t, time.Minute, "one cluster", whole(0, a, b))
				w.kill(a)
				b.replica.fill(flows.Name, fillEntries, 1)
				<-time.After(time.Minute)
				a = w.again(a, own...)
				fillWholly(t, 30*time.Second, fillEntries, a)

				w.kill(a, b) // A remembered host that does not answer is tried only once.
				fillWholly(t, 15*time.Second, 0, w.again(a, own...))
			})
		})
	}
}

// The first host was down for longer than ForgetAfter. It must still sync from the member that it
// remembers, which is alive.
func TestFirstHostFillsAfterLongAbsence(t *testing.T) {
	virtual(t, thin, func(t *testing.T, w *world) {
		a, b := w.start("a", addrA, patient()), w.start("b", addrB, patient(addrA))
		within(t, time.Minute, "one cluster", whole(0, a, b))
		known, identity := a.Known(), a.Identity()
		w.kill(a)
		b.replica.fill(flows.Name, fillEntries, 1)
		<-time.After(3 * time.Minute)
		a = w.start("a", addrA, func(c *Config) { patient()(c); c.Known, c.Identity, c.ForgetAfter = known, identity, time.Minute })
		fillWholly(t, 30*time.Second, fillEntries, a)
	})
}

// An older host without the map returns and merges with a younger cluster. The repeated initial
// sync must not wait for a member that was already dead before the merge.
func TestMergeDoesNotWaitForTheDeadOfBefore(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		pool := patient(addrA, addrB, addrC, addrD)
		first := w.start("a", addrA, patient())
		saved := first.Identity()
		w.kill(first)
		<-time.After(2 * time.Second)
		b, c, d := w.start("b", addrB, pool), w.start("c", addrC, pool), w.start("d", addrD, pool)
		within(t, time.Minute, "filled", filled(flows.Name, b, c, d))
		for _, m := range []*agent{b, c} { // b and c learn that d has finished its initial sync.
			if err := m.Sync(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		w.kill(d)
		within(t, time.Minute, "lost", func() bool { return stateOf(b, "d") == StateDead && stateOf(c, "d") == StateDead })
		a := w.start("a", addrA, func(c *Config) { pool(c); c.Maps, c.Identity = nil, saved })
		within(t, time.Minute, "one cluster", formed(a, b, c))
		within(t, 2*founderWait, "filled again", filled(flows.Name, b, c))
	})
}

// A dead member that is known only from another member's roster has no cluster ID. It may have the
// only copy of the entries, so an empty map waits for it all the same.
func TestDeadMemberOfARosterIsWaitedFor(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		now := time.Now()
		b, err := w.open("b", addrB, func(c *Config) { c.Origin = now.UnixNano() })
		if err != nil {
			t.Fatal(err)
		}
		older := wire.Meta{Protocol: wire.Protocol, Node: "a", BootID: wire.NewBootID(make([]byte, 4), now.Add(-time.Hour).UnixNano())}
		b.Cluster.mu.Lock()
		b.roster.learnGoneLocked([]Gone{{Meta: older, Addr: addrA, State: StateDead, Since: now}})
		b.Cluster.mu.Unlock()
		b.run()
		time.Sleep(time.Minute)
		if isFilled, why := b.Filled(flows.Name); isFilled || !strings.Contains(why, "member a, which has the map, is dead") {
			t.Errorf("filled: %t, %s", isFilled, why)
		}
	})
}
