package restore_test

import (
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/internal/restore"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/maptest"
)

// TestReplay covers a pinned ring that has the record of a write of the value 2, after an earlier
// run has saved the value 1.
func TestReplay(t *testing.T) {
	const saved, began = int64(time.Hour), int64(2 * time.Hour)
	unfinished := restore.Standing{Older: []engine.Content{{Present: true, Value: maptest.Number(3)}}}
	for _, test := range []struct {
		what      string
		member    string // the member that wrote the saved entry
		standing  restore.Standing
		inherited bool
		made      int64 // how long after the saved entry the record was made
		kernel    int
		want      int
		wantTime  int64 // how much later than the saved entry the resulting version must be
	}{
		{"the agent overwrote a later write", "other", restore.Standing{}, true, 5, 1, 2, 5},
		{"the agent overwrote an earlier write", "other", restore.Standing{}, true, -5, 1, 1, 0},
		{"the agent overwrote it with the entry before", "other", unfinished, true, 5, 3, 2, 5},
		{"the write followed an entry from a clock that is ahead", "other", restore.Standing{}, true, -5, 2, 2, 0},
		{"likewise, while no agent ran", "other", restore.Standing{}, false, -5, 2, 2, 0},
		{"the agent had saved a later write", "self", restore.Standing{}, true, -5, 1, 1, 0},
		{"killed before it overwrote an earlier write", "other", unfinished, false, -5, 2, 1, 0},
		{"killed while it overwrote a later write", "other", unfinished, false, 5, 1, 2, 5},
		{"a write without a record followed", "other", restore.Standing{}, true, 5, 4, 4, began - saved + engine.LookupDelay},
	} {
		m := maptest.New(policy.Options{})
		e := crdt.Entry{Key: maptest.Number(1), Value: maptest.Number(1), Version: crdt.Version{Time: crdt.Timestamp{Wall: saved}, Member: test.member}}
		m = maptest.Restarted(t, m, e, test.standing)
		m.Start.ExpectReplay(began)
		if test.inherited && test.made > 0 { // The earlier run has given a later version to another key.
			if err := m.Stamps.Clock.Resume(crdt.Timestamp{Wall: saved + 100}, began); err != nil {
				t.Fatal(err)
			}
		}
		at, kernel := saved+test.made, engine.Element(maptest.Number(test.kernel))
		m.Record(&mapwatch.Change{Kind: mapwatch.Updated, Key: e.Key, Value: maptest.Number(2), Captured: at, Context: 1, Inherited: test.inherited}, at, began)
		carryOut := func(now int64) {
			for r, more := m.Ready(1); more; r, more = m.Ready(1) {
				for _, slot := range r.Lookup {
					m.Confirm(slot, []engine.Content{kernel}, now)
				}
				for _, op := range r.Write {
					kernel = engine.Element(op.Value).Clone()
					m.Written(now, now, now)
				}
			}
		}
		carryOut(began)
		now := began + engine.LookupDelay
		for _, key := range m.DueLookups(1, now) {
			maptest.LookedUp(m, key, now, kernel)
		}
		m.Settle(now+1, now+1, maptest.Wall)
		carryOut(now + 1)
		got, _ := m.Store.Get(e.Key)
		if want := (engine.Element(maptest.Number(test.want))); !kernel.Equal(want) || !engine.ContentOf(got).Equal(want) || got.Version.Time.Wall != saved+test.wantTime {
			t.Errorf("%s: the kernel has %x and the store %x of %d, want %d of %d", test.what, kernel.Value, got.Value, got.Version.Time.Wall-saved, test.want, test.wantTime)
		}
	}
}
