package lifetime_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// addBusyNAT starts an agent for a NAT that has a connection already.
func addBusyNAT(t *testing.T, r *nodetest.Rig, expire time.Duration) *nodetest.NAT {
	c, h := r.PrepareNAT(time.Hour)
	c.Maps[1].Expire = expire
	h.Packet(t, 1)
	h.Member = r.Start(c, h.Kernel, h.Map)
	return h
}

// TestEndOfFound checks that a pre-existing idle connection ends on all hosts when its program
// deletes it. No part comes back, and the cluster stays in sync.
func TestEndOfFound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a := addBusyNAT(t, r, time.Hour)
		c, b := r.PrepareNAT(time.Hour)
		c.Maps[1].Expire = time.Hour
		b.Member = r.Start(c, b.Kernel, b.Map)
		nodetest.Pass(nodetest.NATTimeout + time.Second)
		a.Collect(t, true)
		for second := range 30 {
			nodetest.Pass(time.Second)
			nodetest.WantHalves(t, fmt.Sprintf("%d s after its clean-up", second), false, false, a)
		}
		if s, err := a.Status(t.Context()); err != nil || !s.InSync {
			t.Errorf("not in sync: %+v, %v", s, err)
		}
		nodetest.WantHalves(t, "30 s after its clean-up", false, false, a, b)
	})
}

// TestEndOfFoundByAll starts agents without state on hosts that all have one idle connection. Any
// host may be the owner, so each keeps the connection whatever the other hosts' cleanups do. After
// its next packet, all hosts have it again.
func TestEndOfFoundByAll(t *testing.T) {
	need.Long(t)
	for owner := range 3 {
		synctest.Test(t, func(t *testing.T) {
			r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
			var hosts []*nodetest.NAT
			for range 3 {
				hosts = append(hosts, addBusyNAT(t, r, time.Hour))
				nodetest.Pass(2 * time.Second)
			}
			nodetest.Pass(nodetest.NATTimeout)
			for range 5 {
				for i, h := range hosts {
					if i != owner {
						h.Collect(t, true)
					}
				}
				nodetest.Pass(10 * time.Second)
				nodetest.WantHalves(t, "when the others have ended it", true, true, hosts[owner])
			}
			hosts[owner].Packet(t, 1)
			nodetest.Pass(30 * time.Second)
			nodetest.WantHalves(t, "after a packet", true, true, hosts...)
		})
	}
}
