package node_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

// longAfter is enough to collect any tombstone that does not last, also with a member missing.
const longAfter = 15 * time.Minute

func TestNewestDeletesLast(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		mapType string
		options node.MapOptions
		want    int
	}{
		"hash":        {mapwatch.TypeHash, node.MapOptions{}, 20},
		"LRU":         {mapwatch.TypeLRUHash, node.MapOptions{}, 20},
		"expire":      {mapwatch.TypeHash, node.MapOptions{Expire: time.Hour}, 0},
		"connections": {mapwatch.TypeHash, node.MapOptions{Deletes: node.DeletesNewest}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 1, nodetest.LAN)
				var hosts []*nodetest.Host
				for i := range 2 {
					h := r.HostOf(r.Prepare(i, mapwatch.Shape{Type: c.mapType, MaxEntries: 20}))
					h.Config.Maps[0].MapOptions = c.options
					h.Up()
					hosts = append(hosts, h)
				}
				for key := range 50 {
					hosts[0].Write(t, key, 1)
					nodetest.Pass(100 * time.Millisecond)
					hosts[0].RemoveKeys(t, key, key+1)
				}
				nodetest.Pass(5 * time.Minute)
				for _, h := range hosts {
					h.Down(true)
					h.Up()
					r.Converge(t, time.Minute)
					if got := tombstonesOf(t, h.Member); got != c.want {
						t.Fatalf("%s has %d tombstones, want %d", h.Name, got, c.want)
					}
					for key := 50 - c.want; key < 50; key++ {
						if !h.EntryAt(t, nodetest.Number(key)).Deleted {
							t.Errorf("%s has forgotten the delete of key %d", h.Name, key)
						}
					}
				}
			})
		})
	}
}

func TestLastingDeletesBlameNoMember(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		hosts := startConverting(t, 1, 2)
		hosts[0].setTenant(1, 7)
		hosts[1].Down(true)
		hosts[0].remove(1)
		nodetest.Pass(8 * time.Minute)
		if s := hosts[0].MapStatus(t); s.Tombstones != 1 || s.HeldBackBy != "" {
			t.Errorf("%d tombstones are held back by %q", s.Tombstones, s.HeldBackBy)
		}
	})
}

func TestOldImageRevivesNothing(t *testing.T) {
	t.Parallel()
	nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
		a := startConverting(t, 1, 1, mode)[0]
		a.setTenant(1, 7)
		nodetest.Pass(noticed)
		a.remove(1)
		nodetest.Pass(longAfter)
		b := prepareConverting(a.Rig, 1, oldStruct, mode)
		b.setTenant(1, 7)
		b.setTenant(2, 7)
		b.Up()
		awaitGreen(t, []*convertingHost{a, b})
		wantColumn(t, "tenant", map[int]uint64{2: 7}, a, b)
	})
}

func TestMissedResetLasts(t *testing.T) {
	t.Parallel()
	for name, agentSeesDelete := range map[string]bool{"seen": true, "unseen": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				hosts := startConverting(t, 1, 3, countsHits)
				a, absent := hosts[0], hosts[2]
				absent.setTenant(1, 7)
				absent.add(1, "hits", 100)
				nodetest.Pass(time.Minute)
				absent.Down(false)
				if agentSeesDelete {
					a.remove(1)
				} else {
					a.Down(false)
					nodetest.Pass(time.Minute)
					a.remove(1)
					a.Up()
				}
				nodetest.Pass(longAfter)
				a.setTenant(1, 7)
				a.add(1, "hits", 5)
				nodetest.Pass(time.Minute)
				absent.Up()
				nodetest.Pass(time.Minute)
				wantColumn(t, "hits", map[int]uint64{1: 5}, hosts...)
			})
		})
	}
}
