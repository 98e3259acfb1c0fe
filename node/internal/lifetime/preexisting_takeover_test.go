package lifetime_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// TestFirstTakeover starts two agents on standby. One host's program then removes a pre-existing
// connection. When that host takes over, its agent must restore the connection, unless the traffic
// has evidently never left that host.
func TestFirstTakeover(t *testing.T) {
	need.Long(t)
	t.Parallel()
	wasActive := func(t *testing.T, h nodetest.RestartableNAT) {
		h.BecomeActive(t)
		nodetest.Pass(2 * time.Second)
		if _, err := h.SetRole(t.Context(), node.RoleStandby); err != nil {
			t.Fatal(err)
		}
	}
	for _, test := range []struct {
		name     string
		before   func(t *testing.T, a, b nodetest.RestartableNAT)
		restores bool
	}{
		{"traffic here", func(t *testing.T, a, _ nodetest.RestartableNAT) { a.Packet(t, 3) }, false},
		{"no traffic", func(*testing.T, nodetest.RestartableNAT, nodetest.RestartableNAT) {}, true},
		{"traffic on both", func(t *testing.T, a, b nodetest.RestartableNAT) { a.Packet(t, 3); b.Packet(t, 4) }, true},
		{"this host was active", func(t *testing.T, a, _ nodetest.RestartableNAT) { a.Packet(t, 3); wasActive(t, a) }, true},
		{"the other host was active", func(t *testing.T, a, b nodetest.RestartableNAT) { a.Packet(t, 3); wasActive(t, b) }, true},
	} {
		for _, wait := range []time.Duration{0, 10 * time.Second} {
			t.Run(fmt.Sprintf("%s/%s", test.name, wait), func(t *testing.T) {
				nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
					r, flows := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond}), nodetest.IdleTimeout
					flows.Apply = node.ApplyTakeover
					a := r.AddOwnedNAT(flows, withConnection(t, 1), withConnection(t, 2), func(c *node.Config, _ *nodetest.NAT) { mode(c) })
					b := r.AddOwnedNAT(flows)
					nodetest.Pass(5 * time.Second)
					test.before(t, a, b)
					nodetest.Pass(5*time.Second + 100*time.Millisecond)
					a.End()
					nodetest.Pass(wait)
					a.BecomeActive(t)
					nodetest.Pass(3 * time.Second)
					a.Agent.Down(true)
					b.BecomeActive(t)
					nodetest.WantHalves(t, "after the takeovers", test.restores, test.restores, a.NAT, b.NAT)
					b.WantBothHalves(t, "after the takeovers", 2)
				})
			})
		}
	}
}
