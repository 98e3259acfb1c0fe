package node

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip/simnet"
	"github.com/mapgossip/mapgossip/node/state/fakefs"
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
