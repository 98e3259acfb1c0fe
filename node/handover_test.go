package node

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip/simnet"
	"github.com/mapgossip/mapgossip/internal/finding"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/test/need"
)

const someScans = 10 * time.Second

// withHooksAndScans runs a story in a bubble, with records of changes and without.
func withHooksAndScans(t *testing.T, story func(t *testing.T, mode func(*Config))) {
	for _, mode := range []mapwatch.Mode{mapwatch.ModeFexit, mapwatch.ModeScan} {
		t.Run(string(mode), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { story(t, func(c *Config) { c.Capture, c.ScanInterval = mode, 3*time.Second }) })
		})
	}
}

// busyPair returns a pair whose first host is active and has the flows 0 to 3.
func busyPair(t *testing.T, change func(*Config)) (pair, map[int]int) {
	p, flows := newPair(t, change), make(map[int]int)
	p.a.give(t, RoleActive)
	for i := range 4 {
		flows[i] = i
		p.a.write(t, i, i)
	}
	p.inSync(t)
	return p, flows
}

func (l *lasting) handOver(t *testing.T, to *lasting) HandoverReport {
	t.Helper()
	report, err := l.Handover(t.Context(), to.config.Node)
	if err != nil {
		t.Fatal(err)
	}
	return report
}

// poke changes an element in place.
func (l *lasting) poke(t *testing.T, key, value int) {
	t.Helper()
	if err := l.m.Poke(number(key), number(value)); err != nil {
		t.Fatal(err)
	}
}

// roles holds what both hosts say of the roles of both, and whether a handover is open.
func (p pair) roles(t *testing.T, a, b Role, open bool) {
	t.Helper()
	want := map[string]Role{p.a.config.Node: a, p.b.config.Node: b}
	for _, l := range []*lasting{p.a, p.b} {
		s, err := l.Status(t.Context())
		if err != nil || s.Maps[0].Role != want[s.Node] || (s.HandoverTo+s.HandoverFrom != "") != open {
			t.Fatalf("%s is %s, hands over to %q and from %q: %v", s.Node, s.Maps[0].Role, s.HandoverTo, s.HandoverFrom, err)
		}
		for _, m := range s.Members {
			if m.Role != want[m.Node] {
				t.Fatalf("%s says that %s is %q, want %s", s.Node, m.Node, m.Role, want[m.Node])
			}
		}
	}
}

// TestHandover moves the traffic there and back. Until the address moves, the cleanup of the new host harms nothing,
// also if that host wrote the flows in its last turn. Afterwards the cleanup ends them.
func TestHandover(t *testing.T) {
	need.Long(t)
	withHooksAndScans(t, func(t *testing.T, mode func(*Config)) {
		p, flows := busyPair(t, mode)
		for move := range 2 {
			from, to, base := p.a, p.b, 100*(move+1)
			flows[base], flows[0] = 1, base
			from.write(t, base, 1)
			from.poke(t, 0, base)
			from.handOver(t, to)
			to.holds(t, flows)
			if again := from.handOver(t, to); again.Written != 0 {
				t.Fatalf("the repeated handover: %+v", again)
			}
			p.roles(t, RoleStandby, RoleActive, true)

			flows[base+1], flows[1] = 1, base
			from.write(t, base+1, 1)
			from.poke(t, 1, base)
			pass(someScans)
			to.holds(t, flows)
			for key := range flows {
				to.end(t, key)
			}
			pass(someScans)
			from.holds(t, flows)
			to.holds(t, flows)

			for key := range flows { // the address leaves, and the NAT removes all flows
				from.end(t, key)
			}
			to.end(t, 2) // it is not scanned yet
			to.give(t, RoleActive)
			from.give(t, RoleStandby)
			to.holds(t, flows)
			pass(someScans)
			p.roles(t, RoleStandby, RoleActive, false)
			to.end(t, base)
			delete(flows, base)
			pass(someScans)
			to.holds(t, flows)
			if s := from.state(t); s.Entries != len(flows) {
				t.Fatalf("%d entries, want %d", s.Entries, len(flows))
			}
			p.a, p.b = to, from
		}
	})
}

// TestHandoverWithoutFurtherCommand: a flow ends if the new host has used it, or if the programs of both hosts have removed it.
func TestHandoverWithoutFurtherCommand(t *testing.T) {
	need.Long(t)
	withHooksAndScans(t, func(t *testing.T, mode func(*Config)) {
		p, _ := busyPair(t, mode)
		p.a.handOver(t, p.b)
		p.b.write(t, 0, 100)
		p.a.end(t, 1, 2)
		pass(2 * someScans)
		p.a.write(t, 2, 2) // a new flow, just like the old one
		pass(someScans)
		p.b.holds(t, map[int]int{0: 100, 1: 1, 2: 2, 3: 3})
		p.b.end(t, 0, 1, 2, 3)
		pass(someScans)
		p.a.holds(t, map[int]int{2: 2, 3: 3})
		p.b.holds(t, map[int]int{2: 2, 3: 3})
	})
}

// TestHandoverLasts: agents restart before the address moves, and programs go on meanwhile.
func TestHandoverLasts(t *testing.T) {
	need.Long(t)
	withHooksAndScans(t, func(t *testing.T, mode func(*Config)) {
		p, flows := busyPair(t, mode)
		p.a.handOver(t, p.b)
		for i, l := range []*lasting{p.a, p.b, p.a, p.b} {
			l.down(i < 2)
			flows[10+i], flows[0] = 1, 10+i
			p.a.write(t, 10+i, 1)
			p.a.poke(t, 0, 10+i)
			p.b.end(t, 1, 2)
			pass(someScans)
			l.up()
			pass(someScans)
			p.roles(t, RoleStandby, RoleActive, true)
			p.a.holds(t, flows)
			p.b.holds(t, flows)
		}
		p.a.give(t, RoleStandby) // says nothing of the address
		pass(3 * time.Second)
		p.roles(t, RoleStandby, RoleActive, true)
	})
}

// TestHandoverUndone: takeover on the old host puts the new one back on standby, at once or when its agent is back.
func TestHandoverUndone(t *testing.T) {
	withHooksAndScans(t, func(t *testing.T, mode func(*Config)) {
		p, flows := busyPair(t, mode)
		for i, down := range []bool{false, true} {
			p.a.handOver(t, p.b)
			p.b.end(t, 1)
			flows[0] = 10 + i
			p.a.poke(t, 0, 10+i)
			if down {
				p.b.down(true)
			}
			p.a.give(t, RoleActive)
			if down {
				p.b.up()
			} else {
				p.roles(t, RoleActive, RoleStandby, false)
			}
			pass(someScans)
			p.roles(t, RoleActive, RoleStandby, false)
			p.a.holds(t, flows)
		}
	})
}

// TestHandoverInterrupted ends the command at each moment. It has then succeeded, or the old host is the active one.
func TestHandoverInterrupted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, flows := busyPair(t, nil)
		for limit := time.Millisecond; ; limit += limit/8 + 5*time.Millisecond {
			ctx, cancel := context.WithTimeout(t.Context(), limit)
			_, err := p.a.Handover(ctx, p.b.config.Node)
			if cancel(); err == nil {
				break
			}
			if !strings.Contains(err.Error(), p.a.config.Node+" is still active") || p.a.state(t).Role != RoleActive {
				t.Fatalf("after %s: %v", limit, err)
			}
			pass(5 * time.Second)
			p.roles(t, RoleActive, RoleStandby, false)
		}
		p.b.holds(t, flows)
	})
}

func TestHandoverRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, flows := busyPair(t, nil)
		a, b := p.a.config.Node, p.b.config.Node
		refused := func(from *lasting, to, why string) error {
			t.Helper()
			_, err := from.Handover(t.Context(), to)
			if err == nil || !strings.Contains(err.Error(), why) || p.a.state(t).Role != RoleActive {
				t.Fatalf("to %s: %v, want %q", to, err, why)
			}
			p.b.holds(t, nil)
			return err
		}
		if err := refused(p.a, "nobody", "name one of "+b); !errors.Is(err, ErrUnknownMember) {
			t.Errorf("%v is no ErrUnknownMember", err)
		}
		refused(p.a, a, "is this host")
		refused(p.b, a, "not active: "+a+" is active")

		p.b.down(false)
		refused(p.a, b, "has stopped")
		p.b.config.Maps[0].Target += "-missing"
		p.b.up()
		pass(10 * time.Second)
		refused(p.a, b, "not fit")
		refused(p.a, b, "Nothing has changed")
		p.b.down(true)
		pass(time.Minute)
		refused(p.a, b, "does not answer")
		p.a.holds(t, flows)
	})
}

// TestUnjoined: a host with apply=takeover is told about join, unless it has a seed or another host has joined it.
func TestUnjoined(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		seed, other := r.prepareLasting(0), r.prepareLasting(1)
		seed.config.Join = nil
		seed.config.Maps[0].Apply, other.config.Maps[0].Apply = ApplyTakeover, ApplyTakeover
		told := func(l *lasting, want bool) {
			t.Helper()
			pass(5 * time.Second)
			s, err := l.Status(t.Context())
			advice := finding.Advice(s, time.Now())
			if got := slices.ContainsFunc(advice, func(line string) bool { return strings.Contains(line, "'join'") }); err != nil || got != want {
				t.Fatalf("%s: %q, %v", s.Node, advice, err)
			}
		}
		seed.up()
		told(seed, true)
		other.up()
		told(seed, false)
		told(other, false)
		other.down(true)
		seed.down(false)
		seed.up()
		told(seed, false)
	})
}

// TestHandoverOfTimedFlows: the address moves long after the command, and later than flows expire. The flow in use stays
// on both hosts and looks recent on the new one. Without a further command, the flow ends when its packets stop.
func TestHandoverOfTimedFlows(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		a, b := newTrackers(t, func(*Config) {})
		a.give(t, RoleActive)
		a.packet(t, 1)
		pass(5 * time.Second)
		if _, err := a.Handover(t.Context(), b.name); err != nil {
			t.Fatal(err)
		}
		for _, carrier := range []*tracker{a, b, nil} {
			for range 60 {
				if carrier != nil {
					if _, known := carrier.sees(1, 2); !known {
						t.Fatalf("%s has lost the flow", carrier.name)
					}
					carrier.packet(t, 1)
				}
				a.collect(t)
				b.collect(t)
				pass(5 * time.Second)
			}
			if carrier == a && b.deleted > 0 {
				t.Fatal("the flow looked idle on the new host")
			}
		}
		if n := a.state(t).Entries + len(a.m.Content()) + len(b.m.Content()); n > 0 {
			t.Errorf("%d flows are left", n)
		}
	})
}

// TestHandoverKeepsSharedElements: two connections share an element, and one of them ends on the old host. That is no
// use of the element by the new host, whose delete of it must not count.
func TestHandoverKeepsSharedElements(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		add := func() *natHost {
			c, h := r.prepareNAT(time.Hour)
			c.Maps[0].Apply, c.Maps[1].Apply, c.Maps[1].Expire = ApplyTakeover, ApplyTakeover, 0
			h.rigNode = r.start(c, h.kernel, h.m)
			return h
		}
		a, b := add(), add()
		pass(3 * time.Second)
		if _, err := a.SetRole(t.Context(), RoleActive); err != nil {
			t.Fatal(err)
		}
		a.packet(t, 1)
		first, shared := natKeys(1)
		second, _ := natKeys(2)
		value, _ := a.m.Get(first)
		err := a.m.Write(second, value, 0)
		pass(someScans)
		_, refused := a.Handover(t.Context(), b.name)
		err = errors.Join(err, refused, a.m.Remove(second, 0))
		pass(time.Minute)
		if err := errors.Join(err, b.m.Remove(second, 0), b.reverse.Remove(shared, 0)); err != nil {
			t.Fatal(err)
		}
		pass(someScans)
		for _, h := range []*natHost{a, b} {
			forward, reverse := h.has(1)
			if ended, _ := h.has(2); !forward || !reverse || ended {
				t.Errorf("%s has the open connection: %t, the shared element: %t, the ended connection: %t", h.name, forward, reverse, ended)
			}
		}
	})
}

// TestHandoverStraightBack: no takeover lies between two handovers, and the address may be on either host.
func TestHandoverStraightBack(t *testing.T) {
	withHooksAndScans(t, func(t *testing.T, mode func(*Config)) {
		p, flows := busyPair(t, mode)
		p.a.handOver(t, p.b)
		flows[10], flows[11] = 1, 1
		p.a.write(t, 10, 1)
		p.b.write(t, 11, 1)
		p.b.handOver(t, p.a)
		p.a.holds(t, flows)
		p.a.end(t, 0, 11)
		pass(someScans)
		p.roles(t, RoleActive, RoleStandby, true)
		p.a.holds(t, flows)
		p.b.holds(t, flows)
	})
}

// TestHandoverBesideThirdHost: the address goes to another host than the named one, whose cleanup must not count then.
func TestHandoverBesideThirdHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, flows := busyPair(t, func(c *Config) { c.ScanInterval = 3 * time.Second })
		third := p.a.r.prepareLasting(2)
		third.config.Maps[0].Apply = ApplyTakeover
		third.up()
		pass(someScans)
		p.a.handOver(t, p.b)
		p.a.end(t, 0, 1)
		third.give(t, RoleActive)
		pass(someScans)
		p.b.end(t, 0, 1)
		pass(someScans)
		third.holds(t, flows)
		if a, b := p.a.state(t).Role, p.b.state(t).Role; a != RoleStandby || b != RoleStandby {
			t.Fatalf("the hosts of the handover are %s and %s", a, b)
		}
		p.a.give(t, RoleActive)
		if _, err := p.a.Handover(t.Context(), p.b.config.Node); err == nil || !strings.Contains(err.Error(), third.config.Node+" is active, too") {
			t.Fatalf("with two active hosts: %v", err)
		}
	})
}

// TestHandoverSendsAllMaps: a connection may have a part in a map without a role.
func TestHandoverSendsAllMaps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		add := func() *natHost {
			c, h := r.prepareNAT(time.Hour)
			c.Capture, c.Maps[1].MapOptions = mapwatch.ModeScan, MapOptions{Apply: ApplyTakeover}
			h.rigNode = r.start(c, h.kernel, h.m)
			return h
		}
		a, b := add(), add()
		pass(3 * time.Second)
		if _, err := a.SetRole(t.Context(), RoleActive); err != nil {
			t.Fatal(err)
		}
		pass(3 * time.Second)
		a.packet(t, 1)
		_, err := a.Handover(t.Context(), b.name)
		if forward, reverse := b.has(1); err != nil || !forward || !reverse {
			t.Fatalf("the new host has the halves: %t, %t; %v", forward, reverse, err)
		}
	})
}

// TestHandoverOfReusedKey: a flow ends on the old host, and another one takes its key. The new host's cleanup ends the
// first flow before a scan has found the second.
func TestHandoverOfReusedKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, flows := busyPair(t, func(c *Config) { c.Capture, c.ScanInterval = mapwatch.ModeScan, 3*time.Second })
		p.a.handOver(t, p.b)
		p.a.end(t, 0)
		pass(someScans)
		flows[0] = 100
		p.a.write(t, 0, 100)
		p.b.end(t, 0)
		if _, err := p.b.Scan(t.Context(), "flows"); err != nil {
			t.Fatal(err)
		}
		pass(someScans)
		p.a.holds(t, flows)
		p.b.holds(t, flows)
	})
}

// TestHandoverOfLongLivedFlow: new flows fill an LRU map several times before the address moves. A flow that only lookups use
// stays in the new host's map.
func TestHandoverOfLongLivedFlow(t *testing.T) {
	withHooksAndScans(t, func(t *testing.T, mode func(*Config)) {
		c := newCaches(t)
		a, b := c.host(lruEntries), c.host(lruEntries)
		for _, l := range []*lasting{a, b} {
			l.config.Maps[0].Apply = ApplyTakeover
			if mode(&l.config); l.config.Capture == mapwatch.ModeScan {
				l.config.ScanInterval = 200 * time.Millisecond
			}
			l.up()
		}
		pass(3 * time.Second)
		a.give(t, RoleActive)
		c.see(a, 10)
		a.handOver(t, b)
		c.see(a, 4*lruEntries, func() { a.m.Use(number(0)) })
		b.give(t, RoleActive)
		if _, there := b.m.Get(number(0)); !there {
			t.Fatal("the new host lacks the flow")
		}
	})
}

// TestHandoverWhileAgentIsDown: the old host's program changes flows while its agent is down. The address moves, and the new
// host changes one of them again. The old host's agent returns, and publishes only the other changes.
func TestHandoverWhileAgentIsDown(t *testing.T) {
	withHooksAndScans(t, func(t *testing.T, mode func(*Config)) {
		p, flows := busyPair(t, mode)
		p.a.handOver(t, p.b)
		pass(someScans)
		p.a.down(true)
		p.a.poke(t, 0, 100)
		p.a.poke(t, 1, 100)
		pass(time.Second)
		p.b.give(t, RoleActive)
		flows[0], flows[1] = 200, 100
		p.b.write(t, 0, 200)
		pass(someScans)
		p.a.up()
		pass(2 * someScans)
		p.b.holds(t, flows)
	})
}

// TestHandoverOfReusedPort: connection 1 ends on the old host, which gives its port to connection 2. If a host restored or kept
// connection 1, its cleanup would delete the reverse element of connection 2.
func TestHandoverOfReusedPort(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for _, end := range []string{"undone", "completed"} {
		t.Run(end, func(t *testing.T) {
			withHooksAndScans(t, func(t *testing.T, mode func(*Config)) {
				a, b := natPair(t, mode)
				a.packet(t, 1)
				a.agent.handOver(t, b.agent)
				a.end()
				pass(5 * time.Second)
				a.connect(t, 2, 1)
				first, port := natKeys(1)
				second, _ := natKeys(2)
				active := a
				if end == "completed" {
					pass(5 * time.Second)
					_, _ = a.reverse.Remove(port, 0), a.m.Remove(second, 0) // as the address leaves
					active = b
				}
				active.becomeActive(t)
				pass(natTimeout / 2)
				flows := active.m.Content()
				if client, _ := active.reverse.Get(port); flows[string(first)] != "" || flows[string(second)] == "" || string(client) != string(second) {
					t.Errorf("the flows are %x, and the port leads to %x; want only %x", flows, client, second)
				}
			})
		})
	}
}

// TestHandoverOfRewrittenSharedElement: after the flush, a late packet gives another value to an element that connections share.
// That is no reuse of a port.
func TestHandoverOfRewrittenSharedElement(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for _, test := range []struct {
		name    string
		port    uint32 // of the late packet
		restart bool
	}{{"two connections", 1, false}, {"one connection", 3, false}, {"the agent is down", 1, true}} {
		t.Run(test.name, func(t *testing.T) {
			withHooksAndScans(t, func(t *testing.T, mode func(*Config)) {
				a, b := natPair(t, mode)
				a.connect(t, 1, 1)
				a.connect(t, 2, 1)
				a.connect(t, 3, 3)
				a.agent.handOver(t, b.agent)
				if test.restart {
					a.agent.down(true)
				}
				for id := range uint32(3) {
					forward, reverse := natKeys(id + 1)
					_, _ = a.reverse.Remove(reverse, 0), a.m.Remove(forward, 0)
				}
				if test.restart {
					a.up()
				}
				pass(5 * time.Second)
				a.connect(t, 4, test.port)
				pass(natTimeout / 2)
				if b.m.Len() != 4 {
					t.Errorf("the new host has %d of 4 connections", b.m.Len())
				}
			})
		})
	}
}

// TestHandoverOfElementThatMapsShare is TestHandoverOfRewrittenSharedElement for one connection in each of two maps.
func TestHandoverOfElementThatMapsShare(t *testing.T) {
	t.Parallel()
	withHooksAndScans(t, func(t *testing.T, mode func(*Config)) {
		r, options := newRig(t, 1, simnet.Link{Delay: time.Millisecond}), idleTimeout
		options.Apply = ApplyTakeover
		var udp *fake.Map
		configure := func(c *Config, h *natHost) {
			mode(c)
			udp = h.kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/udp", KeyBytes: 4, ValueBytes: 16})
			c.Maps = append(c.Maps, MapConfig{Name: "udp", Target: "/sys/fs/bpf/udp", MapOptions: options})
		}
		b, a := r.addOwnedNAT(options, configure), r.addOwnedNAT(options, configure)
		pass(5 * time.Second)
		a.becomeActive(t)
		a.connect(t, 1, 1)
		key, _ := natKeys(1)
		value, _ := a.m.Get(key)
		if err := udp.Write(key, value, 0); err != nil {
			t.Fatal(err)
		}
		a.agent.handOver(t, b.agent)
		a.end()
		_ = udp.Remove(key, 0)
		pass(5 * time.Second)
		a.connect(t, 2, 1)
		pass(natTimeout / 2)
		b.whole(t, "after the late connection", 1)
	})
}

// TestHandoverKeepsUsedConnection: the old host takes a connection for superseded, before a scan has seen its packet on the new host.
func TestHandoverKeepsUsedConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := natPair(t, func(*Config) {})
		a.packet(t, 1)
		a.agent.handOver(t, b.agent)
		pass(2300 * time.Millisecond) // between two scans
		a.end()
		b.packet(t, 1)
		a.connect(t, 2, 1)
		pass(100 * time.Millisecond)
		if _, err := a.Scan(t.Context(), "flows"); err != nil {
			t.Fatal(err)
		}
		pass(natTimeout / 2)
		wantHalves(t, "after the move", true, true, b.natHost)
	})
}

// TestUndoneHandoverKeepsPortForward: the old host flushes a kept element that outlasts its connections, and takes over again at once.
func TestUndoneHandoverKeepsPortForward(t *testing.T) {
	need.Long(t)
	t.Parallel()
	withHooksAndScans(t, func(t *testing.T, mode func(*Config)) {
		a, b := natPair(t, mode)
		a.packet(t, 1)
		pass(5 * time.Second)
		forward, _ := natKeys(1)
		_ = a.m.Remove(forward, 0)
		pass(5 * time.Second)
		a.agent.handOver(t, b.agent)
		a.end()
		a.becomeActive(t)
		pass(3 * natTimeout)
		wantHalves(t, "after the takeover", false, true, a.natHost)
	})
}

// TestTakeoverKeepsUsedConnection: the old host has missed its standby, and its cleanup deletes two connections. No scan has
// seen yet that one of them had a packet on the new host.
func TestTakeoverKeepsUsedConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, _ := busyPair(t, func(c *Config) { c.ScanInterval, c.Maps[0].IdleTimeout = time.Minute, time.Hour })
		p.b.give(t, RoleActive)
		pass(someScans)
		p.b.poke(t, 0, 100)
		p.a.end(t, 0, 1)
		pass(someScans)
		p.b.holds(t, map[int]int{0: 100, 2: 2, 3: 3})
	})
}

// TestHandoverBackAfterFlush: the first host has flushed its map, and gets the flows back while the address is still on the other host.
func TestHandoverBackAfterFlush(t *testing.T) {
	withHooksAndScans(t, func(t *testing.T, mode func(*Config)) {
		p, flows := busyPair(t, mode)
		p.a.handOver(t, p.b)
		p.a.end(t, 0, 1, 2, 3)
		pass(someScans)
		p.b.handOver(t, p.a)
		p.a.end(t, 0, 1)
		pass(someScans)
		p.b.holds(t, flows)
	})
}
