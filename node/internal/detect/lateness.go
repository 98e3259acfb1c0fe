package detect

import (
	"cmp"
	"context"
	"time"

	"github.com/mapgossip/mapgossip/internal/operator/finding"
	"github.com/mapgossip/mapgossip/node/internal/feature"
	"github.com/mapgossip/mapgossip/node/status"
)

const (
	// leastLateness is the smallest lateness that counts. Scans start at the beats of a timer, so
	// any scan can miss one beat.
	leastLateness = 1500 * time.Millisecond
	// lastingLateness is how long scans must be late for a finding. A bulk load, or one full scan
	// of a large map, takes less.
	lastingLateness = 30 * time.Second
)

// lateness is the present period in which a map's scans are late. It is zero while they are on time.
type lateness struct {
	since    int64
	reported time.Duration // The finding has this lateness.
}

// readsEvery returns the time that two scans of any kind should be apart at most.
func (m *Map) readsEvery() time.Duration {
	if m.hasCounters() {
		return min(m.ScansEvery(), CountInterval)
	}
	return m.ScansEvery()
}

// Lateness returns by how much the map's scans or its counts have lately come later
// than they should. It is 0 if they are on time, or if the map is not replicated now.
func (m *Map) Lateness(now int64) time.Duration {
	if m.Stage != feature.Live || m.Replaced {
		return 0
	}
	apart := m.delays.checks.Longest(0, now)
	if m.hasCounters() {
		apart = max(apart, m.turns.rounds.Longest(0, now))
	}
	late := apart - m.readsEvery()
	if late < leastLateness {
		return 0
	}
	return late.Round(time.Millisecond)
}

// reportLateness keeps the finding about a map whose scans are late.
func (sc *Scanner) reportLateness(_ context.Context, view *feature.Map, now int64) {
	m := sc.byView[view]
	late := m.Lateness(now)
	if late == 0 {
		if m.late.reported != 0 {
			sc.host.Board.Clear(status.CodeLateScans, m.Name)
		}
		m.late = lateness{}
		return
	}
	m.late.since = cmp.Or(m.late.since, now)
	lasts := time.Duration(now-m.late.since) >= lastingLateness
	// Each new text is a line in the log, so the text follows only large changes.
	changed := late > 2*m.late.reported || 4*late < m.late.reported
	if lasts && changed {
		m.late.reported = late
		sc.host.Board.Set(finding.LateScans(m.Name, late, m.hasCounters()))
	}
}
