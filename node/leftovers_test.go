package node

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip/simnet"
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
