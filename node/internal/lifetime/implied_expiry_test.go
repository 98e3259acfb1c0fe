package lifetime_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/state/fakefs"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// TestStrandedElementEnds restarts an agent without state, which then restores the reverse element
// of a connection that ended during the downtime. That element must expire, unless a restored
// connection refers to it.
func TestStrandedElementEnds(t *testing.T) {
	need.Long(t)
	for _, referred := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
			b, a := r.AddOwnedNAT(nodetest.IdleTimeout), r.AddOwnedNAT(nodetest.IdleTimeout)
			nodetest.Pass(5 * time.Second)
			a.Packet(t, 1)
			nodetest.Pass(time.Second)
			forward, reverse := nodetest.NATKeys(1)
			if !referred {
				_ = a.Map.Remove(forward, 0)
				nodetest.Pass(time.Second)
			}
			a.Agent.Down(true)
			_, _ = a.Map.Remove(forward, 0), a.Reverse.Remove(reverse, 0)
			a.Packet(t, 2)
			a.Agent.Disk = fakefs.New()
			a.Up()
			nodetest.Pass(10 * time.Second)
			nodetest.WantHalves(t, "after the restart", referred, true, a.NAT, b.NAT)
			nodetest.Pass(2 * nodetest.NATTimeout)
			nodetest.WantHalves(t, "two timeouts later", referred, referred, a.NAT, b.NAT)
		})
	}
}

// TestWrongKeepsStrandsNothing checks that the restored reverse element of a connection in use does
// not expire, even if the option "keeps" links to the wrong key.
func TestWrongKeepsStrandsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		flows := nodetest.IdleTimeout
		flows.Keeps = "reverse=0x00000000+value[8:12]"
		_, a := r.AddOwnedNAT(flows), r.AddOwnedNAT(flows)
		nodetest.Pass(5 * time.Second)
		a.Packet(t, 1)
		nodetest.Pass(time.Second)
		a.Agent.Down(true)
		_, reverse := nodetest.NATKeys(1)
		_, a.Agent.Disk = a.Reverse.Remove(reverse, 0), fakefs.New()
		a.Up()
		nodetest.Pass(5 * time.Second)
		for range 15 {
			a.Packet(t, 1)
			nodetest.Pass(5 * time.Second)
			nodetest.WantHalves(t, "while packets flow", true, true, a.NAT)
		}
	})
}

// TestPortForwardReplacesStrandedElement lets an agent restore a reverse element, which another
// host then overwrites with a port forward. The port forward must stay, even after a connection has
// used it and ended.
func TestPortForwardReplacesStrandedElement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		b, a := r.AddOwnedNAT(nodetest.IdleTimeout), r.AddOwnedNAT(nodetest.IdleTimeout)
		nodetest.Pass(5 * time.Second)
		a.Packet(t, 1)
		forward, reverse := nodetest.NATKeys(1)
		connection, _ := a.Map.Get(forward)
		nodetest.Pass(time.Second)
		_ = a.Map.Remove(forward, 0)
		nodetest.Pass(time.Second)
		a.Agent.Down(true)
		_, a.Agent.Disk = a.Reverse.Remove(reverse, 0), fakefs.New()
		a.Packet(t, 2)
		a.Up()
		nodetest.Pass(10 * time.Second)
		_ = b.Reverse.Write(reverse, []byte("host"), 0)
		nodetest.Pass(2 * nodetest.NATTimeout)
		_ = a.Map.Write(forward, connection, 0)
		a.Packet(t, 1)
		nodetest.Pass(10 * time.Second)
		_ = a.Map.Remove(forward, 0)
		nodetest.Pass(2 * nodetest.NATTimeout)
		nodetest.WantHalves(t, "two timeouts after the connection", false, true, a.NAT, b.NAT)
	})
}

// TestBindingOutlivesMovedConnection checks that a binding (a dependent that a NAT's connections
// share) stays if the program deletes only the connection, after the connection has moved to that
// program's host.
func TestBindingOutlivesMovedConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		b, hasBinding, _ := addSharingNAT(r, nodetest.IdleTimeout)
		a, _, bind := addSharingNAT(r, nodetest.IdleTimeout)
		nodetest.Pass(5 * time.Second)
		bind()
		a.Packet(t, 1)
		nodetest.Pass(time.Second)
		b.Packet(t, 1)
		nodetest.Pass(10 * time.Second)
		b.End()
		if nodetest.Pass(2 * nodetest.NATTimeout); !hasBinding() {
			t.Error("the binding is deleted on its owner's host")
		}
	})
}

// TestRestoredPortForwardStays checks that an element that the agent restores into a new kernel map
// stays, although no connection refers to it.
func TestRestoredPortForwardStays(t *testing.T) {
	need.Long(t)
	for _, state := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
			b, a := r.AddOwnedNAT(nodetest.IdleTimeout), r.AddOwnedNAT(nodetest.IdleTimeout)
			nodetest.Pass(5 * time.Second)
			_, reverse := nodetest.NATKeys(1)
			_ = a.Reverse.Write(reverse, []byte("host"), 0)
			nodetest.Pass(time.Second)
			if a.Agent.Down(false); !state {
				a.Agent.Disk = fakefs.New()
			}
			a.Reverse = a.Kernel.AddMap(mapwatch.Shape{Target: nodetest.ReversePin, KeyBytes: 8, ValueBytes: 4})
			a.Up()
			nodetest.Pass(2 * nodetest.NATTimeout)
			nodetest.WantHalves(t, "two timeouts later", false, true, a.NAT, b.NAT)
		})
	}
}
