package rehearsal

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/node/status"
)

// TestObstaclesMustLast checks that an obstacle that clears within seconds does not fail a
// rehearsal, and that a recurring obstacle does.
func TestObstaclesMustLast(t *testing.T) {
	const slow = 6 * time.Second // A busy host may need this long.
	newEntry := map[string][]crdt.Entry{"flows": {entry("there", 10, 1)}}
	for name, test := range map[string]struct {
		want string
		at   func(v *fakeView, m *fakeMap, elapsed time.Duration)
	}{
		"an entry in flight": {"11 of 11 entries", func(v *fakeView, m *fakeMap, elapsed time.Duration) {
			if v.remote = newEntry; elapsed > slow {
				m.merge(t, newEntry["flows"][0])
			}
		}},
		"an entry that its member drops before it is sent": {"10 of 10 entries", func(v *fakeView, _ *fakeMap, elapsed time.Duration) {
			if v.remote = newEntry; elapsed > slow {
				v.remote = map[string][]crdt.Entry{"flows": {entry("there", 11, 1)}}
			}
		}},
		"an entry that waits for the kernel": {"10 of 10 entries", func(_ *fakeView, m *fakeMap, elapsed time.Duration) {
			m.pending = map[uint32]bool{1: elapsed < slow}
		}},
		"a copy that the agent restores": {"10 of 10 entries", func(_ *fakeView, m *fakeMap, elapsed time.Duration) {
			m.absent = map[uint32]bool{1: elapsed < slow}
		}},
		"a copy that its owner deletes, too": {"9 of 9 entries", func(_ *fakeView, m *fakeMap, elapsed time.Duration) {
			if m.absent = keys(1); elapsed > slow {
				tombstone := entry("there", 1, 2)
				tombstone.Value, tombstone.Deleted = nil, true
				m.merge(t, tombstone)
			}
		}},
		"short connections whose copies a cleanup deletes": {"2 of 10 entries; 8 removed flows", func(_ *fakeView, m *fakeMap, elapsed time.Duration) {
			m.absent = keys(0, 1, 2, 3, 4, 5, 6, 7)
			for key := range min(8, uint32(elapsed/time.Second)) {
				tombstone := entry("there", key, 2)
				tombstone.Value, tombstone.Deleted = nil, true
				m.merge(t, tombstone)
			}
		}},
		"short entries that never arrive": {"10 of 13 entries; 3 late flows", func(v *fakeView, _ *fakeMap, elapsed time.Duration) {
			key := 100 + 3*uint32(elapsed/slow)
			v.remote = map[string][]crdt.Entry{"flows": {entry("there", key, 1), entry("there", key+1, 1), entry("there", key+2, 1)}}
		}},
		"a host that is not healthy after a reload": {"10 of 10 entries", func(v *fakeView, _ *fakeMap, elapsed time.Duration) {
			if v.host.Findings = nil; elapsed < slow {
				v.host.Findings = status.Findings{{Severity: status.Unhealthy, Evidence: "elements differ"}}
			}
		}},
		"a copy that a cleanup deletes each second": {"9 of 10 entries; 1 removed flows", func(_ *fakeView, m *fakeMap, elapsed time.Duration) {
			m.absent = map[uint32]bool{1: elapsed%time.Second < time.Second/2}
		}},
		"a query that a busy member misses": {"10 of 10 entries", func(v *fakeView, _ *fakeMap, elapsed time.Duration) {
			if v.queryErr = nil; elapsed < slow {
				v.queryErr = context.DeadlineExceeded
			}
		}},
		"a key that the other agent is processing": {"10 of 10 entries", func(v *fakeView, _ *fakeMap, elapsed time.Duration) {
			if v.there.Missing = map[string]gossip.Missing{"flows": {Waiting: 1}}; elapsed > slow {
				v.there.Missing = nil
			}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				v, began := newView(), time.Now()
				m := v.add(t, "flows", 10, "")
				test.at(v, m, 0)
				v.beforeRead = func() bool { test.at(v, m, time.Since(began)); return true }
				if got, _ := v.summary(t); got != test.want {
					t.Errorf("got %s, want %s", got, test.want)
				}
			})
		})
	}
}
