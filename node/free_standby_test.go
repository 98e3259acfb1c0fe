package node

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip/simnet"
	"github.com/mapgossip/mapgossip/node/state/fakefs"
)

// TestFreePortsAfterKillOnStandby: the ports of the active host's connections were out of the queue when the
// agent was killed. They come back when the connections end, also if the next agent learns of these late.
func TestFreePortsAfterKillOnStandby(t *testing.T) {
	for _, forgets := range []bool{false, true} {
		t.Run(fmt.Sprint(forgets), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
				set := func(c *Config) { c.Maps[0].Apply = ApplyTakeover }
				a, b := r.addRouter(1000, set), r.addRouter(1000, set)
				pass(5 * time.Second)
				a.give(t, RoleActive)
				var keys [][]byte
				for client := range uint32(3 * freeVain) {
					keys = append(keys, a.connect(t, client))
				}
				pass(3 * time.Second)
				free := b.ports.Free()
				b.down(true)
				for len(b.ports.Free()) > 0 { // the rig lets a killed agent stop in order
					if _, err := b.ports.Pop(); err != nil {
						t.Fatal(err)
					}
				}
				for _, port := range free {
					if err := b.ports.Push(port); err != nil {
						t.Fatal(err)
					}
				}
				if forgets {
					b.disk = fakefs.New()
				}
				r.net.Partition([]string{a.addr}, []string{b.addr})
				pass(10 * time.Second)
				b.up()
				pass(5 * time.Second)
				r.net.Heal()
				pass(time.Minute)
				if problem := b.state(t).Error; problem != "" {
					t.Errorf("after the kill, the status says %q", problem)
				}
				for _, key := range keys {
					a.end(t, key)
				}
				pass(10 * time.Second)
				b.check(t, "when all has ended")
			})
		})
	}
}

// TestFreeListRenewedOnStandby: while the program has no queue, one connection of the active host ends, and another one
// begins.
func TestFreeListRenewedOnStandby(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		set := func(c *Config) { c.Maps[0].Apply = ApplyTakeover }
		a, b := r.addRouter(10, set), r.addRouter(10, set)
		pass(5 * time.Second)
		a.give(t, RoleActive)
		first := a.connect(t, 1)
		a.connect(t, 2)
		pass(3 * time.Second)
		b.kernel.Unpin(portsPin)
		pass(3 * time.Second)
		a.end(t, first)
		a.connect(t, 3)
		pass(3 * time.Second)
		b.load()
		pass(10 * time.Second)
		inUse, free := a.m.Content(), b.ports.Free()
		for _, port := range free {
			if _, is := inUse[string(port[:2])]; is {
				t.Errorf("%s would give out port %x, which is in use", b.config.Node, port)
			}
		}
		if len(free) != 8 {
			t.Errorf("%d ports are free, want 8", len(free))
		}
	})
}
