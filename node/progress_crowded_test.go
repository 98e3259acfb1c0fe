package node_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/internal/feature"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// TestCrowdedTombstones checks that a map with too many tombstones collects them soon if all
// members have them, and keeps them for an agent that restarts.
func TestCrowdedTombstones(t *testing.T) {
	need.Long(t)
	for _, restarts := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
			start := func(i int) *nodetest.Host {
				l := r.HostOf(r.Prepare(i, mapwatch.Shape{MaxEntries: 1000}))
				l.Up()
				return l
			}
			a, _, c := start(0), start(1), start(2)
			nodetest.Pass(15 * time.Second)
			if restarts {
				c.Down(false)
				nodetest.Pass(time.Minute) // as for a reboot
			}
			deletes := feature.TombstoneLimit(a.Map.Shape().MaxEntries) + 1
			for key := range deletes {
				a.Write(t, key, 1)
				if a.RemoveKeys(t, key, key+1); key%1000 == 0 {
					nodetest.Pass(5 * time.Millisecond)
				}
			}
			nodetest.Pass(time.Second)
			if made := a.MapStatus(t).Tombstones; made != deletes {
				t.Fatalf("%d deletes left %d tombstones", deletes, made)
			}
			nodetest.Pass(30 * time.Second)
			if left := a.MapStatus(t).Tombstones; (left == deletes) != restarts {
				t.Errorf("an agent restarts: %v; %d of %d tombstones are left", restarts, left, deletes)
			}
		})
	}
}
