package node_test

import (
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

// TestLateEntryLosesToUnseenWrite cuts a host off while another one writes. The host reads its map,
// and its programs then write the same keys. The older entries arrive before the next scan, and
// must lose.
func TestLateEntryLosesToUnseenWrite(t *testing.T) {
	const updated, deletedThere, untouched, untouchedDeleted, deletedHere, inserted = 1, 2, 3, 4, 5, 6
	for _, mapType := range []string{mapwatch.TypeHash, mapwatch.TypeLRUHash} {
		t.Run(mapType, func(t *testing.T) {
			nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
				r := nodetest.New(t, 1, nodetest.LAN)
				start := func(i int) *nodetest.Member {
					c, kernel, m := r.Prepare(i, mapwatch.Shape{Type: mapType, MaxEntries: 1000, EvictsFrom: 900})
					mode(&c)
					c.ScanInterval = time.Hour
					return r.Start(c, kernel, m)
				}
				a, b := start(0), start(1)
				scan := func(n *nodetest.Member) {
					if _, err := n.Scan(t.Context(), "flows"); err != nil {
						t.Fatal(err)
					}
					nodetest.Pass(time.Second)
				}
				nodetest.Pass(5 * time.Second)
				for key := updated; key <= deletedHere; key++ {
					a.Write(t, key, 1)
				}
				scan(a)
				r.Converge(t, time.Minute)

				r.Net.Partition(r.Addrs(0), r.Addrs(1))
				for _, key := range []int{updated, untouched, deletedHere, inserted} {
					a.Write(t, key, 2)
				}
				a.RemoveKeys(t, deletedThere, deletedThere+1)
				a.RemoveKeys(t, untouchedDeleted, untouchedDeleted+1)
				scan(a)
				scan(b)
				for _, key := range []int{updated, deletedThere} {
					if err := b.Map.Poke(nodetest.Number(key), nodetest.Number(3)); err != nil {
						t.Fatal(err)
					}
				}
				b.Write(t, inserted, 3)
				want := map[int]int{updated: 3, deletedThere: 3, untouched: 2, untouchedDeleted: -1, deletedHere: 2, inserted: 3}
				if mapType == mapwatch.TypeHash { // In an LRU map, only a record could tell this delete from an eviction.
					b.RemoveKeys(t, deletedHere, deletedHere+1)
					want[deletedHere] = -1
				}
				r.Net.Heal()
				r.Converge(t, time.Minute)
				for key, value := range want {
					if a.At(key) != value || b.At(key) != value {
						t.Errorf("key %d has %d and %d, want %d", key, a.At(key), b.At(key), value)
					}
				}
			})
		})
	}
}
