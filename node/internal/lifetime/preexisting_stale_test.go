package lifetime_test

import (
	"bytes"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/state/fakefs"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// TestRestartedHostTakesPortForward checks that a busy host that began empty gets the port forward
// of a host that joins, also after a restart.
func TestRestartedHostTakesPortForward(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a := r.AddOwnedNAT(nodetest.IdleTimeout)
		carry := func() {
			for range 6 {
				nodetest.Pass(5 * time.Second)
				a.Packet(t, 1)
			}
		}
		carry()
		a.Restart()
		carry()
		forward, reverse := nodetest.NATKeys(9)
		r.AddOwnedNAT(nodetest.IdleTimeout, func(_ *node.Config, h *nodetest.NAT) {
			if err := h.Reverse.Write(reverse, forward, 0); err != nil {
				t.Fatal(err)
			}
		})
		carry()
		if _, has := a.Has(9); !has {
			t.Error("the busy host lacks the port forward")
		}
	})
}

// TestLeftovers starts agents on hosts that each have a pre-existing connection. A busy host must not
// take the connection of a host without traffic. In all other cases, both hosts get both connections.
func TestLeftovers(t *testing.T) {
	for name, c := range map[string]struct{ busyA, busyB, withheld bool }{
		"no traffic":      {},
		"traffic on a":    {busyA: true, withheld: true},
		"traffic on both": {busyA: true, busyB: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
				b := r.AddOwnedNAT(nodetest.IdleTimeout, func(_ *node.Config, h *nodetest.NAT) { h.Packet(t, 1) })
				a := r.AddOwnedNAT(nodetest.IdleTimeout, func(_ *node.Config, h *nodetest.NAT) { h.Packet(t, 2) })
				for range 15 {
					if nodetest.Pass(time.Second); c.busyA {
						a.Packet(t, 3)
					}
					if c.busyB {
						b.Packet(t, 4)
					}
				}
				nodetest.WantHalves(t, "after the start", !c.withheld, !c.withheld, a.NAT)
				nodetest.WantHalves(t, "after the start", true, true, b.NAT)
				if forward, reverse := b.Has(2); !forward || !reverse {
					t.Errorf("b has forward %t, reverse %t of a's idle connection", forward, reverse)
				}
				wantInSync := func(want bool) {
					t.Helper()
					for _, h := range []*node.Node{a.Node, b.Node} {
						if s, err := h.Status(t.Context()); err != nil || s.InSync != want || !s.Ready {
							t.Errorf("want ready, and in sync %t: %+v, %v", want, s, err)
						}
					}
				}
				wantInSync(!c.withheld) // While host a withholds the connection, a failover to that host would lose it.
				b.Packet(t, 1)
				nodetest.Pass(15 * time.Second)
				wantInSync(true)
				nodetest.WantHalves(t, "after a packet", true, true, a.NAT, b.NAT)
			})
		})
	}
}

// TestOnePortOnTwoQuietHosts starts agents on two idle hosts that have given one port to different
// clients. Each host must keep its own connection, until a packet decides.
func TestOnePortOnTwoQuietHosts(t *testing.T) {
	need.Long(t)
	for winner := range 2 {
		synctest.Test(t, func(t *testing.T) {
			r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
			_, port := nodetest.NATKeys(1)
			var hosts []nodetest.RestartableNAT
			for client := range uint32(2) {
				hosts = append(hosts, r.AddOwnedNAT(nodetest.IdleTimeout, func(_ *node.Config, h *nodetest.NAT) {
					forward, _ := nodetest.NATKeys(1 + client)
					_ = h.Map.Write(forward, slices.Concat(make([]byte, 8), port[4:], make([]byte, 4)), 0)
					_ = h.Reverse.Write(port, forward, 0)
				}))
				nodetest.Pass(2 * time.Second)
			}
			wantClient := func(h nodetest.RestartableNAT, client int) {
				t.Helper()
				forward, _ := nodetest.NATKeys(uint32(1 + client))
				if got, _ := h.Reverse.Get(port); !bytes.Equal(got, forward) {
					t.Fatalf("on %s, the port leads to %x, want %x", h.Name, got, forward)
				}
			}
			nodetest.Pass(nodetest.NATTimeout / 2)
			for i, h := range hosts {
				wantClient(h, i)
				if s, err := h.Status(t.Context()); err != nil || s.InSync || !s.Ready || h.Map.Len() != 1 {
					t.Errorf("%s has %d connections; want 1, ready and not in sync: %+v, %v", h.Name, h.Map.Len(), s, err)
				}
			}
			hosts[winner].Packet(t, uint32(1+winner))
			nodetest.Pass(15 * time.Second)
			for _, h := range hosts {
				wantClient(h, winner)
			}
		})
	}
}

// TestRemovedWhileAgentHadNoState removes a connection while the agent is down, and restarts the
// agent without state. The missing connection counts as deleted only if the host has traffic, and
// the kernel map is the same as in the last run.
func TestRemovedWhileAgentHadNoState(t *testing.T) {
	need.Long(t)
	for name, c := range map[string]struct{ busy, reloaded, restored bool }{
		"busy":              {busy: true},
		"quiet":             {restored: true},
		"busy and reloaded": {busy: true, reloaded: true, restored: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a, b := startNATs(t, false)
				a.Agent.Down(true)
				if a.End(); c.reloaded {
					a.Map, a.Reverse = a.Kernel.AddMap(a.Map.Shape()), a.Kernel.AddMap(a.Reverse.Shape())
					a.Packet(t, 3) // The old maps had this connection, too, so only the pins' age shows that the maps are new.
				}
				a.Agent.Disk = fakefs.New()
				a.Agent.Up()
				for range 15 {
					if nodetest.Pass(time.Second); c.busy {
						a.Packet(t, 6)
					}
					if !c.restored {
						nodetest.WantHalves(t, "while the agent watches", false, false, a.NAT)
					}
				}
				nodetest.WantHalves(t, "after the restart", c.restored, c.restored, a.NAT, b.NAT)
				b.WantBothHalves(t, "after the restart", 2)
			})
		})
	}
}

// TestFlushAfterLongDowntime flushes a connection from the kernel map at the end of a long downtime
// of the agent. The restarted agent must restore the connection. With the option "expire", an entry
// may be old only because its agent was down.
func TestFlushAfterLongDowntime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := nodetest.IdleTimeout
		o.Expire = 10 * time.Minute
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		b, a := r.AddOwnedNAT(o, patient), r.AddOwnedNAT(o, patient)
		carry := func(id uint32, d time.Duration) {
			for range d / time.Second {
				a.Packet(t, id)
				nodetest.Pass(time.Second)
			}
		}
		a.Restart()
		nodetest.Pass(5 * time.Second)
		carry(1, 5*time.Second)
		a.Agent.Down(true)
		carry(1, nodetest.NATTimeout+2*time.Second)
		forward, _ := nodetest.NATKeys(1)
		if err := a.Map.Remove(forward, 0); err != nil {
			t.Fatal(err)
		}
		a.Packet(t, 2)
		a.Agent.Disk = fakefs.New()
		a.Agent.Up()
		carry(2, 12*time.Second)
		a.WantBothHalves(t, "after the restart", 1)
		b.WantBothHalves(t, "on the other host", 1)
	})
}

// TestRemovedDuringAnUndoneHandover lets a host hand over, remove a connection, and then become active
// again. Its agent must restore the connection, unless the traffic has evidently never left that host.
func TestRemovedDuringAnUndoneHandover(t *testing.T) {
	need.Long(t)
	for name, c := range map[string]struct {
		meanwhile func(t *testing.T, a, b nodetest.RestartableNAT)
		restored  bool
	}{
		"traffic stays":   {meanwhile: func(t *testing.T, a, _ nodetest.RestartableNAT) { a.Packet(t, 6) }},
		"no traffic":      {func(*testing.T, nodetest.RestartableNAT, nodetest.RestartableNAT) {}, true},
		"traffic on both": {func(t *testing.T, a, b nodetest.RestartableNAT) { a.Packet(t, 6); b.Packet(t, 2) }, true},
		"flush and late packet": {func(t *testing.T, a, _ nodetest.RestartableNAT) {
			dropConnection(a.NAT, 2, 3, 4, 5)
			nodetest.Pass(time.Second)
			a.Packet(t, 2)
		}, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a, b := startNATs(t, true)
				a.Agent.HandOverTo(t, b.Agent)
				nodetest.Pass(time.Second)
				a.End()
				c.meanwhile(t, a, b)
				nodetest.Pass(15 * time.Second)
				a.BecomeActive(t)
				nodetest.WantHalves(t, "after the takeover", c.restored, c.restored, a.NAT)
				nodetest.Pass(5 * time.Second)
				a.Agent.Down(true)
				b.BecomeActive(t)
				nodetest.WantHalves(t, "after a failover", c.restored, c.restored, b.NAT)
				b.WantBothHalves(t, "after a failover", 3)
			})
		})
	}
}

// TestUndoWithoutTheIncomingHost undoes a handover while the agent of the incoming host is down,
// and cannot report whether packets arrive there. Only uninterrupted traffic on the outgoing host
// then shows that the traffic never moved.
func TestUndoWithoutTheIncomingHost(t *testing.T) {
	for name, pauses := range map[string]bool{"steady traffic": false, "a pause": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a, b := startNATs(t, true)
				var traffic sync.WaitGroup
				traffic.Go(func() {
					for second := range 40 {
						if !pauses || second < 15 || second > 30 {
							a.Packet(t, 2)
						}
						time.Sleep(time.Second)
					}
				})
				a.Agent.HandOverTo(t, b.Agent)
				b.Agent.Down(true)
				a.End()
				traffic.Wait()
				a.BecomeActive(t)
				nodetest.WantHalves(t, "after the takeover", pauses, pauses, a.NAT)
			})
		})
	}
}

// TestUndoBesideATimerMap checks that undoing a handover restores a NAT's removed connection, even
// if the hosts also have an empty map with the option "timer". The empty map is no evidence of
// where the NAT's traffic is.
func TestUndoBesideATimerMap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		pinholes := func(c *node.Config, h *nodetest.NAT) {
			shape := h.Map.Shape()
			shape.Target = "/sys/fs/bpf/pinholes"
			h.Kernel.AddMap(shape)
			options := node.MapOptions{Apply: node.ApplyTakeover, Timer: nodetest.NATTimeout, IdleTimeout: nodetest.NATTimeout}
			c.Maps = append(c.Maps, node.MapConfig{Name: "pinholes", Target: shape.Target, MapOptions: options})
		}
		b, a := r.AddOwnedNAT(pairOfNATs(), pinholes), r.AddOwnedNAT(pairOfNATs(), pinholes)
		nodetest.Pass(5 * time.Second)
		a.BecomeActive(t)
		for connection := uint32(1); connection <= 5; connection++ {
			a.Packet(t, connection)
		}
		nodetest.Pass(15 * time.Second)
		a.Agent.HandOverTo(t, b.Agent)
		dropConnection(a.NAT, 1)
		nodetest.Pass(15 * time.Second)
		a.BecomeActive(t)
		a.WantBothHalves(t, "after the undo", 1)
	})
}

// TestUndoAfterDraining checks that connections that end one by one while packets flow do not count
// as a flush, although no packet changes the reverse map.
func TestUndoAfterDraining(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := startNATs(t, true)
		a.Agent.HandOverTo(t, b.Agent)
		for ended := uint32(1); ended <= 3; ended++ {
			dropConnection(a.NAT, ended)
			for range 15 {
				a.Packet(t, 4)
				a.Packet(t, 5)
				nodetest.Pass(time.Second)
			}
		}
		a.BecomeActive(t)
		if a.Map.Len() != 2 || a.Reverse.Len() != 2 {
			t.Errorf("%d forward and %d reverse elements, want the 2 live connections", a.Map.Len(), a.Reverse.Len())
		}
	})
}
