package node

import (
	"bytes"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip/simnet"
	"github.com/mapgossip/mapgossip/node/state/fakefs"
	"github.com/mapgossip/mapgossip/test/need"
)

// TestLeftovers: before the agents start, host a has connection 2 and host b has connection 1. A busy host takes no connection of
// a host without traffic. In all other cases both hosts get both connections.
func TestLeftovers(t *testing.T) {
	for name, c := range map[string]struct{ busyA, busyB, withheld bool }{
		"no traffic":      {},
		"traffic on a":    {busyA: true, withheld: true},
		"traffic on both": {busyA: true, busyB: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
				b := r.addOwnedNAT(idleTimeout, func(_ *Config, h *natHost) { h.packet(t, 1) })
				a := r.addOwnedNAT(idleTimeout, func(_ *Config, h *natHost) { h.packet(t, 2) })
				for range 15 {
					if pass(time.Second); c.busyA {
						a.packet(t, 3)
					}
					if c.busyB {
						b.packet(t, 4)
					}
				}
				wantHalves(t, "after the start", !c.withheld, !c.withheld, a.natHost)
				wantHalves(t, "after the start", true, true, b.natHost)
				if forward, reverse := b.has(2); !forward || !reverse {
					t.Errorf("b has forward %t, reverse %t of a's idle connection", forward, reverse)
				}
				wantInSync := func(want bool) {
					t.Helper()
					for _, h := range []*Node{a.Node, b.Node} {
						if s, err := h.Status(t.Context()); err != nil || s.InSync != want || !s.Ready {
							t.Errorf("want ready, and in sync %t: %+v, %v", want, s, err)
						}
					}
				}
				wantInSync(!c.withheld) // a failover to a would lose the connection
				b.packet(t, 1)
				pass(15 * time.Second)
				wantInSync(true)
				wantHalves(t, "after a packet", true, true, a.natHost, b.natHost)
			})
		})
	}
}

// TestOnePortOnTwoQuietHosts: before the agents start, each host has given one port to another client. Neither loses its connection or
// takes the other one, and a packet decides.
func TestOnePortOnTwoQuietHosts(t *testing.T) {
	need.Long(t)
	for winner := range 2 {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
			_, port := natKeys(1)
			var hosts []lastingNAT
			for client := range uint32(2) {
				hosts = append(hosts, r.addOwnedNAT(idleTimeout, func(_ *Config, h *natHost) {
					forward, _ := natKeys(1 + client)
					_ = h.m.Write(forward, slices.Concat(make([]byte, 8), port[4:], make([]byte, 4)), 0)
					_ = h.reverse.Write(port, forward, 0)
				}))
				pass(2 * time.Second)
			}
			wantClient := func(h lastingNAT, client int) {
				t.Helper()
				forward, _ := natKeys(uint32(1 + client))
				if got, _ := h.reverse.Get(port); !bytes.Equal(got, forward) {
					t.Fatalf("on %s, the port leads to %x, want %x", h.name, got, forward)
				}
			}
			pass(natTimeout / 2)
			for i, h := range hosts {
				wantClient(h, i)
				if s, err := h.Status(t.Context()); err != nil || s.InSync || !s.Ready || h.m.Len() != 1 {
					t.Errorf("%s has %d connections; want 1, ready and not in sync: %+v, %v", h.name, h.m.Len(), s, err)
				}
			}
			hosts[winner].packet(t, uint32(1+winner))
			pass(15 * time.Second)
			for _, h := range hosts {
				wantClient(h, winner)
			}
		})
	}
}

// TestRemovedWhileAgentHadNoState: the kernel map lacks a connection that this member wrote in its last run. That is a delete
// only on a busy host, and only if the map is the one of that run.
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
				a.agent.down(true)
				if a.end(); c.reloaded {
					a.m, a.reverse = a.kernel.AddMap(a.m.Shape()), a.kernel.AddMap(a.reverse.Shape())
					a.packet(t, 3) // as before, so only the age of the pins shows the reload
				}
				a.agent.disk = fakefs.New()
				a.agent.up()
				for range 15 {
					if pass(time.Second); c.busy {
						a.packet(t, 6)
					}
					if !c.restored {
						wantHalves(t, "while the agent watches", false, false, a.natHost)
					}
				}
				wantHalves(t, "after the restart", c.restored, c.restored, a.natHost, b.natHost)
				b.whole(t, "after the restart", 2)
			})
		})
	}
}

// TestFlushAfterLongDowntime: with expire, the age of an entry may be the downtime of its agent, so a flush deletes no connection.
func TestFlushAfterLongDowntime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := idleTimeout
		o.Expire = 10 * time.Minute
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		b, a := r.addOwnedNAT(o, patient), r.addOwnedNAT(o, patient)
		carry := func(id uint32, d time.Duration) {
			for range d / time.Second {
				a.packet(t, id)
				pass(time.Second)
			}
		}
		a.restart()
		pass(5 * time.Second)
		carry(1, 5*time.Second)
		a.agent.down(true)
		carry(1, natTimeout+2*time.Second)
		forward, _ := natKeys(1)
		if err := a.m.Remove(forward, 0); err != nil {
			t.Fatal(err)
		}
		a.packet(t, 2)
		a.agent.disk = fakefs.New()
		a.agent.up()
		carry(2, 12*time.Second)
		a.whole(t, "after the restart", 1)
		b.whole(t, "on the other host", 1)
	})
}

// TestRemovedDuringAnUndoneHandover: the outgoing host removes connection 1. The takeover restores it unless the traffic has evidently stayed.
func TestRemovedDuringAnUndoneHandover(t *testing.T) {
	need.Long(t)
	for name, c := range map[string]struct {
		meanwhile func(t *testing.T, a, b lastingNAT)
		restored  bool
	}{
		"traffic stays":         {meanwhile: func(t *testing.T, a, _ lastingNAT) { a.packet(t, 6) }},
		"no traffic":            {func(*testing.T, lastingNAT, lastingNAT) {}, true},
		"traffic on both":       {func(t *testing.T, a, b lastingNAT) { a.packet(t, 6); b.packet(t, 2) }, true},
		"flush and late packet": {func(t *testing.T, a, _ lastingNAT) { a.drop(2, 3, 4, 5); pass(time.Second); a.packet(t, 2) }, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a, b := startNATs(t, true)
				a.agent.handOver(t, b.agent)
				pass(time.Second)
				a.end()
				c.meanwhile(t, a, b)
				pass(15 * time.Second)
				a.becomeActive(t)
				wantHalves(t, "after the takeover", c.restored, c.restored, a.natHost)
				pass(5 * time.Second)
				a.agent.down(true)
				b.becomeActive(t)
				wantHalves(t, "after a failover", c.restored, c.restored, b.natHost)
				b.whole(t, "after a failover", 3)
			})
		})
	}
}

// TestUndoWithoutTheIncomingHost: that host cannot say whether it had packets, so only traffic without a pause shows that the address has stayed.
func TestUndoWithoutTheIncomingHost(t *testing.T) {
	for name, pauses := range map[string]bool{"steady traffic": false, "a pause": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a, b := startNATs(t, true)
				var traffic sync.WaitGroup
				traffic.Go(func() {
					for second := range 40 {
						if !pauses || second < 15 || second > 30 {
							a.packet(t, 2)
						}
						time.Sleep(time.Second)
					}
				})
				a.agent.handOver(t, b.agent)
				b.agent.down(true)
				a.end()
				traffic.Wait()
				a.becomeActive(t)
				wantHalves(t, "after the takeover", pauses, pauses, a.natHost)
			})
		})
	}
}

// TestUndoBesideATimerMap: an empty map whose packets would change only timers says nothing about the traffic of the NAT.
func TestUndoBesideATimerMap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		pinholes := func(c *Config, h *natHost) {
			shape := h.m.Shape()
			shape.Target = "/sys/fs/bpf/pinholes"
			h.kernel.AddMap(shape)
			options := MapOptions{Apply: ApplyTakeover, Timer: natTimeout, IdleTimeout: natTimeout}
			c.Maps = append(c.Maps, MapConfig{Name: "pinholes", Target: shape.Target, MapOptions: options})
		}
		b, a := r.addOwnedNAT(pairOfNATs(), pinholes), r.addOwnedNAT(pairOfNATs(), pinholes)
		pass(5 * time.Second)
		a.becomeActive(t)
		for connection := uint32(1); connection <= 5; connection++ {
			a.packet(t, connection)
		}
		pass(15 * time.Second)
		a.agent.handOver(t, b.agent)
		a.drop(1)
		pass(15 * time.Second)
		a.becomeActive(t)
		a.whole(t, "after the undo", 1)
	})
}

// TestUndoAfterDraining: most connections end one by one while packets flow. That is no flush, although no packet changes the reverse map.
func TestUndoAfterDraining(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := startNATs(t, true)
		a.agent.handOver(t, b.agent)
		for ended := uint32(1); ended <= 3; ended++ {
			a.drop(ended)
			for range 15 {
				a.packet(t, 4)
				a.packet(t, 5)
				pass(time.Second)
			}
		}
		a.becomeActive(t)
		if a.m.Len() != 2 || a.reverse.Len() != 2 {
			t.Errorf("%d forward and %d reverse elements, want the 2 live connections", a.m.Len(), a.reverse.Len())
		}
	})
}
