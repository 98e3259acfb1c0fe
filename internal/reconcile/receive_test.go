package reconcile

import (
	"testing"
	"time"
)

// TestFoundThenDeletedElsewhere lets the first scan find a key that a program wrote while no agent
// ran. Another member's delete arrives before the key is settled. An older delete must not undo the
// write, however long settling takes, and a newer one must.
func TestFoundThenDeletedElsewhere(t *testing.T) {
	for _, newer := range []bool{false, true} {
		m := newMap(Options{})
		start := int64(time.Hour)
		m = m.restarted(t, remoteEntry(1, start-int64(time.Minute)), Standing{})
		m.Scanned(m.BeginScan(start, nil, false), number(1), number(77), 1, true, start, start)
		m.Imported()

		deleted := remoteEntry(1, start-int64(time.Second))
		deleted.Value, deleted.Deleted = nil, true
		if newer {
			deleted.Version.Time.Wall = start + int64(time.Second)
		}
		now := start + int64(time.Minute) // this host is slow
		if _, won, err := m.Receive(deleted, "other", false, now); err != nil || !won {
			t.Fatal(won, err)
		}
		if r, _ := m.Ready(10); len(r.Write) > 0 {
			t.Fatal("the delete is written over a value that no agent has seen")
		}
		for _, key := range m.Unsettled.DueLookups(1, now+int64(time.Second)) {
			m.Unsettled.LookedUp(key, Content{true, number(77)}, now)
		}
		m.Settle(now+1, now+1, asItIs)
		r, _ := m.Ready(10)
		if e, _ := m.Store.Get(number(1)); e.Deleted != newer || (len(r.Write) == 1) != newer {
			t.Errorf("the delete is newer: %t; deleted: %t, %d writes", newer, e.Deleted, len(r.Write))
		}
	}
}
