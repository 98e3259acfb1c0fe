package node

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip/simnet"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// TestFirstTakeover: the agents start on standby, beside a NAT that already carries traffic. Its program removes a connection. The
// takeover restores that connection only if the removal may have followed a change of roles.
func TestFirstTakeover(t *testing.T) {
	for _, active := range []string{"no host", "this host", "the other host"} {
		for _, capture := range []mapwatch.Mode{mapwatch.ModeFexit, mapwatch.ModeScan} {
			for _, wait := range []time.Duration{0, 10 * time.Second} {
				t.Run(fmt.Sprintf("%s was active/%s/%s", active, capture, wait), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						r, flows := newRig(t, 1, simnet.Link{Delay: time.Millisecond}), idleTimeout
						flows.Apply = ApplyTakeover
						a := r.addOwnedNAT(flows, withConnection(t, 1), withConnection(t, 2), func(c *Config, _ *natHost) { c.Capture = capture })
						b := r.addOwnedNAT(flows)
						pass(5 * time.Second)
						h, moved := map[string]lastingNAT{"this host": a, "the other host": b}[active]
						if moved {
							h.becomeActive(t)
							pass(2 * time.Second)
							if _, err := h.SetRole(t.Context(), RoleStandby); err != nil {
								t.Fatal(err)
							}
						}
						pass(100 * time.Millisecond)
						a.end()
						pass(wait)
						a.becomeActive(t)
						pass(3 * time.Second)
						a.agent.down(true)
						b.becomeActive(t)
						wantHalves(t, "after the takeovers", moved, moved, a.natHost, b.natHost)
						b.whole(t, "after the takeovers", 2)
					})
				})
			}
		}
	}
}
