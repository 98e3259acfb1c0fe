package gossip

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/test/need"
	testseed "github.com/mapgossip/mapgossip/test/seed"
)

// One of three racks loses power. Each survivor writes at once, long before failure detection
// notices the loss, and its rumor must still reach all survivors.
func TestRumorsSurviveRack(t *testing.T) {
	need.Long(t)
	const size = 39
	shuffled := rand.New(rand.NewPCG(testseed.Base(), 1)).Perm(size)
	for naming, inRack := range map[string]func(i int) bool{
		"by rack":   func(i int) bool { return i/(size/3) == 1 },
		"in turn":   func(i int) bool { return i%3 == 1 },
		"at random": func(i int) bool { return shuffled[i] < size/3 },
	} {
		t.Run(naming, func(t *testing.T) {
			virtual(t, lan, func(t *testing.T, w *world) {
				for i := range size {
					w.start(fmt.Sprintf("n%02d", i), numberedAddr(i), seeds(numberedAddr(0), numberedAddr(1)))
				}
				awaitSync(t, 3*time.Minute, w.members)
				time.Sleep(largeProofAge / 2) // Meanwhile, summaries report that all members have finished their initial sync.
				var survivors []*agent
				for i, m := range w.members {
					if inRack(i) {
						w.net.Stall(m.addr)
						defer w.net.Resume(m.addr)
					} else {
						survivors = append(survivors, m)
					}
				}
				for i, m := range survivors {
					m.put("flows", key(i), value(i))
				}
				time.Sleep(time.Second)
				for _, m := range survivors {
					if n := m.len("flows"); n != len(survivors) {
						t.Errorf("%s has %d of %d changes after a second", m.node, n, len(survivors))
					}
				}
			})
		})
	}
}
