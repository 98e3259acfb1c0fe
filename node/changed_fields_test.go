package node

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip/simnet"
)

// TestChangedFields: the hosts get other fields, one after the other, and exchange nothing in between. The other host's old copies
// neither bring back a connection that has ended meanwhile, nor replace one that has changed.
func TestChangedFields(t *testing.T) {
	for _, how := range []string{"reload", "restart"} {
		for _, ownerFirst := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s/ownerFirst=%t", how, ownerFirst), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
					other, owner := r.addOwnedNAT(idleTimeout, patient), r.addOwnedNAT(idleTimeout, patient)
					pass(2 * time.Second)
					owner.packet(t, 1)
					owner.packet(t, 2)
					pass(2 * time.Second)
					change := func(h *lastingNAT) {
						maps := slices.Clone(h.agent.config.Maps)
						maps[1].Fields = "value[0:8]: time"
						if h.agent.config.Maps = maps; how == "restart" {
							h.restart()
						} else if err := h.Reload(t.Context(), h.agent.config); err != nil {
							t.Fatal(err)
						}
						pass(10 * time.Second)
					}
					order := []*lastingNAT{&other, &owner}
					if ownerFirst {
						slices.Reverse(order)
					}
					change(order[0])
					owner.end()
					key, _ := natKeys(2)
					want, _ := owner.m.Get(key)
					clear(want[8:]) // among found elements, this would count as a blank
					if err := owner.m.Write(key, want, 0); err != nil {
						t.Fatal(err)
					}
					pass(time.Second)
					change(order[1])
					wantHalves(t, "after the change", false, false, owner.natHost, other.natHost)
					for _, h := range order {
						if got, there := h.m.Get(key); !there || !slices.Equal(got[8:], want[8:]) {
							t.Errorf("%s has %x, want %x", h.config.Node, got, want)
						}
					}
				})
			})
		}
	}
}
