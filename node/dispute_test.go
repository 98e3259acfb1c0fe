package node

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip/simnet"
)

// TestDisputeIsNotInSync: while one host watches its map to decide between two found values, the maps differ. Neither
// member says "in sync", although their exchanges are complete.
func TestDisputeIsNotInSync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		hosts := r.loadedHosts(2, userShape, MapOptions{})
		for i, h := range hosts {
			h.put(t, 1, user{id: 7, state: uint32(i + 1)})
			h.begin(r)
			pass(time.Second)
		}
		for range 100 {
			pass(100 * time.Millisecond)
			for _, h := range hosts {
				if s, err := h.Status(t.Context()); err != nil || s.InSync && hosts[0].stateOf(1) != hosts[1].stateOf(1) {
					t.Fatalf("%s says in sync while the maps differ (%v)", h.config.Node, err)
				}
			}
		}
		if s, err := hosts[0].Status(t.Context()); err != nil || !s.InSync {
			t.Errorf("not in sync after the dispute (%v)", err)
		}
	})
}
