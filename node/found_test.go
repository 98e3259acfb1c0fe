package node

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip/simnet"
)

// addBusyNAT starts an agent for a NAT that has a connection already.
func (r *rig) addBusyNAT(t *testing.T) *natHost {
	c, h := r.prepareNAT(time.Hour)
	c.Maps[1].Expire = time.Hour
	h.packet(t, 1)
	h.rigNode = r.start(c, h.kernel, h.m)
	return h
}

// TestEndOfFound: a connection is older than the first agent, and has had no packet since. Only one host had it, so that one ends it, and no
// other.
func TestEndOfFound(t *testing.T) {
	for _, cut := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
			a, b := r.addBusyNAT(t), r.addNAT(time.Hour)
			pass(10 * time.Second)
			b.collect(t, true)
			pass(time.Second)
			wantHalves(t, "after the clean-up of the other host", true, true, a, b)

			if pass(natTimeout - 10*time.Second); cut {
				r.net.Partition([]string{a.addr}, []string{b.addr})
			}
			a.collect(t, true)
			pass(time.Second)
			r.net.Heal()
			for i := range 50 {
				wantHalves(t, fmt.Sprintf("%d s after its own clean-up (cut: %t)", i, cut), false, false, a)
				pass(time.Second)
			}
			wantHalves(t, "later", false, false, b)
		})
	}
}

// TestEndOfFoundTwice: two agents start without state, and both hosts have an idle connection. Either may be its owner, so it ends when
// both have ended it.
func TestEndOfFoundTwice(t *testing.T) {
	for first := range 2 {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
			hosts := []*natHost{r.addBusyNAT(t)}
			pass(2 * time.Second)
			hosts = append(hosts, r.addBusyNAT(t))
			pass(natTimeout + time.Second)
			for range 10 {
				hosts[first].collect(t, true)
				pass(10 * time.Second)
				wantHalves(t, "when one host has ended it", true, true, hosts...)
			}
			for range 10 {
				hosts[0].collect(t, true)
				hosts[1].collect(t, true)
				pass(10 * time.Second)
			}
			wantHalves(t, "when both have", false, false, hosts...)
		})
	}
}
