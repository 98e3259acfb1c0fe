package node_test

import (
	"errors"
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

// TestHandoverOfTimedFlows lets more time pass between Node.Handover and the move of the traffic
// than flows take to expire. The flow in use must stay on both hosts and look recent on the new
// host. It must end without a further command when its packets stop.
func TestHandoverOfTimedFlows(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		a, b := newTrackers(t, func(*node.Config) {})
		a.GiveRole(t, node.RoleActive)
		a.Packet(t, 1)
		nodetest.Pass(5 * time.Second)
		if _, err := a.Handover(t.Context(), b.Name); err != nil {
			t.Fatal(err)
		}
		for _, carrier := range []*nodetest.Tracker{a, b, nil} {
			for range 60 {
				if carrier != nil {
					if _, known := carrier.Sees(1, 2); !known {
						t.Fatalf("%s has lost the flow", carrier.Name)
					}
					carrier.Packet(t, 1)
				}
				a.Collect(t)
				b.Collect(t)
				nodetest.Pass(5 * time.Second)
			}
			if carrier == a && b.Deleted > 0 {
				t.Fatal("the flow looked idle on the new host")
			}
		}
		if n := a.MapStatus(t).Entries + len(a.Map.Content()) + len(b.Map.Content()); n > 0 {
			t.Errorf("%d flows are left", n)
		}
	})
}

// TestHandoverKeepsSharedElements ends one of two connections that share a dependent, on the old host.
// That is no activity on the new host, so the new host's delete of the dependent must not count.
func TestHandoverKeepsSharedElements(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		add := func() *nodetest.NAT {
			c, h := r.PrepareNAT(time.Hour)
			c.Maps[0].Apply, c.Maps[1].Apply, c.Maps[1].Expire = node.ApplyTakeover, node.ApplyTakeover, 0
			h.Member = r.Start(c, h.Kernel, h.Map)
			return h
		}
		a, b := add(), add()
		nodetest.Pass(3 * time.Second)
		if _, err := a.SetRole(t.Context(), node.RoleActive); err != nil {
			t.Fatal(err)
		}
		a.Packet(t, 1)
		first, shared := nodetest.NATKeys(1)
		second, _ := nodetest.NATKeys(2)
		value, _ := a.Map.Get(first)
		err := a.Map.Write(second, value, 0)
		nodetest.Pass(someScans)
		_, refused := a.Handover(t.Context(), b.Name)
		err = errors.Join(err, refused, a.Map.Remove(second, 0))
		nodetest.Pass(time.Minute)
		if err := errors.Join(err, b.Map.Remove(second, 0), b.Reverse.Remove(shared, 0)); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(someScans)
		for _, h := range []*nodetest.NAT{a, b} {
			forward, reverse := h.Has(1)
			if ended, _ := h.Has(2); !forward || !reverse || ended {
				t.Errorf("%s has the open connection: %t, the shared element: %t, the ended connection: %t", h.Name, forward, reverse, ended)
			}
		}
	})
}

// TestHandoverOfReusedKey lets a new flow reuse the key of an ended flow on the old host. The new
// flow must survive, although the new host's cleanup deletes the first flow before a scan has found
// the second.
func TestHandoverOfReusedKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, flows := busyPair(t, func(c *node.Config) { c.Capture, c.ScanInterval = mapwatch.ModeScan, 3*time.Second })
		p.A.HandOverTo(t, p.B)
		endFlows(t, p.A, 0)
		nodetest.Pass(someScans)
		flows[0] = 100
		p.A.Write(t, 0, 100)
		endFlows(t, p.B, 0)
		if _, err := p.B.Scan(t.Context(), "flows"); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(someScans)
		p.A.WantContent(t, flows)
		p.B.WantContent(t, flows)
	})
}

// TestHandoverOfReusedPort checks that no host keeps or restores connection 1 after the old host
// has given its port to connection
// 2. Otherwise the cleanup of connection 1 would delete the reverse element of connection 2.
func TestHandoverOfReusedPort(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for _, end := range []string{"undone", "completed"} {
		t.Run(end, func(t *testing.T) {
			nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
				a, b := nodetest.NATPair(t, mode)
				a.Packet(t, 1)
				a.Agent.HandOverTo(t, b.Agent)
				a.End()
				nodetest.Pass(5 * time.Second)
				a.Connect(t, 2, 1)
				first, port := nodetest.NATKeys(1)
				second, _ := nodetest.NATKeys(2)
				active := a
				if end == "completed" {
					nodetest.Pass(5 * time.Second)
					_, _ = a.Reverse.Remove(port, 0), a.Map.Remove(second, 0) // as the address leaves
					active = b
				}
				active.BecomeActive(t)
				nodetest.Pass(nodetest.NATTimeout / 2)
				flows := active.Map.Content()
				if client, _ := active.Reverse.Get(port); flows[string(first)] != "" || flows[string(second)] == "" || string(client) != string(second) {
					t.Errorf("the flows are %x, and the port leads to %x; want only %x", flows, client, second)
				}
			})
		})
	}
}

// TestHandoverOfRewrittenSharedElement checks that connections survive if, after the old host has
// flushed its maps, a late packet gives their shared dependent another value. That write must not
// count as the reuse of a port.
func TestHandoverOfRewrittenSharedElement(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for _, test := range []struct {
		name    string
		port    uint32 // of the late packet
		restart bool
	}{{"two connections", 1, false}, {"one connection", 3, false}, {"the agent is down", 1, true}} {
		t.Run(test.name, func(t *testing.T) {
			nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
				a, b := nodetest.NATPair(t, mode)
				a.Connect(t, 1, 1)
				a.Connect(t, 2, 1)
				a.Connect(t, 3, 3)
				a.Agent.HandOverTo(t, b.Agent)
				if test.restart {
					a.Agent.Down(true)
				}
				for id := range uint32(3) {
					forward, reverse := nodetest.NATKeys(id + 1)
					_, _ = a.Reverse.Remove(reverse, 0), a.Map.Remove(forward, 0)
				}
				if test.restart {
					a.Up()
				}
				nodetest.Pass(5 * time.Second)
				a.Connect(t, 4, test.port)
				nodetest.Pass(nodetest.NATTimeout / 2)
				if b.Map.Len() != 4 {
					t.Errorf("the new host has %d of 4 connections", b.Map.Len())
				}
			})
		})
	}
}

// TestHandoverOfElementThatMapsShare is TestHandoverOfRewrittenSharedElement for one connection in
// each of two maps.
func TestHandoverOfElementThatMapsShare(t *testing.T) {
	t.Parallel()
	nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
		r, options := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond}), nodetest.IdleTimeout
		options.Apply = node.ApplyTakeover
		var udp *fake.Map
		configure := func(c *node.Config, h *nodetest.NAT) {
			mode(c)
			udp = h.Kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/udp", KeyBytes: 4, ValueBytes: 16})
			c.Maps = append(c.Maps, node.MapConfig{Name: "udp", Target: "/sys/fs/bpf/udp", MapOptions: options})
		}
		b, a := r.AddOwnedNAT(options, configure), r.AddOwnedNAT(options, configure)
		nodetest.Pass(5 * time.Second)
		a.BecomeActive(t)
		a.Connect(t, 1, 1)
		key, _ := nodetest.NATKeys(1)
		value, _ := a.Map.Get(key)
		if err := udp.Write(key, value, 0); err != nil {
			t.Fatal(err)
		}
		a.Agent.HandOverTo(t, b.Agent)
		a.End()
		_ = udp.Remove(key, 0)
		nodetest.Pass(5 * time.Second)
		a.Connect(t, 2, 1)
		nodetest.Pass(nodetest.NATTimeout / 2)
		b.WantBothHalves(t, "after the late connection", 1)
	})
}

// TestHandoverKeepsUsedConnection checks that the new host keeps a connection that it uses. The old
// host considers the connection superseded before a scan has seen the packet on the new host.
func TestHandoverKeepsUsedConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := nodetest.NATPair(t, func(*node.Config) {})
		a.Packet(t, 1)
		a.Agent.HandOverTo(t, b.Agent)
		nodetest.Pass(2300 * time.Millisecond) // between two scans
		a.End()
		b.Packet(t, 1)
		a.Connect(t, 2, 1)
		nodetest.Pass(100 * time.Millisecond)
		if _, err := a.Scan(t.Context(), "flows"); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(nodetest.NATTimeout / 2)
		nodetest.WantHalves(t, "after the move", true, true, b.NAT)
	})
}

// TestUndoneHandoverKeepsPortForward checks that a port forward survives if the old host flushes it
// and takes over again at once. A port forward is a dependent that outlasts its connections.
func TestUndoneHandoverKeepsPortForward(t *testing.T) {
	need.Long(t)
	t.Parallel()
	nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
		a, b := nodetest.NATPair(t, mode)
		a.Packet(t, 1)
		nodetest.Pass(5 * time.Second)
		forward, _ := nodetest.NATKeys(1)
		_ = a.Map.Remove(forward, 0)
		nodetest.Pass(5 * time.Second)
		a.Agent.HandOverTo(t, b.Agent)
		a.End()
		a.BecomeActive(t)
		nodetest.Pass(3 * nodetest.NATTimeout)
		nodetest.WantHalves(t, "after the takeover", false, true, a.NAT)
	})
}

// TestTakeoverKeepsUsedConnection checks that the new host keeps a connection whose packet no scan
// has seen yet. The old host has missed the command standby, and its cleanup deletes that
// connection and an idle one.
func TestTakeoverKeepsUsedConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, _ := busyPair(t, func(c *node.Config) { c.ScanInterval, c.Maps[0].IdleTimeout = time.Minute, time.Hour })
		p.B.GiveRole(t, node.RoleActive)
		nodetest.Pass(someScans)
		pokeElement(t, p.B, 0, 100)
		endFlows(t, p.A, 0, 1)
		nodetest.Pass(someScans)
		p.B.WantContent(t, map[int]int{0: 100, 2: 2, 3: 3})
	})
}

// TestHandoverBackAfterFlush checks that no flow is lost if the first host has flushed its map, and
// gets the flows back while the traffic is still on the other host.
func TestHandoverBackAfterFlush(t *testing.T) {
	nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
		p, flows := busyPair(t, mode)
		p.A.HandOverTo(t, p.B)
		endFlows(t, p.A, 0, 1, 2, 3)
		nodetest.Pass(someScans)
		p.B.HandOverTo(t, p.A)
		endFlows(t, p.A, 0, 1)
		nodetest.Pass(someScans)
		p.B.WantContent(t, flows)
	})
}
