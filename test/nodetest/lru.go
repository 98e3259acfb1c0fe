package nodetest

import (
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
)

// LRUEntries is the max_entries of the map of AddLRU.
const LRUEntries = 100

// AddLRU starts one more member, with an LRU map.
func (r *Rig) AddLRU(evict node.Evict) *Member {
	c, kernel, m := r.Prepare(len(r.Members), mapwatch.Shape{Type: mapwatch.TypeLRUHash, MaxEntries: LRUEntries})
	c.Maps[0].Evict = evict
	c.TombstoneMinAge, c.ForgetAfter = 5*time.Second, time.Hour
	return r.Start(c, kernel, m)
}

// WaitUntilAgreed is Converge for LRU maps. It waits until all members have the same entries, and
// each kernel map has those that it has not evicted.
func (r *Rig) WaitUntilAgreed(t *testing.T, within time.Duration) {
	t.Helper()
	for begin := time.Now(); ; Pass(10 * time.Millisecond) {
		digest, wrong := r.Members[0].MapStatus(t).Digest, ""
		for _, n := range r.Members {
			s := n.MapStatus(t)
			if s.Digest != digest || s.Unsettled != 0 || s.PendingApply != 0 || s.Entries != n.Map.Len()+s.Evicted {
				wrong = n.Name
			}
		}
		if wrong == "" {
			return
		}
		if time.Since(begin) > within {
			for _, n := range r.Members {
				s := n.MapStatus(t)
				t.Errorf("%s: digest %s, %d entries, %d in the kernel, %d evicted, %d pending, %d unsettled %s",
					n.Name, s.Digest, s.Entries, n.Map.Len(), s.Evicted, s.PendingApply, s.Unsettled, s.Error)
			}
			t.FailNow()
		}
	}
}
