package node_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/status"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// TestIncomingAgentReturnsToTraffic checks that a connection continues on the new host if the
// virtual IP address moves while that host's agent is down, and the old host flushes its map.
func TestIncomingAgentReturnsToTraffic(t *testing.T) {
	need.Long(t)
	for _, test := range []struct {
		name, fields string
		packets      bool
	}{
		{"a time field", nodetest.NATFields, true},
		{"only a local counter shows packets", "value[0:8]: local\nvalue[12:16]: local", true},
		{"idle-timeout is shorter than the program's", nodetest.NATFields, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, options := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond}), nodetest.IdleTimeout
				options.Apply, options.Fields = node.ApplyTakeover, test.fields
				remember := func(c *node.Config, _ *nodetest.NAT) { c.ForgetAfter, c.TombstoneMinAge = 24*time.Hour, time.Hour }
				a, b := r.AddOwnedNAT(options, remember), r.AddOwnedNAT(options, remember)
				nodetest.Pass(5 * time.Second)
				a.BecomeActive(t)
				a.Packet(t, 1)
				nodetest.Pass(5 * time.Second)
				a.Agent.HandOverTo(t, b.Agent)
				nodetest.Pass(5 * time.Second)
				b.Agent.Down(true)
				a.End() // the address leaves
				for range 6 {
					nodetest.Pass(20 * time.Second)
					if test.packets {
						b.Packet(t, 1)
					}
				}
				nodetest.WantHalves(t, "before the agent returns", true, true, b.NAT)
				b.Up()
				nodetest.Pass(20 * time.Second) // until the next packet
				nodetest.WantHalves(t, "after the agent has returned", true, true, b.NAT)
			})
		})
	}
}

// TestHandoverIsNoSplitBrain checks that no member reports a split brain during a handover,
// although both hosts are active for a moment.
func TestHandoverIsNoSplitBrain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, _ := busyPair(t, nil)
		third := p.PrepareHost(2)
		third.Config.Maps[0].Apply = node.ApplyTakeover
		third.Up()
		p.WaitInSync(t)
		done := make(chan error, 1)
		go func() {
			_, err := p.A.Handover(t.Context(), p.B.Config.Node)
			if err == nil {
				_, err = p.B.SetRole(t.Context(), node.RoleActive)
			}
			time.Sleep(100 * time.Millisecond)
			done <- err
		}()
		overlapped := false
		for ; len(done) == 0; time.Sleep(time.Millisecond) {
			for _, l := range []*nodetest.Host{p.A, p.B, third} {
				active := 0
				for _, m := range l.Members() {
					if m.Role == node.RoleActive {
						active++
					}
					if slices.Contains(m.Unbacked, status.Unbacked{Map: "flows", Why: "active"}) {
						t.Errorf("%s says that %s %q", l.Config.Node, m.Node, m.WhyNot)
					}
				}
				overlapped = overlapped || active > 1
			}
		}
		if err := <-done; err != nil || !overlapped {
			t.Errorf("two hosts were active: %t, %v", overlapped, err)
		}
	})
}
