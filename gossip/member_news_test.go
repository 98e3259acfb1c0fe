package gossip

import (
	"fmt"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/test/need"
)

// When one member detects a failure, all members learn of it before the first round of random
// pings, which can miss a member.
func TestNewsTravelsAtOnce(t *testing.T) {
	need.Long(t)
	virtual(t, lan, func(t *testing.T, w *world) {
		const members, gone = 16, 6
		for i := range members {
			w.start(fmt.Sprint("n", i), fmt.Sprintf("10.0.2.%d:7946", i+1), seeds("10.0.2.1:7946"))
		}
		within(t, 10*time.Second, "all members", w.sees(members))
		<-time.After(time.Minute)
		var took time.Duration
		for range gone {
			last := w.members[len(w.members)-1]
			w.kill(last)
			known := func(want int) func() bool {
				return func() bool {
					missing := want
					for _, m := range w.members {
						if stateOf(m, last.cfg.Node) == StateDead {
							missing--
						}
					}
					return missing <= 0
				}
			}
			within(t, time.Minute, "one member knows", known(1))
			took += within(t, 10*time.Second, "all members know", known(len(w.members)))
		}
		took /= gone
		if took > newsPause {
			t.Errorf("on average, news took %v to reach all members", took)
		}
	})
}
