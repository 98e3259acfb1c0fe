package reconcile

import (
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// TestReplay covers a pinned ring that has the record of a write of the value 2, after an earlier
// run has saved the value 1.
func TestReplay(t *testing.T) {
	const saved, began = int64(time.Hour), int64(2 * time.Hour)
	unfinished := Standing{Older: []Content{{true, number(3)}}}
	for _, test := range []struct {
		what      string
		member    string // the member that wrote the saved entry
		standing  Standing
		inherited bool
		made      int64 // how long after the saved entry the record was made
		kernel    int
		want      int
		wantTime  int64 // how much later than the saved entry the resulting version must be
	}{
		{"the agent overwrote a later write", "other", Standing{}, true, 5, 1, 2, 5},
		{"the agent overwrote an earlier write", "other", Standing{}, true, -5, 1, 1, 0},
		{"the agent overwrote it with the entry before", "other", unfinished, true, 5, 3, 2, 5},
		{"the write followed an entry from a clock that is ahead", "other", Standing{}, true, -5, 2, 2, 0},
		{"likewise, while no agent ran", "other", Standing{}, false, -5, 2, 2, 0},
		{"the agent had saved a later write", "self", Standing{}, true, -5, 1, 1, 0},
		{"killed before it overwrote an earlier write", "other", unfinished, false, -5, 2, 1, 0},
		{"killed while it overwrote a later write", "other", unfinished, false, 5, 1, 2, 5},
		{"a write without a record followed", "other", Standing{}, true, 5, 4, 4, began - saved + lookupDelay},
	} {
		m := newMap(Options{})
		e := crdt.Entry{Key: number(1), Value: number(1), Version: crdt.Version{Time: crdt.Timestamp{Wall: saved}, Member: test.member}}
		m = m.restarted(t, e, test.standing)
		m.ExpectReplay(began)
		if test.inherited && test.made > 0 { // The earlier run has given a later version to another key.
			if err := m.Stamps.clock.Resume(crdt.Timestamp{Wall: saved + 100}, began); err != nil {
				t.Fatal(err)
			}
		}
		at, kernel := saved+test.made, Content{true, number(test.kernel)}
		m.Record(mapwatch.Change{Kind: mapwatch.Updated, Key: e.Key, Value: number(2), Captured: at, Context: 1, Inherited: test.inherited}, at, began)
		carryOut := func(now int64) {
			for r, more := m.Ready(1); more; r, more = m.Ready(1) {
				for _, slot := range r.Lookup {
					m.Confirm(slot, kernel, now)
				}
				for _, op := range r.Write {
					kernel = Content{true, op.Value}.Clone()
					m.Written(now, now, now)
				}
			}
		}
		carryOut(began)
		now := began + lookupDelay
		for _, key := range m.Unsettled.DueLookups(1, now) {
			m.Unsettled.LookedUp(key, kernel, now)
		}
		m.Settle(now+1, now+1, asItIs)
		carryOut(now + 1)
		got, _ := m.Store.Get(e.Key)
		if want := (Content{true, number(test.want)}); !kernel.Equal(want) || !contentOf(got).Equal(want) || got.Version.Time.Wall != saved+test.wantTime {
			t.Errorf("%s: the kernel has %x and the store %x of %d, want %d of %d", test.what, kernel.Value, got.Value, got.Version.Time.Wall-saved, test.want, test.wantTime)
		}
	}
}
