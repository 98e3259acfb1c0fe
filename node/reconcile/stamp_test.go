package reconcile

import (
	"testing"

	"github.com/mapgossip/mapgossip/mapwatch"
)

// TestLateRecordIsAboveTheFloor: a writer stood still for so long that the floor has reached this member's promise. The
// record of its change is older than both. No member may take the entry for a deleted one, or its tombstone for obsolete.
func TestLateRecordIsAboveTheFloor(t *testing.T) {
	const captured, promise, now = 100, 200, 300
	for _, c := range []mapwatch.Change{{Kind: mapwatch.Updated, Value: number(2)}, {Kind: mapwatch.Deleted}} {
		m := newMap(Options{})
		m.Store.Progress().Update("self", now, promise, nil, 0, false)
		m.Store.RaiseFloor(promise, m.Busy)
		m.Stamps.Promise(promise)
		c.Key, c.Captured = number(1), captured
		m.Record(c, captured, now)
		if e, known := m.Store.Get(c.Key); !known || e.Version.Time.Wall <= promise {
			t.Errorf("%v: known %t, version %v, want one after %d", c.Kind, known, e.Version.Time, promise)
		}
	}
}
