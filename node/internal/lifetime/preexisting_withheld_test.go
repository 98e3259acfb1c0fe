package lifetime_test

import (
	"bytes"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/state/fakefs"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// The agent deletes elements that look like stale connections, or withholds them: it keeps their
// entries out of the kernel map. These tests have live connections that look the same.

// withConnection gives a NAT a connection before its agent starts.
func withConnection(t *testing.T, id uint32) func(*node.Config, *nodetest.NAT) {
	return func(_ *node.Config, h *nodetest.NAT) { h.Packet(t, id) }
}

// TestPacketBeforeTakeover checks that a takeover writes the dead host's pre-existing connections,
// even if the standby began with empty maps and gets a packet just before it is made active.
func TestPacketBeforeTakeover(t *testing.T) {
	for _, how := range []string{"idle", "busy"} {
		t.Run(how, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, flows := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond}), nodetest.IdleTimeout
				flows.Apply = node.ApplyTakeover
				a, b := r.AddOwnedNAT(flows, withConnection(t, 1)), r.AddOwnedNAT(flows)
				nodetest.Pass(time.Second)
				if a.BecomeActive(t); how == "busy" {
					a.Packet(t, 3)
				}
				nodetest.Pass(10*time.Second + 300*time.Millisecond)
				a.Agent.Down(true)
				b.Packet(t, 2)
				nodetest.Pass(50 * time.Millisecond)
				b.BecomeActive(t)
				nodetest.WantHalves(t, "after the takeover", true, true, b.NAT)
			})
		})
	}
}

// TestHostThatBeganEmptyTakesAll checks that a busy host that began with empty maps takes the port
// forward of an idle host that joins.
func TestHostThatBeganEmptyTakesAll(t *testing.T) {
	need.Long(t)
	for name, apply := range map[string]node.MapOptions{"both active": {}, "pair": {Apply: node.ApplyTakeover}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, flows := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond}), nodetest.IdleTimeout
				flows.Apply = apply.Apply
				b := r.AddOwnedNAT(flows)
				if nodetest.Pass(5 * time.Second); name == "pair" {
					b.BecomeActive(t)
				}
				b.Packet(t, 2)
				a := r.AddOwnedNAT(flows, withPortForward)
				nodetest.Pass(3 * nodetest.NATTimeout)
				if s, err := b.Status(t.Context()); err != nil || !s.InSync {
					t.Errorf("not in sync: %v", err)
				}
				nodetest.WantHalves(t, "three timeouts later", false, true, a.NAT, b.NAT)
			})
		})
	}
}

// withPortForward gives a NAT the reverse element of connection 1 before its agent starts.
func withPortForward(_ *node.Config, h *nodetest.NAT) {
	_, reverse := nodetest.NATKeys(1)
	_ = h.Reverse.Write(reverse, []byte("host"), 0)
}

// TestPortForwardOfAStandbyStays checks that a standby keeps its port forward. The active host's
// agent keeps that element out of its own map as possibly stale, which must not count as a delete.
func TestPortForwardOfAStandbyStays(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, flows := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond}), nodetest.IdleTimeout
		flows.Apply = node.ApplyTakeover
		b := r.AddOwnedNAT(flows, withConnection(t, 2))
		nodetest.Pass(time.Second)
		b.BecomeActive(t)
		b.Packet(t, 3)
		a := r.AddOwnedNAT(flows, withPortForward)
		nodetest.Pass(3 * nodetest.NATTimeout)
		nodetest.WantHalves(t, "three timeouts later", false, true, a.NAT)
	})
}

// TestQuietHostTakesTimedConnections checks that a host with a static element and no traffic gets
// copies of another host's connections, even if their packets change only timers.
func TestQuietHostTakesTimedConnections(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r, flows := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond}), timersOnly
		flows.IdleTimeout = nodetest.NATTimeout
		a := r.AddOwnedNAT(flows, func(_ *node.Config, h *nodetest.NAT) { beginTimed(t, h) })
		b := r.AddOwnedNAT(flows, withConnection(t, 9))
		forward, _ := nodetest.NATKeys(1)
		for range 40 {
			_ = a.Map.StartTimer(forward, nodetest.NATTimeout, false)
			nodetest.Pass(5 * time.Second)
		}
		if s, err := b.Status(t.Context()); err != nil || !s.InSync {
			t.Errorf("not in sync: %v", err)
		}
		a.Agent.Down(true)
		nodetest.Pass(10 * time.Second)
		nodetest.WantHalves(t, "after the failover", true, true, b.NAT)
	})
}

// TestRestartAfterTheTrafficHasMoved checks that the new host keeps an idle connection that the old
// host's program removed before its agent restarted without state.
func TestRestartAfterTheTrafficHasMoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := startNATs(t, false)
		a.Agent.Down(true)
		a.End()
		nodetest.Pass(2 * time.Second)
		a.Agent.Disk = fakefs.New()
		a.Up()
		nodetest.Pass(nodetest.NATTimeout / 2)
		nodetest.WantHalves(t, "after the restart", true, true, b.NAT)
	})
}

// TestUndoneHandoverRestoresPortForward checks that undoing a handover restores an element that the
// outgoing host's program has removed, and to which no connection refers.
func TestUndoneHandoverRestoresPortForward(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := startNATs(t, true)
		f, _ := nodetest.NATKeys(1)
		_ = a.Map.Remove(f, 0)
		nodetest.Pass(time.Second)
		if _, err := a.Handover(t.Context(), b.Agent.Config.Node); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(time.Second)
		a.End()
		nodetest.Pass(3 * time.Second)
		a.BecomeActive(t)
		nodetest.Pass(20 * time.Second)
		nodetest.WantHalves(t, "after the takeover", false, true, b.NAT, a.NAT)
	})
}

// startNATs returns two hosts, of which a carries the connections 1 to 5.
func startNATs(t *testing.T, pair bool) (a, b nodetest.RestartableNAT) {
	r, flows := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond}), nodetest.IdleTimeout
	if pair {
		flows.Apply = node.ApplyTakeover
	}
	b, a = r.AddOwnedNAT(flows), r.AddOwnedNAT(flows)
	if nodetest.Pass(5 * time.Second); pair {
		a.BecomeActive(t)
	}
	for connection := uint32(1); connection <= 5; connection++ {
		a.Packet(t, connection)
	}
	nodetest.Pass(time.Second)
	return a, b
}

// TestPacketsAfterAnUndoneCleanup kills the owner of a connection that has no time fields. Another
// host's cleanup deletes its copy, the agent restores the copy, and packets then reach that host.
// The connection must survive, although the dead owner's entry expires before the next scan.
func TestPacketsAfterAnUndoneCleanup(t *testing.T) {
	need.Long(t)
	for _, seconds := range []time.Duration{36, 37, 38} {
		synctest.Test(t, func(t *testing.T) {
			r, flows := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond}), nodetest.IdleTimeout
			flows.Fields = "value[0:8]: local\nvalue[12:16]: local"
			b := r.AddOwnedNAT(flows)
			nodetest.Pass(2 * time.Second)
			r.AddOwnedNAT(flows)
			a := r.AddOwnedNAT(flows)
			nodetest.Pass(5 * time.Second)
			a.Packet(t, 1)
			nodetest.Pass(time.Second)
			a.Agent.Down(true)
			nodetest.Pass(seconds * time.Second)
			b.End()
			nodetest.Pass(300 * time.Millisecond)
			for range 60 {
				nodetest.WantHalves(t, "while packets flow", true, true, b.NAT)
				b.Packet(t, 1)
				nodetest.Pass(time.Second / 2)
			}
		})
	}
}

// dropConnection removes both halves of some connections.
func dropConnection(h *nodetest.NAT, connections ...uint32) {
	for _, connection := range connections {
		forward, reverse := nodetest.NATKeys(connection)
		_, _ = h.Map.Remove(forward, 0), h.Reverse.Remove(reverse, 0)
	}
}

func pairOfNATs() node.MapOptions {
	o := nodetest.IdleTimeout
	o.Apply = node.ApplyTakeover
	return o
}

// TestUndoAfterFlushBetweenScans checks that undoing a handover restores flushed connections, even
// if a late packet before the next scan makes one element seem to have stayed.
func TestUndoAfterFlushBetweenScans(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		scan := func(c *node.Config, _ *nodetest.NAT) { c.Capture = mapwatch.ModeScan }
		b, a := r.AddOwnedNAT(pairOfNATs(), scan), r.AddOwnedNAT(pairOfNATs(), scan)
		nodetest.Pass(5 * time.Second)
		a.BecomeActive(t)
		for id := uint32(1); id <= 5; id++ {
			a.Packet(t, id)
		}
		nodetest.Pass(12 * time.Second)
		a.Agent.HandOverTo(t, b.Agent)
		nodetest.Pass(time.Second)
		dropConnection(a.NAT, 1, 2, 3, 4, 5)
		a.Packet(t, 2)
		nodetest.Pass(12 * time.Second)
		a.BecomeActive(t)
		nodetest.Pass(2 * time.Second)
		a.WantBothHalves(t, "after the undo", 1, 3, 4, 5)
	})
}

// TestUndoAfterPartition checks that a failback restores a connection that the incoming host has
// used during a partition, unknown to the outgoing host.
func TestUndoAfterPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		b, a := r.AddOwnedNAT(pairOfNATs()), r.AddOwnedNAT(pairOfNATs())
		nodetest.Pass(5 * time.Second)
		a.BecomeActive(t)
		a.Packet(t, 1)
		nodetest.Pass(30 * time.Second)
		a.Packet(t, 2)
		nodetest.Pass(time.Second)
		a.Agent.HandOverTo(t, b.Agent)
		nodetest.Pass(time.Second)
		a.Packet(t, 2) // The traffic has not moved yet.
		r.Net.Partition([]string{a.Addr}, []string{b.Addr})
		for range 20 {
			b.Packet(t, 1)
			nodetest.Pass(time.Second)
		}
		a.Collect(t, false)
		nodetest.Pass(time.Second)
		b.Agent.Down(true)
		a.BecomeActive(t)
		a.WantBothHalves(t, "after the failback", 1, 2)
	})
}

// TestRestartRestoresNoHalves checks that no host is left with half a connection if all connections
// end while the agent is down, and only the reverse map still has an element.
func TestRestartRestoresNoHalves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := startNATs(t, false)
		_, pf := nodetest.NATKeys(99)
		_ = a.Reverse.Write(pf, []byte("host"), 0)
		nodetest.Pass(time.Second)
		a.Agent.Down(true)
		dropConnection(a.NAT, 1, 2, 3, 4, 5)
		a.Agent.Disk = fakefs.New()
		a.Up()
		for range 15 {
			nodetest.Pass(time.Second)
			a.Packet(t, 6)
		}
		for _, h := range []nodetest.RestartableNAT{a, b} {
			if f, r := h.Has(1); f != r {
				t.Errorf("%s has forward %t, reverse %t", h.Name, f, r)
			}
		}
	})
}

// TestBusyRestartAfterTheTrafficHasMoved checks that the new host keeps an idle connection that the
// old host has removed, even if the old host begins a connection after its restart.
func TestBusyRestartAfterTheTrafficHasMoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := startNATs(t, false)
		a.Agent.Down(true)
		a.End()
		b.Packet(t, 2)
		nodetest.Pass(2 * time.Second)
		a.Agent.Disk = fakefs.New()
		a.Up()
		nodetest.Pass(time.Second)
		a.Packet(t, 9)
		for range 10 {
			b.Packet(t, 2)
			nodetest.Pass(time.Second)
		}
		b.WantBothHalves(t, "after the restart", 1)
	})
}

// TestReloadAfterFailover moves a pre-existing connection to the standby by a failover. When that
// host's loader then replaces the kernel maps, the agent must restore the connection.
func TestReloadAfterFailover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		b, a := r.AddOwnedNAT(pairOfNATs()), r.AddOwnedNAT(pairOfNATs(), withConnection(t, 1))
		nodetest.Pass(time.Second)
		a.BecomeActive(t)
		nodetest.Pass(5 * time.Second)
		a.Agent.Down(true)
		b.BecomeActive(t)
		for range 12 {
			b.Packet(t, 6)
			nodetest.Pass(time.Second)
		}
		b.WantBothHalves(t, "after the failover", 1)
		b.Map, b.Reverse = b.Kernel.AddMap(b.Map.Shape()), b.Kernel.AddMap(b.Reverse.Shape())
		nodetest.Pass(8 * time.Second)
		b.WantBothHalves(t, "after the reload", 1)
	})
}

// TestTakeoverOfSharedBinding checks that a takeover writes the active host's connection if both
// hosts have the same pre-existing dependent, and the standby has a connection of its own.
func TestTakeoverOfSharedBinding(t *testing.T) {
	need.Long(t)
	for _, how := range []string{"idle", "busy"} {
		for _, first := range []string{"a", "b"} {
			t.Run(how+" "+first+" first", func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
					add := func(id uint32) nodetest.RestartableNAT {
						defer nodetest.Pass(2 * time.Second)
						return r.AddOwnedNAT(pairOfNATs(), func(c *node.Config, h *nodetest.NAT) {
							const pin = "/sys/fs/bpf/clients"
							_ = h.Kernel.AddMap(mapwatch.Shape{Target: pin, KeyBytes: 4, ValueBytes: 4}).Write([]byte("host"), []byte("host"), 0)
							c.Maps = append(c.Maps, node.MapConfig{Name: "clients", Target: pin, MapOptions: node.MapOptions{Apply: node.ApplyTakeover}})
							c.Maps[0].Keeps = "clients=0x686f7374"
							h.Packet(t, id)
						})
					}
					var a, b nodetest.RestartableNAT
					if first == "a" {
						a = add(1)
						b = add(2)
					} else {
						b = add(2)
						a = add(1)
					}
					a.BecomeActive(t)
					for range 15 {
						if nodetest.Pass(time.Second); how == "busy" {
							a.Packet(t, 3)
						}
					}
					a.Agent.Down(true)
					b.BecomeActive(t)
					nodetest.WantHalves(t, "after the takeover", true, true, b.NAT)
				})
			})
		}
	}
}

// TestTimedFailoverInFirstTimeout checks that a connection whose packets change only timers
// survives if its owner dies before any host has shown traffic.
func TestTimedFailoverInFirstTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, flows := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond}), timersOnly
		flows.IdleTimeout = nodetest.NATTimeout
		a := r.AddOwnedNAT(flows, func(_ *node.Config, h *nodetest.NAT) { beginTimed(t, h) })
		b := r.AddOwnedNAT(flows, withConnection(t, 9))
		forward, _ := nodetest.NATKeys(1)
		for range 6 {
			_ = a.Map.StartTimer(forward, nodetest.NATTimeout, false)
			nodetest.Pass(5 * time.Second)
		}
		a.Agent.Down(true)
		nodetest.Pass(nodetest.NATTimeout / 3) // to detect the death, and for the next scan
		b.WantBothHalves(t, "after the failover", 1)
	})
}

// TestRuleIsNoTraffic checks that an operator's ban does not count as traffic: a host that has
// never had a packet still takes another host's pre-existing connection.
func TestRuleIsNoTraffic(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		var write func()
		bans := func(c *node.Config, h *nodetest.NAT) {
			m := h.Kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/bans", KeyBytes: 4, ValueBytes: 4})
			c.Maps = append(c.Maps, node.MapConfig{Name: "bans", Target: "/sys/fs/bpf/bans"})
			write = func() { _ = m.Write([]byte("evil"), []byte("evil"), 0) }
		}
		b := r.AddOwnedNAT(nodetest.IdleTimeout, bans)
		nodetest.Pass(5 * time.Second)
		write()
		nodetest.Pass(time.Hour)
		a := r.AddOwnedNAT(nodetest.IdleTimeout, bans, withConnection(t, 1))
		nodetest.Pass(15 * time.Second)
		a.Agent.Down(true)
		nodetest.Pass(2 * time.Second)
		b.WantBothHalves(t, "after the failover", 1)
	})
}

// TestFailbackOfFoundConnection checks that a failback restores a pre-existing connection that the
// host flushed on standby, while the active host was cut off.
func TestFailbackOfFoundConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.AddOwnedNAT(pairOfNATs(), withConnection(t, 1)), r.AddOwnedNAT(pairOfNATs())
		nodetest.Pass(time.Second)
		a.BecomeActive(t)
		a.Packet(t, 2)
		nodetest.Pass(6 * time.Second)
		if _, err := a.SetRole(t.Context(), node.RoleStandby); err != nil {
			t.Fatal(err)
		}
		b.BecomeActive(t)
		nodetest.Pass(3 * time.Second)
		r.Net.Partition([]string{a.Addr}, []string{b.Addr})
		dropConnection(a.NAT, 1, 2)
		nodetest.Pass(3 * time.Second)
		a.BecomeActive(t)
		a.WantBothHalves(t, "after the failback", 1, 2)
	})
}

// TestActiveHostWinsThePort checks that the active host wins if both hosts of a pair have a
// different pre-existing client on one port, and neither has traffic.
func TestActiveHostWinsThePort(t *testing.T) {
	for active := range uint32(2) {
		synctest.Test(t, func(t *testing.T) {
			r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
			var hosts []nodetest.RestartableNAT
			for i := range uint32(2) {
				hosts = append(hosts, r.AddOwnedNAT(pairOfNATs(), func(_ *node.Config, h *nodetest.NAT) { h.Connect(t, 1+(i^active), 1) }))
			}
			a, b := hosts[active], hosts[1-active]
			nodetest.Pass(time.Second)
			a.BecomeActive(t)
			nodetest.Pass(12 * time.Second)
			a.Agent.Down(true)
			b.BecomeActive(t)
			forward, reverse := nodetest.NATKeys(1)
			if got, _ := b.Reverse.Get(reverse); !bytes.Equal(got, forward) {
				t.Errorf("after the failover, the port leads to %x, want %x", got, forward)
			}
		})
	}
}
