package restore_test

import (
	"slices"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/internal/restore"
	"github.com/mapgossip/mapgossip/test/maptest"
)

// restoredWaiting returns a Map before its first scan, whose only entry was saved as waiting.
func restoredWaiting(t *testing.T, now int64) (*reconcile.Map, crdt.Slot, crdt.Entry) {
	m := maptest.New(policy.Options{})
	e := maptest.RemoteEntry(1, now)
	m = maptest.Restarted(t, m, e, restore.Standing{Waiting: true})
	slot, _ := m.Store.Find(e.Key)
	return m, slot, e
}

// A snapshot replaces all that was saved before. If it lost the Standing, the next run would send
// the kernel's older content to all members as a new change.
func TestSnapshotBeforeFirstScanKeepsWaiting(t *testing.T) {
	m, slot, e := restoredWaiting(t, int64(time.Hour))
	if s := m.Start.SnapshotStanding(slot, e, false); !s.Waiting {
		t.Errorf("the standing is %+v", s)
	}
}

func TestFirstScanRestatesWhatTheKernelHas(t *testing.T) {
	now := int64(time.Hour)
	m, slot, e := restoredWaiting(t, now)
	m.Scanned(m.BeginScan(now, nil, false), e.Key, e.Value, 1, true, now, now+1)
	m.Imported()
	r, _ := m.Ready(10)
	if !slices.Contains(r.Save, slot) {
		t.Fatal("the entry is not saved again")
	}
	if s := m.Start.JournalStanding(slot, e); !s.IsPlain() {
		t.Errorf("the standing is %+v", s)
	}
}
