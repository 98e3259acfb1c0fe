package gossip

import (
	"fmt"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/test/need"
)

// The packet rate of an idle member does not grow with the size of the cluster.
func TestIdleTrafficOfCrowd(t *testing.T) {
	need.Long(t)
	virtual(t, lan, func(t *testing.T, w *world) {
		packets := func(members int) float64 {
			for i := len(w.members); i < members; i++ {
				w.start(fmt.Sprintf("m%d", i), fmt.Sprintf("10.0.0.%d:7946", i+1), seeds(addrA))
			}
			within(t, time.Minute, "all members", w.sees(members))
			<-time.After(12 * time.Second) // The membership updates spread meanwhile.
			before := w.net.Packets()
			<-time.After(12 * time.Second)
			return float64(w.net.Packets()-before) / float64(members)
		}
		if some, many := packets(17), packets(33); many > 1.25*some {
			t.Errorf("a member sends %.0f packets among 17, and %.0f among 33", some, many)
		}
	})
}
