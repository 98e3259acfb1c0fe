package node

import (
	"bytes"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip/simnet"
	"github.com/mapgossip/mapgossip/node/state/fakefs"
)

// TestQuietHostKeepsItsConnections: while the agent is down, a connection gets another port. The next agent has no state and
// sees no packet, and the element still wins over the entry of the last run.
func TestQuietHostKeepsItsConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		b, a := r.addOwnedNAT(idleTimeout), r.addOwnedNAT(idleTimeout)
		pass(5 * time.Second)
		a.packet(t, 1)
		pass(time.Second)
		a.agent.down(true)
		forward, _ := natKeys(1)
		want, _ := a.m.Get(forward)
		want[8]++
		if err := a.m.Write(forward, want, 0); err != nil {
			t.Fatal(err)
		}
		a.agent.disk = fakefs.New()
		a.up()
		pass(20 * time.Second)
		for _, h := range []lastingNAT{a, b} {
			if got, has := h.m.Get(forward); !has || !bytes.Equal(got[8:12], want[8:12]) {
				t.Errorf("%s has %x, want the port of %x", h.name, got, want)
			}
		}
	})
}
