package reconcile_test

import (
	"testing"

	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/maptest"
)

// TestUnseenInParts checks that an emptied map does not occupy the event loop for long at a time.
func TestUnseenInParts(t *testing.T) {
	m := maptest.New(policy.Options{})
	const keys = 3*reconcile.UnseenKeys + 10
	for i := range keys {
		m.Record(&mapwatch.Change{Kind: mapwatch.Updated, Key: maptest.Number(i), Value: maptest.Number(i), Captured: 1}, 1, 1)
	}
	s := m.BeginScan(10, nil, false)
	calls := 1
	for before := 0; !m.Unseen(s, 10); calls++ {
		if n := m.Unsettled.Len() - before; n > reconcile.UnseenKeys+64 {
			t.Fatalf("%d keys in one call", n)
		}
		before = m.Unsettled.Len()
	}
	if m.Unsettled.Len() != keys || calls != 4 {
		t.Errorf("%d of %d keys in %d calls", m.Unsettled.Len(), keys, calls)
	}
}
