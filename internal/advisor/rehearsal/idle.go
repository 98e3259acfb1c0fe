package rehearsal

import (
	"fmt"
	"time"

	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/text/phrase"
	"github.com/mapgossip/mapgossip/node/status"
)

// cleanupDelay is the slack for a program's cleanup and its agent. An element may be idle for twice
// the timeout plus this delay before the timeout is questioned.
const cleanupDelay = 10 * time.Second

// idleness records the longest time for which a member has kept an idle connection in one map.
type idleness struct {
	longest   time.Duration
	deadlines bool // deadlines is true if some timestamp was in the future, which shows that the map stores deadlines.
}

// noteIdle records how long the connection that is being counted (r.path) has been idle. A
// dependent element may stay idle for as long as its parents are in use, so its own idle time says
// nothing. It is measured only if it links to further elements, as the two directions of a
// connection link to each other. The most recent use of any of them then counts.
func (r *run) noteIdle(t *tally) {
	m := r.path[0].in
	parts := r.path
	kept := r.order.IsKept(m.Name)
	endsByIdleTimeout := m.IdleTimeout != 0 && m.Expire <= 0 && !m.Shape.IsArray()
	isLoneDependent := kept && len(parts) == 1
	if !endsByIdleTimeout || m.Elements == nil || isLoneDependent {
		return
	}
	idle, known := m.Elements.Idle(parts[0].entry)
	if !known {
		return
	}
	ahead := idle+t.member.ClockOffset < -time.Second
	for i := 1; kept && i < len(parts); i++ {
		if other, known := parts[i].in.Elements.Idle(parts[i].entry); known {
			idle = min(idle, other)
		}
	}
	before := t.idle[m.Name]
	t.idle[m.Name] = idleness{max(before.longest, idle+t.member.ClockOffset), before.deadlines || ahead}
}

// askIdle adds a question if the member keeps idle connections much longer than the map's
// idle-timeout or timer. A failover would delete such connections.
func (t *tally) askIdle(m *Map) {
	idle := t.idle[m.Name]
	if idle.deadlines || t.State != gossip.StateAlive { // The entries of a dead member age, whatever its program would do.
		return
	}
	ask := func(name string, timeout time.Duration) {
		if timeout == 0 || (idle.longest-cleanupDelay)/2 <= timeout {
			return
		}
		line := name + ": " + phrase.Duration(sample.GuessTimeout(idle.longest))
		t.Questions = append(t.Questions, status.Question{Map: m.Name, Kind: status.QuestionIdle, Settings: []string{line},
			Text: fmt.Sprintf("map %s: %s keeps idle elements for more than twice the %s of %s, so a failover may lose idle connections: write '%s', or the longest timeout of your program",
				m.Name, t.Host, name, phrase.Duration(timeout), line)})
	}
	ask("idle-timeout", m.IdleTimeout)
	ask("timer", m.Timer)
}
