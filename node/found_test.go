package node

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip/simnet"
	"github.com/mapgossip/mapgossip/test/need"
)

// addBusyNAT starts an agent for a NAT that has a connection already.
func (r *rig) addBusyNAT(t *testing.T, expire time.Duration) *natHost {
	c, h := r.prepareNAT(time.Hour)
	c.Maps[1].Expire = expire
	h.packet(t, 1)
	h.rigNode = r.start(c, h.kernel, h.m)
	return h
}

// TestEndOfFound: a connection is older than the first agent, and has had no packet since. Where its program ends it, no part comes
// back, and the cluster stays in sync. It ends on the other hosts, too.
func TestEndOfFound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		a := r.addBusyNAT(t, time.Hour)
		c, b := r.prepareNAT(time.Hour)
		c.Maps[1].Expire = time.Hour
		b.rigNode = r.start(c, b.kernel, b.m)
		pass(natTimeout + time.Second)
		a.collect(t, true)
		for second := range 30 {
			pass(time.Second)
			wantHalves(t, fmt.Sprintf("%d s after its clean-up", second), false, false, a)
		}
		if s, err := a.Status(t.Context()); err != nil || !s.InSync {
			t.Errorf("not in sync: %+v, %v", s, err)
		}
		wantHalves(t, "30 s after its clean-up", false, false, a, b)
	})
}

// TestEndOfFoundByAll: agents start without state, and all hosts have an idle connection. Any may be its owner, so it stays there,
// whatever the clean-ups of the others do. With its next packet, all have it again.
func TestEndOfFoundByAll(t *testing.T) {
	need.Long(t)
	for owner := range 3 {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
			var hosts []*natHost
			for range 3 {
				hosts = append(hosts, r.addBusyNAT(t, time.Hour))
				pass(2 * time.Second)
			}
			pass(natTimeout)
			for range 5 {
				for i, h := range hosts {
					if i != owner {
						h.collect(t, true)
					}
				}
				pass(10 * time.Second)
				wantHalves(t, "when the others have ended it", true, true, hosts[owner])
			}
			hosts[owner].packet(t, 1)
			pass(30 * time.Second)
			wantHalves(t, "after a packet", true, true, hosts...)
		})
	}
}
