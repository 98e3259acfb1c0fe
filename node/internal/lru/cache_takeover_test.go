package lru_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

// TestTakeoverIntoSmallCache checks that a takeover reports the elements that the LRU map has kept.
// Evictions are an error only if the map is smaller than that of another member.
func TestTakeoverIntoSmallCache(t *testing.T) {
	for name, c := range map[string]struct {
		activeSize int
		fault      string
	}{"the same size": {nodetest.LRUEntries, ""}, "half the size": {2 * nodetest.LRUEntries, "make the map larger"}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newCaches(t)
				active, standby := r.join(c.activeSize), r.host(nodetest.LRUEntries)
				standby.Config.Maps[0].Apply = node.ApplyTakeover
				standby.Up()
				r.see(active, nodetest.LRUEntries*3/2)
				reports, err := standby.SetRole(t.Context(), node.RoleActive)
				if err != nil {
					t.Fatal(err)
				}
				got := reports[0]
				if got.Written != standby.Map.Len() || !strings.Contains(got.Error, c.fault) || (got.Error == "") != (c.fault == "") {
					t.Errorf("the map has %d elements: %+v", standby.Map.Len(), got)
				}
			})
		})
	}
}

// TestTakeoverKeepsLatest lets a takeover write more entries than the LRU map holds, so the kernel
// evicts the oldest. The agent must not conclude that a program deleted them while the host was on
// standby. It would then write them again, and so evict connections that the other host had.
func TestTakeoverKeepsLatest(t *testing.T) {
	for _, capture := range []mapwatch.Mode{mapwatch.ModeFexit, mapwatch.ModeFentry, mapwatch.ModeScan} {
		t.Run(string(capture), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newCaches(t)
				active, standby := r.join(nodetest.LRUEntries), r.host(nodetest.LRUEntries)
				standby.Config.Maps[0].Apply, standby.Config.Capture = node.ApplyTakeover, capture
				standby.Up()
				r.see(active, nodetest.LRUEntries*7/5)
				if _, err := standby.SetRole(t.Context(), node.RoleActive); err != nil {
					t.Fatal(err)
				}
				r.wantLatest(standby, nodetest.LRUEntries)
				nodetest.Pass(time.Minute)
				r.wantLatest(standby, nodetest.LRUEntries)

				// The elements of the first takeover keep their LRU position in a second takeover.
				// So the test expects only four fifths of the map to hold the latest flows.
				if _, err := standby.SetRole(t.Context(), node.RoleStandby); err != nil {
					t.Fatal(err)
				}
				r.see(active, nodetest.LRUEntries*2/5)
				if _, err := standby.SetRole(t.Context(), node.RoleActive); err != nil {
					t.Fatal(err)
				}
				r.wantLatest(standby, nodetest.LRUEntries*4/5)
			})
		})
	}
}

// TestTakeoverAfterCleanupOfFullCache empties the full LRU map of a standby, and lets that host
// take over before any scan has noticed. The takeover must restore even the oldest elements.
func TestTakeoverAfterCleanupOfFullCache(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newCaches(t)
		l := r.host(nodetest.LRUEntries)
		l.Config.Maps[0].Apply, l.Config.Capture = node.ApplyTakeover, mapwatch.ModeScan
		l.Up()
		become := func(role node.Role) {
			if _, err := l.SetRole(t.Context(), role); err != nil {
				t.Fatal(err)
			}
		}
		nodetest.Pass(3 * time.Second)
		become(node.RoleActive)
		r.see(l, nodetest.LRUEntries, func() { nodetest.Pass(time.Second) })
		become(node.RoleStandby)
		nodetest.Pass(time.Minute + 300*time.Millisecond)
		for key := range r.flows {
			if err := l.Map.Remove(nodetest.Number(key), 0); err != nil {
				t.Fatal(err)
			}
		}
		become(node.RoleActive)
		r.wantLatest(l, nodetest.LRUEntries)
	})
}

// TestHandoverOfLongLivedFlow hands over a flow that programs look up but never rewrite. The flow
// must stay in the new host's LRU map, although new flows fill that map several times before the
// traffic moves.
func TestHandoverOfLongLivedFlow(t *testing.T) {
	nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
		c := newCaches(t)
		a, b := c.host(nodetest.LRUEntries), c.host(nodetest.LRUEntries)
		for _, l := range []*nodetest.Host{a, b} {
			l.Config.Maps[0].Apply = node.ApplyTakeover
			if mode(&l.Config); l.Config.Capture == mapwatch.ModeScan {
				l.Config.ScanInterval = 200 * time.Millisecond
			}
			l.Up()
		}
		nodetest.Pass(3 * time.Second)
		a.GiveRole(t, node.RoleActive)
		c.see(a, 10)
		a.HandOverTo(t, b)
		c.see(a, 4*nodetest.LRUEntries, func() { a.Map.Use(nodetest.Number(0)) })
		b.GiveRole(t, node.RoleActive)
		if _, there := b.Map.Get(nodetest.Number(0)); !there {
			t.Fatal("the new host lacks the flow")
		}
	})
}
