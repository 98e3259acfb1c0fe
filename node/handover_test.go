package node_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

const someScans = 10 * time.Second

// busyPair returns a pair whose first host is active and has the flows 0 to 3.
func busyPair(t *testing.T, change func(*node.Config)) (nodetest.Pair, map[int]int) {
	p, flows := nodetest.NewPair(t, change), make(map[int]int)
	p.A.GiveRole(t, node.RoleActive)
	for i := range 4 {
		flows[i] = i
		p.A.Write(t, i, i)
	}
	p.WaitInSync(t)
	return p, flows
}

// pokeElement changes an element in place.
func pokeElement(t *testing.T, l *nodetest.Host, key, value int) {
	t.Helper()
	if err := l.Map.Poke(nodetest.Number(key), nodetest.Number(value)); err != nil {
		t.Fatal(err)
	}
}

// rolesOf checks the roles that both hosts report for each other and themselves, and whether a
// handover is open.
func rolesOf(t *testing.T, p nodetest.Pair, a, b node.Role, open bool) {
	t.Helper()
	want := map[string]node.Role{p.A.Config.Node: a, p.B.Config.Node: b}
	for _, l := range []*nodetest.Host{p.A, p.B} {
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

// TestHandover moves the traffic to the other host and back. Until the virtual IP address moves,
// the new host's cleanup must not delete flows, even those that it wrote when it was last active.
// Afterwards its cleanup counts.
func TestHandover(t *testing.T) {
	need.Long(t)
	nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
		p, flows := busyPair(t, mode)
		for move := range 2 {
			from, to, base := p.A, p.B, 100*(move+1)
			flows[base], flows[0] = 1, base
			from.Write(t, base, 1)
			pokeElement(t, from, 0, base)
			from.HandOverTo(t, to)
			to.WantContent(t, flows)
			if again := from.HandOverTo(t, to); again.Written != 0 {
				t.Fatalf("the repeated handover: %+v", again)
			}
			rolesOf(t, p, node.RoleStandby, node.RoleActive, true)

			flows[base+1], flows[1] = 1, base
			from.Write(t, base+1, 1)
			pokeElement(t, from, 1, base)
			nodetest.Pass(someScans)
			to.WantContent(t, flows)
			for key := range flows {
				endFlows(t, to, key)
			}
			nodetest.Pass(someScans)
			from.WantContent(t, flows)
			to.WantContent(t, flows)

			for key := range flows { // the address leaves, and the NAT removes all flows
				endFlows(t, from, key)
			}
			endFlows(t, to, 2) // it is not scanned yet
			to.GiveRole(t, node.RoleActive)
			from.GiveRole(t, node.RoleStandby)
			to.WantContent(t, flows)
			nodetest.Pass(someScans)
			rolesOf(t, p, node.RoleStandby, node.RoleActive, false)
			endFlows(t, to, base)
			delete(flows, base)
			nodetest.Pass(someScans)
			to.WantContent(t, flows)
			if s := from.MapStatus(t); s.Entries != len(flows) {
				t.Fatalf("%d entries, want %d", s.Entries, len(flows))
			}
			p.A, p.B = to, from
		}
	})
}

// TestHandoverWithoutFurtherCommand checks that a flow ends if the new host has used it, or if the
// programs of both hosts have removed it.
func TestHandoverWithoutFurtherCommand(t *testing.T) {
	need.Long(t)
	nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
		p, _ := busyPair(t, mode)
		p.A.HandOverTo(t, p.B)
		p.B.Write(t, 0, 100)
		endFlows(t, p.A, 1, 2)
		nodetest.Pass(2 * someScans)
		p.A.Write(t, 2, 2) // a new flow, just like the old one
		nodetest.Pass(someScans)
		p.B.WantContent(t, map[int]int{0: 100, 1: 1, 2: 2, 3: 3})
		endFlows(t, p.B, 0, 1, 2, 3)
		nodetest.Pass(someScans)
		p.A.WantContent(t, map[int]int{2: 2, 3: 3})
		p.B.WantContent(t, map[int]int{2: 2, 3: 3})
	})
}

// TestHandoverLasts checks that an open handover survives restarts of both agents before the
// traffic moves, while programs keep changing the maps.
func TestHandoverLasts(t *testing.T) {
	need.Long(t)
	nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
		p, flows := busyPair(t, mode)
		p.A.HandOverTo(t, p.B)
		for i, l := range []*nodetest.Host{p.A, p.B, p.A, p.B} {
			l.Down(i < 2)
			flows[10+i], flows[0] = 1, 10+i
			p.A.Write(t, 10+i, 1)
			pokeElement(t, p.A, 0, 10+i)
			endFlows(t, p.B, 1, 2)
			nodetest.Pass(someScans)
			l.Up()
			nodetest.Pass(someScans)
			rolesOf(t, p, node.RoleStandby, node.RoleActive, true)
			p.A.WantContent(t, flows)
			p.B.WantContent(t, flows)
		}
		p.A.GiveRole(t, node.RoleStandby) // Going on standby does not show that the traffic has moved.
		nodetest.Pass(3 * time.Second)
		rolesOf(t, p, node.RoleStandby, node.RoleActive, true)
	})
}

// TestHandoverUndone checks that takeover on the old host puts the new one back on standby, at once
// or when its agent is back.
func TestHandoverUndone(t *testing.T) {
	nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
		p, flows := busyPair(t, mode)
		for i, down := range []bool{false, true} {
			p.A.HandOverTo(t, p.B)
			endFlows(t, p.B, 1)
			flows[0] = 10 + i
			pokeElement(t, p.A, 0, 10+i)
			if down {
				p.B.Down(true)
			}
			p.A.GiveRole(t, node.RoleActive)
			if down {
				p.B.Up()
			} else {
				rolesOf(t, p, node.RoleActive, node.RoleStandby, false)
			}
			nodetest.Pass(someScans)
			rolesOf(t, p, node.RoleActive, node.RoleStandby, false)
			p.A.WantContent(t, flows)
		}
	})
}

// TestHandoverInterrupted cancels Node.Handover at each possible moment. Either the handover has
// succeeded, or the old host is still active.
func TestHandoverInterrupted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, flows := busyPair(t, nil)
		for limit := time.Millisecond; ; limit += limit/8 + 5*time.Millisecond {
			ctx, cancel := context.WithTimeout(t.Context(), limit)
			_, err := p.A.Handover(ctx, p.B.Config.Node)
			if cancel(); err == nil {
				break
			}
			if !strings.Contains(err.Error(), p.A.Config.Node+" is still active") || p.A.MapStatus(t).Role != node.RoleActive {
				t.Fatalf("after %s: %v", limit, err)
			}
			nodetest.Pass(5 * time.Second)
			rolesOf(t, p, node.RoleActive, node.RoleStandby, false)
		}
		p.B.WantContent(t, flows)
	})
}

func TestHandoverRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, flows := busyPair(t, nil)
		a, b := p.A.Config.Node, p.B.Config.Node
		refused := func(from *nodetest.Host, to, why string) error {
			t.Helper()
			_, err := from.Handover(t.Context(), to)
			if err == nil || !strings.Contains(err.Error(), why) || p.A.MapStatus(t).Role != node.RoleActive {
				t.Fatalf("to %s: %v, want %q", to, err, why)
			}
			p.B.WantContent(t, nil)
			return err
		}
		if err := refused(p.A, "nobody", "name one of "+b); !errors.Is(err, node.ErrUnknownMember) {
			t.Errorf("%v is no ErrUnknownMember", err)
		}
		refused(p.A, a, "is this host")
		refused(p.B, a, "not active: "+a+" is active")

		p.B.Down(false)
		refused(p.A, b, "has stopped")
		p.B.Config.Maps[0].Target += "-missing"
		p.B.Up()
		nodetest.Pass(10 * time.Second)
		refused(p.A, b, "not fit")
		refused(p.A, b, "Nothing has changed")
		p.B.Down(true)
		nodetest.Pass(time.Minute)
		refused(p.A, b, "does not answer")
		p.A.WantContent(t, flows)
	})
}

// TestUnjoined checks that a host with apply=takeover gets a hint about join, unless it has a seed
// or another host has joined it.
func TestUnjoined(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		seed, other := r.PrepareHost(0), r.PrepareHost(1)
		seed.Config.Join = nil
		seed.Config.Maps[0].Apply, other.Config.Maps[0].Apply = node.ApplyTakeover, node.ApplyTakeover
		told := func(l *nodetest.Host, want bool) {
			t.Helper()
			nodetest.Pass(5 * time.Second)
			s, err := l.Status(t.Context())
			advice := s.Advice
			if got := slices.ContainsFunc(advice, func(line string) bool { return strings.Contains(line, "'join'") }); err != nil || got != want {
				t.Fatalf("%s: %q, %v", s.Node, advice, err)
			}
		}
		seed.Up()
		told(seed, true)
		other.Up()
		told(seed, false)
		told(other, false)
		other.Down(true)
		seed.Down(false)
		seed.Up()
		told(seed, false)
	})
}

// TestHandoverStraightBack checks that two handovers in a row, without a takeover between them,
// lose no flow. The traffic may be on either host.
func TestHandoverStraightBack(t *testing.T) {
	nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
		p, flows := busyPair(t, mode)
		p.A.HandOverTo(t, p.B)
		flows[10], flows[11] = 1, 1
		p.A.Write(t, 10, 1)
		p.B.Write(t, 11, 1)
		p.B.HandOverTo(t, p.A)
		p.A.WantContent(t, flows)
		endFlows(t, p.A, 0, 11)
		nodetest.Pass(someScans)
		rolesOf(t, p, node.RoleActive, node.RoleStandby, true)
		p.A.WantContent(t, flows)
		p.B.WantContent(t, flows)
	})
}

// TestHandoverBesideThirdHost checks that the cleanup of the incoming host does not count if the
// traffic moves to a third host.
func TestHandoverBesideThirdHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, flows := busyPair(t, func(c *node.Config) { c.ScanInterval = 3 * time.Second })
		third := p.A.Rig.PrepareHost(2)
		third.Config.Maps[0].Apply = node.ApplyTakeover
		third.Up()
		nodetest.Pass(someScans)
		p.A.HandOverTo(t, p.B)
		endFlows(t, p.A, 0, 1)
		third.GiveRole(t, node.RoleActive)
		nodetest.Pass(someScans)
		endFlows(t, p.B, 0, 1)
		nodetest.Pass(someScans)
		third.WantContent(t, flows)
		if a, b := p.A.MapStatus(t).Role, p.B.MapStatus(t).Role; a != node.RoleStandby || b != node.RoleStandby {
			t.Fatalf("the hosts of the handover are %s and %s", a, b)
		}
		p.A.GiveRole(t, node.RoleActive)
		if _, err := p.A.Handover(t.Context(), p.B.Config.Node); err == nil || !strings.Contains(err.Error(), third.Config.Node+" is active, too") {
			t.Fatalf("with two active hosts: %v", err)
		}
	})
}

// TestHandoverSendsAllMaps checks that a handover also sends the maps without a role, because they
// may hold a part of a connection.
func TestHandoverSendsAllMaps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		add := func() *nodetest.NAT {
			c, h := r.PrepareNAT(time.Hour)
			c.Capture, c.Maps[1].MapOptions = mapwatch.ModeScan, node.MapOptions{Apply: node.ApplyTakeover}
			h.Member = r.Start(c, h.Kernel, h.Map)
			return h
		}
		a, b := add(), add()
		nodetest.Pass(3 * time.Second)
		if _, err := a.SetRole(t.Context(), node.RoleActive); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(3 * time.Second)
		a.Packet(t, 1)
		_, err := a.Handover(t.Context(), b.Name)
		if forward, reverse := b.Has(1); err != nil || !forward || !reverse {
			t.Fatalf("the new host has the halves: %t, %t; %v", forward, reverse, err)
		}
	})
}

// TestHandoverWhileAgentIsDown checks that a returning agent does not undo the new host's changes.
// The old host's program changes flows while its agent is down, and after the move the new host
// changes one of them again. The returning agent publishes only the other changes.
func TestHandoverWhileAgentIsDown(t *testing.T) {
	nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
		p, flows := busyPair(t, mode)
		p.A.HandOverTo(t, p.B)
		nodetest.Pass(someScans)
		p.A.Down(true)
		pokeElement(t, p.A, 0, 100)
		pokeElement(t, p.A, 1, 100)
		nodetest.Pass(time.Second)
		p.B.GiveRole(t, node.RoleActive)
		flows[0], flows[1] = 200, 100
		p.B.Write(t, 0, 200)
		nodetest.Pass(someScans)
		p.A.Up()
		nodetest.Pass(2 * someScans)
		p.B.WantContent(t, flows)
	})
}
