package lifetime_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// In a failover, a host that is cut off or whose agent is down cannot be put on standby. So both
// hosts of a pair are active when they meet again.

// timedPair is an active/standby pair of NATs whose packets change only timers. Host a is active,
// and has begun connection 1.
type timedPair struct {
	*nodetest.Rig
	a, b nodetest.RestartableNAT
}

// patient gives an agent the default retention times for absent members and tombstones.
func patient(c *node.Config, _ *nodetest.NAT) {
	c.ForgetAfter, c.TombstoneMinAge = node.DefaultForgetAfter, node.DefaultTombstoneMinAge
}

// eachTimedPair runs a test on a timedPair twice: with the option "expire", and with the option
// "idle-timeout".
func eachTimedPair(t *testing.T, test func(*testing.T, timedPair)) {
	for name, o := range map[string]node.MapOptions{"expire": {Expire: 4 * nodetest.NATTimeout}, "idle-timeout": {IdleTimeout: nodetest.NATTimeout}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, flows := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond}), timersOnly
				flows.Apply, flows.Expire, flows.IdleTimeout = node.ApplyTakeover, o.Expire, o.IdleTimeout
				p := timedPair{r, r.AddOwnedNAT(flows, patient), r.AddOwnedNAT(flows, patient)}
				nodetest.Pass(2 * time.Second)
				p.a.BecomeActive(t)
				beginTimed(t, p.a.NAT)
				nodetest.Pass(time.Second)
				test(t, p)
			})
		})
	}
}

func (p timedPair) cut() { p.Net.Partition([]string{p.a.Addr}, []string{p.b.Addr}) }

// carryTimed passes a packet of connection 1 each second.
func carryTimed(t *testing.T, h *nodetest.NAT, when string, d time.Duration) {
	t.Helper()
	forward, _ := nodetest.NATKeys(1)
	for range d / time.Second {
		h.WantBothHalves(t, when, 1)
		if err := h.Map.StartTimer(forward, nodetest.NATTimeout, false); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(time.Second)
	}
}

// TestFormerActiveHostReturns checks that a connection survives on the new host when the former
// active host returns, although that host's program has deleted the connection.
func TestFormerActiveHostReturns(t *testing.T) {
	need.Long(t)
	for _, how := range []string{"cut off", "killed", "stopped"} {
		for _, evidence := range []string{"a new connection", "a whole timeout"} {
			t.Run(how+"/"+evidence, func(t *testing.T) {
				eachTimedPair(t, func(t *testing.T, p timedPair) {
					if how == "cut off" {
						p.cut()
					} else {
						p.a.Agent.Down(how == "killed")
					}
					p.b.BecomeActive(t)
					away := nodetest.NATTimeout + 5*time.Second
					if evidence == "a new connection" {
						p.b.Packet(t, 2)
						p.a.End() // the program's timeout for this connection is shorter
						away = nodetest.NATTimeout / 3
					}
					carryTimed(t, p.b.NAT, "after the takeover", away)
					if p.Net.Heal(); how != "cut off" {
						p.a.Up()
					}
					carryTimed(t, p.b.NAT, "after the return", 3*nodetest.NATTimeout)
					nodetest.Pass(8 * nodetest.NATTimeout)
					nodetest.WantHalves(t, "after the last packet", false, false, p.a.NAT, p.b.NAT)
				})
			})
		}
	}
}

// TestIsolatedStandbyReturns checks that a standby that took over in isolation, and got no packet,
// neither deletes nor restores a connection of the other host when it returns.
func TestIsolatedStandbyReturns(t *testing.T) {
	need.Long(t)
	t.Run("live", func(t *testing.T) {
		eachTimedPair(t, func(t *testing.T, p timedPair) {
			p.cut()
			p.b.BecomeActive(t)
			carryTimed(t, p.a.NAT, "while cut off", nodetest.NATTimeout+5*time.Second)
			p.Net.Heal()
			carryTimed(t, p.a.NAT, "after the return", 3*nodetest.NATTimeout)
		})
	})
	t.Run("ended", func(t *testing.T) {
		eachTimedPair(t, func(t *testing.T, p timedPair) {
			p.cut()
			p.b.BecomeActive(t)
			p.a.End()
			nodetest.Pass(nodetest.NATTimeout / 3)
			p.Net.Heal()
			nodetest.Pass(nodetest.NATTimeout / 3)
			nodetest.WantHalves(t, "after the return", false, false, p.a.NAT, p.b.NAT)
		})
	})
}
