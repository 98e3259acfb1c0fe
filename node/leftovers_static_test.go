package node

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip/simnet"
)

// TestRestartedHostTakesPortForward: a busy host that began empty gets the port forward of a host that joins, also after a restart.
func TestRestartedHostTakesPortForward(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		a := r.addOwnedNAT(idleTimeout)
		carry := func() {
			for range 6 {
				pass(5 * time.Second)
				a.packet(t, 1)
			}
		}
		carry()
		a.restart()
		carry()
		forward, reverse := natKeys(9)
		r.addOwnedNAT(idleTimeout, func(_ *Config, h *natHost) {
			if err := h.reverse.Write(reverse, forward, 0); err != nil {
				t.Fatal(err)
			}
		})
		carry()
		if _, has := a.has(9); !has {
			t.Error("the busy host lacks the port forward")
		}
	})
}
