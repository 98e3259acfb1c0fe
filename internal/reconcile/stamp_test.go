package reconcile

import (
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// TestLateRecordIsAboveTheFloor delivers a record whose time is older than the floor, the time up
// to which tombstones are collected. The floor has reached this member's watermark. The change must
// get a version after the floor. Otherwise members would take its entry for deleted, or its
// tombstone for obsolete.
func TestLateRecordIsAboveTheFloor(t *testing.T) {
	const captured, promise, now = 100, 200, 300
	for _, c := range []mapwatch.Change{{Kind: mapwatch.Updated, Value: number(2)}, {Kind: mapwatch.Deleted}} {
		m := newMap(Options{})
		m.Store.Progress().Update("self", now, promise, nil, 0, false)
		m.Store.RaiseFloor(promise, m.Busy)
		m.Stamps.SetWatermark(promise)
		c.Key, c.Captured = number(1), captured
		m.Record(c, captured, now)
		if e, known := m.Store.Get(c.Key); !known || e.Version.Time.Wall <= promise {
			t.Errorf("%v: known %t, version %v, want one after %d", c.Kind, known, e.Version.Time, promise)
		}
	}
}

// TestRefusalIsNoUse lets this member reject the expiry of an entry, by giving the entry a new
// version. That version lies just after the watermark, so it looks recent, but it must not count as
// a use by packets.
func TestRefusalIsNoUse(t *testing.T) {
	const second = int64(time.Second)
	m := newMap(Options{Expire: time.Minute, Connections: true, Refresh: 15 * time.Second, Static: true})
	e := remoteEntry(1, 100*second)
	if _, won, err := m.Receive(e, "other", false, 100*second); !won {
		t.Fatal(err)
	}
	m.Stamps.SetWatermark(160 * second)
	if _, won, err := m.Receive(crdt.Entry{Key: e.Key, Deleted: true, Version: e.Version}, "other", false, 165*second); won || err != nil {
		t.Fatalf("the expiry is not refused: %v", err)
	}
	if !m.Conns.Uses.hidden() {
		t.Error("the refusal counts as a use, so the next expiry can delete a live connection")
	}
}
