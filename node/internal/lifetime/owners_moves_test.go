package lifetime_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

// TestUsedJustBeforeTheDelete checks that a connection survives if its owner deletes it before a
// scan on the other host has seen a packet there.
func TestUsedJustBeforeTheDelete(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := nodetest.IdleConnection(t)
		b.Packet(t, 1)
		a.End()
		for wait := time.Millisecond; wait < 10*time.Second; wait += wait / 4 {
			nodetest.Pass(wait)
			nodetest.WantHalves(t, "on the host with the packet", true, true, b.NAT)
		}
		nodetest.WantHalves(t, "on the old owner's host", true, true, a.NAT)
	})
}

// TestUnusedConnectionEnds checks that when the owner deletes a connection, the other host deletes
// the parent at once and delays only the dependent. An agent that stops meanwhile must not leave
// that dependent behind.
func TestUnusedConnectionEnds(t *testing.T) {
	for _, stops := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			a, b := nodetest.IdleConnection(t)
			a.End()
			nodetest.Pass(50 * time.Millisecond)
			nodetest.WantHalves(t, "at once", false, true, b.NAT)
			if stops {
				b.Agent.Down(false)
				defer b.Up()
			} else {
				nodetest.Pass(time.Second)
			}
			nodetest.WantHalves(t, fmt.Sprintf("at the end (the agent stops: %t)", stops), false, false, b.NAT)
		})
	}
}

// TestKeptElementEndsAlone deletes a dependent, but not its parent. The other host must delete its
// copy only after a scan. If that host goes on standby meanwhile, its status must not count the
// delete as pending or held.
func TestKeptElementEndsAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := nodetest.IdleConnection(t, func(c *node.Config, _ *nodetest.NAT) {
			c.Maps[0].Apply, c.Maps[1].Apply = node.ApplyTakeover, node.ApplyTakeover
		})
		a.BecomeActive(t)
		b.BecomeActive(t)
		nodetest.Pass(20 * time.Second)
		_, reverse := nodetest.NATKeys(1)
		_ = a.Reverse.Remove(reverse, 0)
		nodetest.Pass(50 * time.Millisecond)
		if _, err := b.SetRole(t.Context(), node.RoleStandby); err != nil {
			t.Fatal(err)
		}
		nodetest.WantHalves(t, "at once", true, true, b.NAT)
		if s := b.MapStatus(t); s.PendingApply != 0 || s.Held != 0 {
			t.Errorf("%d entries are pending and %d held, want none", s.PendingApply, s.Held)
		}
		nodetest.Pass(7 * time.Second)
		nodetest.WantHalves(t, "after a scan", true, false, b.NAT)
	})
}

// TestChurnInFullKeptMap checks that dependents whose delete is delayed do not keep new connections
// out of a full map, and that the status does not count them as pending writes.
func TestChurnInFullKeptMap(t *testing.T) {
	need.Long(t)
	const live = 50
	for _, capacity := range []int{live, live + 10, 100 * live} {
		synctest.Test(t, func(t *testing.T) {
			a, b := nodetest.IdleConnection(t, func(_ *node.Config, h *nodetest.NAT) {
				h.Reverse = h.Kernel.AddMap(mapwatch.Shape{Target: nodetest.ReversePin, KeyBytes: 8, ValueBytes: 4, MaxEntries: capacity})
			})
			for id := uint32(2); id < 8*live; id++ {
				if id > live {
					forward, reverse := nodetest.NATKeys(id - live)
					_, _ = a.Map.Remove(forward, 0), a.Reverse.Remove(reverse, 0)
					nodetest.Pass(10 * time.Millisecond) // Updates may arrive in any order, so let these arrive first.
				}
				a.Packet(t, id)
				nodetest.Pass(50 * time.Millisecond)
				if forward, reverse := b.Has(id); !forward || !reverse {
					t.Fatalf("capacity %d: the other host lacks a part of connection %d", capacity, id)
				}
				if s := b.MapStatus(t); s.Counters.ApplyErrors > 0 || s.PendingApply > 0 || s.Unsettled > 0 {
					t.Fatalf("capacity %d, connection %d: %+v", capacity, id, s)
				}
			}
		})
	}
}

// TestKeeperTravelsWithKept checks that a scan of only the parent's map leaves whole connections on
// the other host, both after an insert on the owner and after a cleanup on the other host.
func TestKeeperTravelsWithKept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := nodetest.IdleConnection(t, func(_ *node.Config, h *nodetest.NAT) { h.Kernel.LimitCapture(mapwatch.ModeScan, "test") })
		a.Packet(t, 2)
		b.End()
		for _, h := range []nodetest.RestartableNAT{a, b} {
			if _, err := h.Scan(t.Context(), "flows"); err != nil {
				t.Fatal(err)
			}
		}
		nodetest.Pass(50 * time.Millisecond)
		for id := range uint32(2) {
			if forward, reverse := b.Has(1 + id); !forward || !reverse {
				t.Errorf("connection %d: forward %t, reverse %t, want both", 1+id, forward, reverse)
			}
		}
	})
}

// TestOthersCountsReviveNothing ends a connection just after the other host's agent has added the
// owner's latest packet count to its copy. That change of the copy must not revive the connection.
func TestOthersCountsReviveNothing(t *testing.T) {
	need.Long(t)
	for delay := time.Duration(0); delay < 4*time.Second; delay += 500 * time.Millisecond {
		synctest.Test(t, func(t *testing.T) {
			a, b := nodetest.IdleConnection(t, func(c *node.Config, _ *nodetest.NAT) { c.Maps[1].Fields = "value[0:8]: local\nvalue[12:16]: count" })
			a.Packet(t, 1)
			nodetest.Pass(delay)
			a.End()
			nodetest.Pass(10 * time.Second)
			nodetest.WantHalves(t, fmt.Sprint("with a delete after ", delay), false, false, a.NAT, b.NAT)
		})
	}
}
