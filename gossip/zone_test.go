package gossip

import (
	"fmt"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/test/need"
)

// startZones starts so many members in each zone. Their node IDs begin with its name.
func (w *world) startZones(sizes map[string]int) {
	w.t.Helper()
	total := 0
	for _, zone := range []string{"east", "north", "west"} {
		for i := range sizes[zone] {
			w.start(fmt.Sprint(zone, i), fmt.Sprintf("10.0.1.%d:7946", total+1), func(c *Config) {
				c.Zone, c.Seeds = zone, []string{"10.0.1.1:7946", "10.0.1.2:7946"}
			})
			total++
		}
	}
	within(w.t, time.Minute, "all members", w.sees(total))
	within(w.t, 30*time.Second, "ready", ready(w.members...))
	within(w.t, 30*time.Second, "filled", func() bool {
		for _, m := range w.members {
			if filled, _ := m.Filled("flows"); !filled {
				return false
			}
		}
		return true
	})
}

// crossed returns how many entries members got from other zones.
func (w *world) crossed() (n int) {
	zones := make(map[string]string)
	for _, m := range w.members {
		zones[m.net.me().Node] = m.net.me().Zone
	}
	for _, m := range w.members {
		m.replica.mu.Lock()
		for from, entries := range m.replica.got {
			if zones[from] != m.net.me().Zone {
				n += entries
			}
		}
		m.replica.mu.Unlock()
	}
	return n
}

// A change goes to each other zone about once, whether the members of a zone tell all others of
// it or form a ring.
func TestZones(t *testing.T) {
	need.Long(t)
	virtual(t, lan, func(t *testing.T, w *world) {
		w.startZones(map[string]int{"east": 5, "north": 40, "west": 6})
		before := w.crossed()
		const entries = 500
		for i := range entries {
			w.members[i%len(w.members)].put("flows", key(i), value(i))
			if i%10 == 0 {
				<-time.After(time.Millisecond)
			}
		}
		t.Log("equal in", within(t, 30*time.Second, "equal", same("flows", w.members...)))
		if copies := float64(w.crossed()-before) / entries / 2; copies < 1 || copies > 1.1 {
			t.Errorf("%.2f copies of an entry went to each other zone, want 1", copies)
		} else {
			t.Logf("%.2f copies of an entry went to each other zone", copies)
		}
	})
}

// A member that passes changes on to its zone ends, and so does a whole zone, while changes are on
// their way through them. The others end with equal entries.
func TestZonesLoseMembers(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		w.startZones(map[string]int{"east": 3, "north": 3, "west": 3})
		written := 0
		write := func(n int) {
			for range n {
				w.members[written%3].put("flows", key(written), value(written)) // in the east
				written++
				<-time.After(100 * time.Microsecond)
			}
		}
		write(500)
		w.net.Kill(w.members[6].addr) // the first of the west
		write(500)
		for _, m := range w.members[3:6] { // the north
			w.net.Kill(m.addr)
		}
		write(500)
		rest := append(w.members[:3:3], w.members[7:]...)
		t.Log("equal in", within(t, time.Minute, "equal", func() bool { return rest[4].len("flows") == written && same("flows", rest...)() }))
	})
}
