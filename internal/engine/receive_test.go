package engine_test

import (
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/internal/restore"
	"github.com/mapgossip/mapgossip/test/maptest"
)

// TestFoundThenDeletedElsewhere lets the first scan find a key that a program wrote while no agent
// ran. Another member's delete arrives before the key is settled. An older delete must not undo the
// write, however long settling takes, and a newer one must.
func TestFoundThenDeletedElsewhere(t *testing.T) {
	for _, newer := range []bool{false, true} {
		m := maptest.New(policy.Options{})
		start := int64(time.Hour)
		m = maptest.Restarted(t, m, maptest.RemoteEntry(1, start-int64(time.Minute)), restore.Standing{})
		m.Scanned(m.BeginScan(start, nil, false), maptest.Number(1), maptest.Number(77), 1, true, start, start)
		m.Imported()

		deleted := maptest.RemoteEntry(1, start-int64(time.Second))
		deleted.Value, deleted.Deleted = nil, true
		if newer {
			deleted.Version.Time.Wall = start + int64(time.Second)
		}
		now := start + int64(time.Minute) // this host is slow
		if _, won, err := m.Receive(&deleted, "other", false, now); err != nil || !won {
			t.Fatal(won, err)
		}
		if r, _ := m.Ready(10); len(r.Write) > 0 {
			t.Fatal("the delete is written over a value that no agent has seen")
		}
		for _, key := range m.DueLookups(1, now+int64(time.Second)) {
			maptest.LookedUp(m, key, now, engine.Element(maptest.Number(77)))
		}
		m.Settle(now+1, now+1, maptest.Wall)
		r, _ := m.Ready(10)
		if e, _ := m.Store.Get(maptest.Number(1)); e.Deleted != newer || (len(r.Write) == 1) != newer {
			t.Errorf("the delete is newer: %t; deleted: %t, %d writes", newer, e.Deleted, len(r.Write))
		}
	}
}
