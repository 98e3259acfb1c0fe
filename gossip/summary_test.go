package gossip

import (
	"testing"

	"github.com/mapgossip/mapgossip/gossip/internal/overlay"
	"github.com/mapgossip/mapgossip/internal/wire"
)

// A new member publishes each of its first three comparisons at once. An established member that
// loses or gains a neighbour publishes nothing.
func TestFirstComparisonsAreUrgent(t *testing.T) {
	su := summaries{env: &env{}}
	urgentPart := func(comparisons int) string {
		return su.urgentPart(wire.Summary{
			Roster: wire.Roster{Holdings: wire.Holdings{Maps: []wire.Holding{{Name: "flows"}}}},
			Links:  [][]wire.Link{make([]wire.Link, comparisons)},
		})
	}
	for n := 1; n <= 2*overlay.Rings; n++ {
		urgent := urgentPart(n) != urgentPart(n-1)
		if want := n <= 3; urgent != want {
			t.Errorf("comparison %d is urgent: %v, want %v", n, urgent, want)
		}
	}
}
