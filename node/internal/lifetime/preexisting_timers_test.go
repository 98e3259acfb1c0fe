package lifetime_test

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/state/fakefs"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// TestFailoverOfAConnectionThatBothFound checks that the old timer on the host without packets does
// not delete its copy of a connection that is pre-existing on both hosts.
func TestFailoverOfAConnectionThatBothFound(t *testing.T) {
	for name, o := range map[string]node.MapOptions{"expire": {Expire: 2 * time.Minute}, "idle-timeout": {IdleTimeout: nodetest.NATTimeout}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, flows := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond}), timersOnly
				flows.Expire, flows.IdleTimeout = o.Expire, o.IdleTimeout
				begin := func(_ *node.Config, h *nodetest.NAT) { beginTimed(t, h) }
				b := r.AddOwnedNAT(flows, begin)
				nodetest.Pass(2 * time.Second)
				a := r.AddOwnedNAT(flows, begin)
				nodetest.Pass(10 * time.Second)
				forward, _ := nodetest.NATKeys(1)
				if err := a.Map.StartTimer(forward, nodetest.NATTimeout, false); err != nil {
					t.Fatal(err)
				}
				nodetest.Pass(4 * time.Second)
				a.Agent.Down(true)
				nodetest.Pass(36 * time.Second)
				nodetest.WantHalves(t, "40 s after the last packet", true, true, b.NAT)
			})
		})
	}
}

// TestFoundCopyWithAStoppedTimerEnds checks that a copy still ends if an earlier run stopped its
// timer, and both agents restart without state.
func TestFoundCopyWithAStoppedTimerEnds(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r, flows := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond}), timersOnly
		flows.IdleTimeout = nodetest.NATTimeout
		a, b := r.AddOwnedNAT(flows), r.AddOwnedNAT(flows)
		nodetest.Pass(2 * time.Second)
		beginTimed(t, a.NAT)
		nodetest.Pass(time.Second)
		a.Agent.Down(true)
		b.Agent.Down(true)
		a.Agent.Disk, b.Agent.Disk = fakefs.New(), fakefs.New()
		a.Up()
		nodetest.Pass(2 * time.Second)
		b.Up()
		nodetest.Pass(9 * nodetest.NATTimeout)
		nodetest.WantHalves(t, "nine timeouts later", false, false, a.NAT, b.NAT)
	})
}

// TestStoppedCopyLosesToARunningTimer checks that a host keeps its program's timer if both agents
// restart without state, and the host with the stopped copy starts first.
func TestStoppedCopyLosesToARunningTimer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, flows := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond}), timersOnly
		flows.IdleTimeout = nodetest.NATTimeout
		a, b := r.AddOwnedNAT(flows), r.AddOwnedNAT(flows)
		nodetest.Pass(2 * time.Second)
		beginTimed(t, a.NAT)
		var fired atomic.Bool
		a.Map.OnTimer(func(_, _ []byte) { fired.Store(true); a.End() })
		nodetest.Pass(time.Second)
		a.Agent.Down(true)
		b.Agent.Down(true)
		a.Agent.Disk, b.Agent.Disk = fakefs.New(), fakefs.New()
		b.Up()
		nodetest.Pass(2 * time.Second)
		a.Up()
		nodetest.Pass(nodetest.NATTimeout + nodetest.NATTimeout/2)
		if !fired.Load() {
			t.Error("the program's callback has not run")
		}
		nodetest.WantHalves(t, "after the timeout", false, false, a.NAT, b.NAT)
	})
}

// TestRewrittenCopyIsDefended checks that a host becomes the owner when its program rewrites a
// pre-existing copy with a stopped timer. That host keeps the connection and its timer, although
// the other host deletes it during a partition.
func TestRewrittenCopyIsDefended(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, flows := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond}), timersOnly
		flows.IdleTimeout = nodetest.NATTimeout
		a, b := r.AddOwnedNAT(flows), r.AddOwnedNAT(flows)
		nodetest.Pass(2 * time.Second)
		beginTimed(t, a.NAT)
		nodetest.Pass(time.Second)
		b.Agent.Down(true)
		b.Agent.Disk = fakefs.New()
		b.Up()
		nodetest.Pass(5 * time.Second)
		forward, _ := nodetest.NATKeys(1)
		value, _ := b.Map.Get(forward)
		value[12]++
		if err := errors.Join(b.Map.Write(forward, value, 0), b.Map.StartTimer(forward, nodetest.NATTimeout, true)); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(time.Second)
		r.Net.Partition([]string{a.Addr}, []string{b.Addr})
		for i := range 24 {
			if i == 7 { // a has ended the connection, and still has the tombstone
				r.Net.Heal()
			}
			nodetest.WantHalves(t, "while packets flow", true, true, b.NAT)
			_ = b.Map.StartTimer(forward, nodetest.NATTimeout, false)
			nodetest.Pass(nodetest.NATTimeout / 6)
		}
		var fired atomic.Bool
		b.Map.OnTimer(func(_, _ []byte) { fired.Store(true) })
		if nodetest.Pass(nodetest.NATTimeout); !fired.Load() {
			t.Error("the agent has replaced the program's timer")
		}
	})
}
