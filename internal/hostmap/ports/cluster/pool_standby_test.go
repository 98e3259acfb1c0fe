package cluster

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/state/fakefs"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// TestFreePortsAfterKillOnStandby kills a standby's agent after it has taken the active host's
// ports out of the queue. The ports must return when the connections end, even if the next agent
// learns of these connections late.
func TestFreePortsAfterKillOnStandby(t *testing.T) {
	need.Long(t)
	for _, forgets := range []bool{false, true} {
		t.Run(fmt.Sprint(forgets), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
				set := func(c *node.Config) { c.Maps[0].Apply = node.ApplyTakeover }
				a, b := r.AddRouter(1000, set), r.AddRouter(1000, set)
				nodetest.Pass(5 * time.Second)
				a.GiveRole(t, node.RoleActive)
				var keys [][]byte
				for client := range uint32(3 * nodetest.UnlistedPortsToWarn) {
					keys = append(keys, a.Connect(t, client))
				}
				nodetest.Pass(3 * time.Second)
				killKeepingPorts(t, b)
				if forgets {
					b.Disk = fakefs.New()
				}
				r.Net.Partition([]string{a.Addr}, []string{b.Addr})
				nodetest.Pass(10 * time.Second)
				b.Up()
				nodetest.Pass(5 * time.Second)
				r.Net.Heal()
				nodetest.Pass(time.Minute)
				if problem := b.MapStatus(t).Error; problem != "" {
					t.Errorf("after the kill, the status says %q", problem)
				}
				for _, key := range keys {
					a.End(t, key)
				}
				nodetest.Pass(10 * time.Second)
				b.Check(t, "when all has ended")
			})
		})
	}
}

// killKeepingPorts kills an agent and leaves the queue as kill -9 does: the rig lets a killed agent
// stop in order.
func killKeepingPorts(t *testing.T, r *nodetest.Router) {
	free := r.Ports.Free()
	r.Down(true)
	for len(r.Ports.Free()) > 0 {
		if _, err := r.Ports.Pop(); err != nil {
			t.Fatal(err)
		}
	}
	for _, port := range free {
		if err := r.Ports.Push(port); err != nil {
			t.Fatal(err)
		}
	}
}

// TestFreePortsAfterKillOnStandbyAndQuickReturn checks that the next agent releases the ports that
// a killed agent took out, even if it syncs at once and takes over before polling its queue.
func TestFreePortsAfterKillOnStandbyAndQuickReturn(t *testing.T) {
	for _, role := range []node.Role{node.RoleStandby, node.RoleActive} {
		for _, forgets := range []bool{false, true} {
			t.Run(fmt.Sprint(role, ",forgets=", forgets), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
					set := func(c *node.Config) { c.Maps[0].Apply = node.ApplyTakeover }
					a, b := r.AddRouter(100, set), r.AddRouter(100, set)
					nodetest.Pass(5 * time.Second)
					a.GiveRole(t, node.RoleActive)
					var keys [][]byte
					for client := range uint32(3 * nodetest.UnlistedPortsToWarn) {
						keys = append(keys, a.Connect(t, client))
					}
					nodetest.Pass(3 * time.Second)
					killKeepingPorts(t, b)
					if forgets {
						b.Disk = fakefs.New()
					}
					b.Up()
					b.GiveRole(t, role)
					nodetest.Pass(10 * time.Second)
					if problem := b.MapStatus(t).Error; problem != "" {
						t.Errorf("after the kill, the status says %q", problem)
					}
					for _, key := range keys {
						a.End(t, key)
					}
					nodetest.Pass(10 * time.Second)
					b.Check(t, "when all has ended")
				})
			})
		}
	}
}

// TestFreeListRenewedOnStandby checks that a standby's new queue is right if, while the program had
// no queue, one connection of the active host ended and another began.
func TestFreeListRenewedOnStandby(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		set := func(c *node.Config) { c.Maps[0].Apply = node.ApplyTakeover }
		a, b := r.AddRouter(10, set), r.AddRouter(10, set)
		nodetest.Pass(5 * time.Second)
		a.GiveRole(t, node.RoleActive)
		first := a.Connect(t, 1)
		a.Connect(t, 2)
		nodetest.Pass(3 * time.Second)
		b.Kernel.Unpin(nodetest.PortsPin)
		nodetest.Pass(3 * time.Second)
		a.End(t, first)
		a.Connect(t, 3)
		nodetest.Pass(3 * time.Second)
		b.LoadPorts()
		nodetest.Pass(10 * time.Second)
		inUse, free := a.Map.Content(), b.Ports.Free()
		for _, port := range free {
			if _, is := inUse[string(port[:2])]; is {
				t.Errorf("%s would give out port %x, which is in use", b.Config.Node, port)
			}
		}
		if len(free) != 8 {
			t.Errorf("%d ports are free, want 8", len(free))
		}
	})
}

// TestTakeoverAwaitsLargeQueue checks that the takeover returns only when a port in use has left
// the far end of a queue.
func TestTakeoverAwaitsLargeQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 30000
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		set := func(c *node.Config) { c.Maps[0].Apply = node.ApplyTakeover }
		a, b := r.AddRouter(size, set), r.AddRouter(size, set)
		nodetest.Pass(5 * time.Second)
		a.GiveRole(t, node.RoleActive)
		for range size - 1 {
			if _, err := a.Ports.Pop(); err != nil {
				t.Fatal(err)
			}
		}
		a.Connect(t, 1)
		nodetest.Pass(50 * time.Millisecond)
		b.GiveRole(t, node.RoleActive)
		if free := len(b.Ports.Free()); free != size-1 {
			t.Errorf("%d ports are free, want %d", free, size-1)
		}
	})
}
