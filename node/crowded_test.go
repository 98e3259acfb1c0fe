package node

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip/simnet"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/internal/feature"
	"github.com/mapgossip/mapgossip/test/need"
)

// TestCrowdedTombstones: a crowded map forgets deletes soon if all members have them, and keeps them for an agent that restarts.
func TestCrowdedTombstones(t *testing.T) {
	need.Long(t)
	for _, restarts := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
			start := func(i int) *lasting {
				l := r.prepareLastingOf(r.prepare(i, mapwatch.Shape{MaxEntries: 1000}))
				l.up()
				return l
			}
			a, _, c := start(0), start(1), start(2)
			pass(15 * time.Second)
			if restarts {
				c.down(false)
				pass(time.Minute) // as for a reboot
			}
			deletes := feature.TombstoneLimit(a.m.Shape().MaxEntries) + 1
			for key := range deletes {
				a.write(t, key, 1)
				if a.remove(t, key, key+1); key%1000 == 0 {
					pass(5 * time.Millisecond)
				}
			}
			pass(time.Second)
			if made := a.state(t).Tombstones; made != deletes {
				t.Fatalf("%d deletes left %d tombstones", deletes, made)
			}
			pass(30 * time.Second)
			if left := a.state(t).Tombstones; (left == deletes) != restarts {
				t.Errorf("an agent restarts: %v; %d of %d tombstones are left", restarts, left, deletes)
			}
		})
	}
}
