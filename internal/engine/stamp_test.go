package engine_test

import (
	"testing"

	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/maptest"
)

// TestLateRecordIsAboveTheFloor delivers a record whose time is older than the floor, the time up
// to which tombstones are collected. The floor has reached this member's watermark. The change must
// get a version after the floor. Otherwise members would take its entry for deleted, or its
// tombstone for obsolete.
func TestLateRecordIsAboveTheFloor(t *testing.T) {
	const captured, promise, now = 100, 200, 300
	for _, c := range []mapwatch.Change{{Kind: mapwatch.Updated, Value: maptest.Number(2)}, {Kind: mapwatch.Deleted}} {
		m := maptest.New(policy.Options{})
		m.Store.Progress().Update("self", now, promise, nil, 0, false)
		m.Store.RaiseFloor(promise, m.Busy)
		m.Stamps.Promise(promise)
		c.Key, c.Captured = maptest.Number(1), captured
		m.Record(&c, captured, now)
		if e, known := m.Store.Get(c.Key); !known || e.Version.Time.Wall <= promise {
			t.Errorf("%v: known %t, version %v, want one after %d", c.Kind, known, e.Version.Time, promise)
		}
	}
}
