package gossip

import (
	"fmt"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/test/need"
)

// TestIdleTrafficOfCrowd: an idle member sends no more packets in a larger cluster.
func TestIdleTrafficOfCrowd(t *testing.T) {
	need.Long(t)
	virtual(t, lan, func(t *testing.T, w *world) {
		packets := func(members int) float64 {
			for i := len(w.members); i < members; i++ {
				w.start(fmt.Sprintf("m%d", i), fmt.Sprintf("10.0.0.%d:7946", i+1), seeds(addrA))
			}
			within(t, time.Minute, "all members", w.sees(members))
			<-time.After(12 * time.Second) // news has passed
			before := w.net.Packets()
			<-time.After(12 * time.Second)
			return float64(w.net.Packets()-before) / float64(members)
		}
		if some, many := packets(17), packets(33); many > 1.25*some {
			t.Errorf("a member sends %.0f packets among 17, and %.0f among 33", some, many)
		}
	})
}

// TestDueWays: a round checks few ways, also if nearly all are in doubt, and each way has its turn.
func TestDueWays(t *testing.T) {
	const members, well = 60, 10
	s := pathChecker{ways: make(map[string]*way)}
	var awaited []*member
	for i := range members {
		r := &member{name: fmt.Sprint(i), state: StateAlive}
		s.wayOf(r.name).packets.note(i < well, lapse{since: time.Unix(1, 0)})
		awaited = append(awaited, r)
	}
	checked := make(map[*member]bool)
	for round := range members / checksPerRound {
		due := s.dueWays(awaited, "self")
		if len(due) != 2*checksPerRound {
			t.Fatalf("round %d checks %d ways", round, len(due))
		}
		for _, r := range due {
			s.wayOf(r.name).began, checked[r] = time.Unix(int64(round), 0), true
		}
	}
	if len(checked) != members {
		t.Errorf("%d of %d ways were checked", len(checked), members)
	}
}
