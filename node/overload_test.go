package node

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
)

// TestSlowHousekeeping: with many maps on a slow host, the work of each second takes more than a second. Members still
// exchange their entries, although an exchange needs several iterations of the event loop for each map.
func TestSlowHousekeeping(t *testing.T) {
	t.Parallel()
	const maps = 40
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, lan)
		for i := range 2 {
			c, kernel, first := r.prepare(i, mapwatch.Shape{})
			for j := range maps {
				name := fmt.Sprint("flows", j)
				m := kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/" + name})
				c.Maps = append(c.Maps, MapConfig{Name: name, Target: m.Shape().Target})
				if err := m.Write(number(i), number(1), 0); err != nil {
					t.Fatal(err)
				}
			}
			n := r.open(c)
			if i == 0 {
				n.replicator.on.tick.add(func(int64) { time.Sleep(tick + tick/5) }) // synctest's clock
			}
			r.run(n, c, kernel, first)
		}
		pass(time.Minute)
		for _, n := range r.nodes {
			if s, err := n.Status(t.Context()); err != nil || !s.Ready || !s.InSync || s.Maps[maps].Entries != 2 {
				t.Errorf("%s: error %v, in sync %t, not ready: %.200q", s.Node, err, s.InSync, fmt.Sprint(s.NotReady))
			}
		}
	})
}
