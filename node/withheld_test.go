package node

import (
	"bytes"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip/simnet"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/state/fakefs"
	"github.com/mapgossip/mapgossip/test/need"
)

// The agent withholds or ends elements that look like the remains of old connections. These tests have live ones that look the same.

// withConnection gives a NAT a connection before its agent starts.
func withConnection(t *testing.T, id uint32) func(*Config, *natHost) {
	return func(_ *Config, h *natHost) { h.packet(t, id) }
}

// TestPacketBeforeTakeover: the standby began with empty maps, and gets a packet just before the command. The takeover writes
// the connections that the dead host had before its agent ran.
func TestPacketBeforeTakeover(t *testing.T) {
	for _, how := range []string{"idle", "busy"} {
		t.Run(how, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, flows := newRig(t, 1, simnet.Link{Delay: time.Millisecond}), idleTimeout
				flows.Apply = ApplyTakeover
				a, b := r.addOwnedNAT(flows, withConnection(t, 1)), r.addOwnedNAT(flows)
				pass(time.Second)
				if a.becomeActive(t); how == "busy" {
					a.packet(t, 3)
				}
				pass(10*time.Second + 300*time.Millisecond)
				a.agent.down(true)
				b.packet(t, 2)
				pass(50 * time.Millisecond)
				b.becomeActive(t)
				wantHalves(t, "after the takeover", true, true, b.natHost)
			})
		})
	}
}

// TestHostThatBeganEmptyTakesAll: a host with a port forward and no traffic joins a busy one that began with empty maps.
func TestHostThatBeganEmptyTakesAll(t *testing.T) {
	need.Long(t)
	for name, apply := range map[string]MapOptions{"both active": {}, "pair": {Apply: ApplyTakeover}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, flows := newRig(t, 1, simnet.Link{Delay: time.Millisecond}), idleTimeout
				flows.Apply = apply.Apply
				b := r.addOwnedNAT(flows)
				if pass(5 * time.Second); name == "pair" {
					b.becomeActive(t)
				}
				b.packet(t, 2)
				a := r.addOwnedNAT(flows, withPortForward)
				pass(3 * natTimeout)
				if s, err := b.Status(t.Context()); err != nil || !s.InSync {
					t.Errorf("not in sync: %v", err)
				}
				wantHalves(t, "three timeouts later", false, true, a.natHost, b.natHost)
			})
		})
	}
}

// withPortForward gives a NAT the reverse element of connection 1 before its agent starts.
func withPortForward(_ *Config, h *natHost) {
	_, reverse := natKeys(1)
	_ = h.reverse.Write(reverse, []byte("host"), 0)
}

// TestPortForwardOfAStandbyStays: the active host withholds an element that no program has removed.
func TestPortForwardOfAStandbyStays(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, flows := newRig(t, 1, simnet.Link{Delay: time.Millisecond}), idleTimeout
		flows.Apply = ApplyTakeover
		b := r.addOwnedNAT(flows, withConnection(t, 2))
		pass(time.Second)
		b.becomeActive(t)
		b.packet(t, 3)
		a := r.addOwnedNAT(flows, withPortForward)
		pass(3 * natTimeout)
		wantHalves(t, "three timeouts later", false, true, a.natHost)
	})
}

// TestQuietHostTakesTimedConnections: packets change only timers, and the host without traffic has a static element.
func TestQuietHostTakesTimedConnections(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r, flows := newRig(t, 1, simnet.Link{Delay: time.Millisecond}), timersOnly
		flows.IdleTimeout = natTimeout
		a := r.addOwnedNAT(flows, func(_ *Config, h *natHost) { h.beginTimed(t) })
		b := r.addOwnedNAT(flows, withConnection(t, 9))
		forward, _ := natKeys(1)
		for range 40 {
			_ = a.m.StartTimer(forward, natTimeout, false)
			pass(5 * time.Second)
		}
		if s, err := b.Status(t.Context()); err != nil || !s.InSync {
			t.Errorf("not in sync: %v", err)
		}
		a.agent.down(true)
		pass(10 * time.Second)
		wantHalves(t, "after the failover", true, true, b.natHost)
	})
}

// TestRestartAfterTheTrafficHasMoved: the old host's program removes a connection that is idle on the host that has the traffic now.
func TestRestartAfterTheTrafficHasMoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := startNATs(t, false)
		a.agent.down(true)
		a.end()
		pass(2 * time.Second)
		a.agent.disk = fakefs.New()
		a.up()
		pass(natTimeout / 2)
		wantHalves(t, "after the restart", true, true, b.natHost)
	})
}

// TestUndoneHandoverRestoresPortForward: the outgoing host's program removes an element to which no connection refers.
func TestUndoneHandoverRestoresPortForward(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := startNATs(t, true)
		f, _ := natKeys(1)
		_ = a.m.Remove(f, 0)
		pass(time.Second)
		if _, err := a.Handover(t.Context(), b.agent.config.Node); err != nil {
			t.Fatal(err)
		}
		pass(time.Second)
		a.end()
		pass(3 * time.Second)
		a.becomeActive(t)
		pass(20 * time.Second)
		wantHalves(t, "after the takeover", false, true, b.natHost, a.natHost)
	})
}

// startNATs returns two hosts, of which a carries the connections 1 to 5.
func startNATs(t *testing.T, pair bool) (a, b lastingNAT) {
	r, flows := newRig(t, 1, simnet.Link{Delay: time.Millisecond}), idleTimeout
	if pair {
		flows.Apply = ApplyTakeover
	}
	b, a = r.addOwnedNAT(flows), r.addOwnedNAT(flows)
	if pass(5 * time.Second); pair {
		a.becomeActive(t)
	}
	for connection := uint32(1); connection <= 5; connection++ {
		a.packet(t, connection)
	}
	pass(time.Second)
	return a, b
}

// TestPacketsAfterAnUndoneCleanup: the values have no times. The packets come to a host whose agent has just restored the connection,
// and the dead owner's entry expires before the next scan.
func TestPacketsAfterAnUndoneCleanup(t *testing.T) {
	need.Long(t)
	for _, seconds := range []time.Duration{36, 37, 38} {
		synctest.Test(t, func(t *testing.T) {
			r, flows := newRig(t, 1, simnet.Link{Delay: time.Millisecond}), idleTimeout
			flows.Fields = "value[0:8]: local\nvalue[12:16]: local"
			b := r.addOwnedNAT(flows)
			pass(2 * time.Second)
			r.addOwnedNAT(flows)
			a := r.addOwnedNAT(flows)
			pass(5 * time.Second)
			a.packet(t, 1)
			pass(time.Second)
			a.agent.down(true)
			pass(seconds * time.Second)
			b.end()
			pass(300 * time.Millisecond)
			for range 60 {
				wantHalves(t, "while packets flow", true, true, b.natHost)
				b.packet(t, 1)
				pass(time.Second / 2)
			}
		})
	}
}

// drop removes both halves of some connections.
func (h *natHost) drop(connections ...uint32) {
	for _, connection := range connections {
		forward, reverse := natKeys(connection)
		_, _ = h.m.Remove(forward, 0), h.reverse.Remove(reverse, 0)
	}
}

func pairOfNATs() MapOptions {
	o := idleTimeout
	o.Apply = ApplyTakeover
	return o
}

// TestUndoAfterFlushBetweenScans: a flush and a late packet fall between two scans, so one element seems to have stayed.
func TestUndoAfterFlushBetweenScans(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		scan := func(c *Config, _ *natHost) { c.Capture = mapwatch.ModeScan }
		b, a := r.addOwnedNAT(pairOfNATs(), scan), r.addOwnedNAT(pairOfNATs(), scan)
		pass(5 * time.Second)
		a.becomeActive(t)
		for id := uint32(1); id <= 5; id++ {
			a.packet(t, id)
		}
		pass(12 * time.Second)
		a.agent.handOver(t, b.agent)
		pass(time.Second)
		a.drop(1, 2, 3, 4, 5)
		a.packet(t, 2)
		pass(12 * time.Second)
		a.becomeActive(t)
		pass(2 * time.Second)
		a.whole(t, "after the undo", 1, 3, 4, 5)
	})
}

// TestUndoAfterPartition: the incoming host has used a connection, and the outgoing host could not learn of that.
func TestUndoAfterPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		b, a := r.addOwnedNAT(pairOfNATs()), r.addOwnedNAT(pairOfNATs())
		pass(5 * time.Second)
		a.becomeActive(t)
		a.packet(t, 1)
		pass(30 * time.Second)
		a.packet(t, 2)
		pass(time.Second)
		a.agent.handOver(t, b.agent)
		pass(time.Second)
		a.packet(t, 2) // the address has not moved yet
		r.net.Partition([]string{a.addr}, []string{b.addr})
		for range 20 {
			b.packet(t, 1)
			pass(time.Second)
		}
		a.collect(t, false)
		pass(time.Second)
		b.agent.down(true)
		a.becomeActive(t)
		a.whole(t, "after the failback", 1, 2)
	})
}

// TestRestartRestoresNoHalves: all connections end while the agent is down, and only the reverse map still has an element.
func TestRestartRestoresNoHalves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := startNATs(t, false)
		_, pf := natKeys(99)
		_ = a.reverse.Write(pf, []byte("host"), 0)
		pass(time.Second)
		a.agent.down(true)
		a.drop(1, 2, 3, 4, 5)
		a.agent.disk = fakefs.New()
		a.up()
		for range 15 {
			pass(time.Second)
			a.packet(t, 6)
		}
		for _, h := range []lastingNAT{a, b} {
			if f, r := h.has(1); f != r {
				t.Errorf("%s has forward %t, reverse %t", h.name, f, r)
			}
		}
	})
}

// TestBusyRestartAfterTheTrafficHasMoved: the old host has removed an idle connection, and begins one of its own.
func TestBusyRestartAfterTheTrafficHasMoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := startNATs(t, false)
		a.agent.down(true)
		a.end()
		b.packet(t, 2)
		pass(2 * time.Second)
		a.agent.disk = fakefs.New()
		a.up()
		pass(time.Second)
		a.packet(t, 9)
		for range 10 {
			b.packet(t, 2)
			pass(time.Second)
		}
		b.whole(t, "after the restart", 1)
	})
}

// TestReloadAfterFailover: a host has inherited a found connection, and its loader replaces the maps.
func TestReloadAfterFailover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		b, a := r.addOwnedNAT(pairOfNATs()), r.addOwnedNAT(pairOfNATs(), withConnection(t, 1))
		pass(time.Second)
		a.becomeActive(t)
		pass(5 * time.Second)
		a.agent.down(true)
		b.becomeActive(t)
		for range 12 {
			b.packet(t, 6)
			pass(time.Second)
		}
		b.whole(t, "after the failover", 1)
		b.m, b.reverse = b.kernel.AddMap(b.m.Shape()), b.kernel.AddMap(b.reverse.Shape())
		pass(8 * time.Second)
		b.whole(t, "after the reload", 1)
	})
}

// TestTakeoverOfSharedBinding: both hosts have found one binding that connections share, and the standby has a connection of its own.
func TestTakeoverOfSharedBinding(t *testing.T) {
	need.Long(t)
	for _, how := range []string{"idle", "busy"} {
		for _, first := range []string{"a", "b"} {
			t.Run(how+" "+first+" first", func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
					add := func(id uint32) lastingNAT {
						defer pass(2 * time.Second)
						return r.addOwnedNAT(pairOfNATs(), func(c *Config, h *natHost) {
							const pin = "/sys/fs/bpf/clients"
							_ = h.kernel.AddMap(mapwatch.Shape{Target: pin, KeyBytes: 4, ValueBytes: 4}).Write([]byte("host"), []byte("host"), 0)
							c.Maps = append(c.Maps, MapConfig{Name: "clients", Target: pin, MapOptions: MapOptions{Apply: ApplyTakeover}})
							c.Maps[0].Keeps = "clients=0x686f7374"
							h.packet(t, id)
						})
					}
					var a, b lastingNAT
					if first == "a" {
						a = add(1)
						b = add(2)
					} else {
						b = add(2)
						a = add(1)
					}
					a.becomeActive(t)
					for range 15 {
						if pass(time.Second); how == "busy" {
							a.packet(t, 3)
						}
					}
					a.agent.down(true)
					b.becomeActive(t)
					wantHalves(t, "after the takeover", true, true, b.natHost)
				})
			})
		}
	}
}

// TestTimedFailoverInFirstTimeout: packets change only timers, and the owner dies before any host has shown traffic.
func TestTimedFailoverInFirstTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, flows := newRig(t, 1, simnet.Link{Delay: time.Millisecond}), timersOnly
		flows.IdleTimeout = natTimeout
		a := r.addOwnedNAT(flows, func(_ *Config, h *natHost) { h.beginTimed(t) })
		b := r.addOwnedNAT(flows, withConnection(t, 9))
		forward, _ := natKeys(1)
		for range 6 {
			_ = a.m.StartTimer(forward, natTimeout, false)
			pass(5 * time.Second)
		}
		a.agent.down(true)
		pass(natTimeout / 3) // to detect the death, and for the next scan
		b.whole(t, "after the failover", 1)
	})
}

// TestRuleIsNoTraffic: an operator has written a ban on a host that has never had a packet.
func TestRuleIsNoTraffic(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		var write func()
		bans := func(c *Config, h *natHost) {
			m := h.kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/bans", KeyBytes: 4, ValueBytes: 4})
			c.Maps = append(c.Maps, MapConfig{Name: "bans", Target: "/sys/fs/bpf/bans"})
			write = func() { _ = m.Write([]byte("evil"), []byte("evil"), 0) }
		}
		b := r.addOwnedNAT(idleTimeout, bans)
		pass(5 * time.Second)
		write()
		pass(time.Hour)
		a := r.addOwnedNAT(idleTimeout, bans, withConnection(t, 1))
		pass(15 * time.Second)
		a.agent.down(true)
		pass(2 * time.Second)
		b.whole(t, "after the failover", 1)
	})
}

// TestFailbackOfFoundConnection: a host has found a connection, and flushes it on standby. The active host is cut off at that moment.
func TestFailbackOfFoundConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.addOwnedNAT(pairOfNATs(), withConnection(t, 1)), r.addOwnedNAT(pairOfNATs())
		pass(time.Second)
		a.becomeActive(t)
		a.packet(t, 2)
		pass(6 * time.Second)
		if _, err := a.SetRole(t.Context(), RoleStandby); err != nil {
			t.Fatal(err)
		}
		b.becomeActive(t)
		pass(3 * time.Second)
		r.net.Partition([]string{a.addr}, []string{b.addr})
		a.drop(1, 2)
		pass(3 * time.Second)
		a.becomeActive(t)
		a.whole(t, "after the failback", 1, 2)
	})
}

// TestActiveHostWinsThePort: both hosts of a pair have found another client on one port, and neither has traffic.
func TestActiveHostWinsThePort(t *testing.T) {
	for active := range uint32(2) {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
			var hosts []lastingNAT
			for i := range uint32(2) {
				hosts = append(hosts, r.addOwnedNAT(pairOfNATs(), func(_ *Config, h *natHost) { h.connect(t, 1+(i^active), 1) }))
			}
			a, b := hosts[active], hosts[1-active]
			pass(time.Second)
			a.becomeActive(t)
			pass(12 * time.Second)
			a.agent.down(true)
			b.becomeActive(t)
			forward, reverse := natKeys(1)
			if got, _ := b.reverse.Get(reverse); !bytes.Equal(got, forward) {
				t.Errorf("after the failover, the port leads to %x, want %x", got, forward)
			}
		})
	}
}
