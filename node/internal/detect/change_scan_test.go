package detect

import (
	"errors"
	"hash/maphash"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/internal/sched/loop"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/internal/feature"
)

// TestScanOfDroppedMap covers a reload that drops a map between the start of a scan and the scan's
// first step. The map then has no kernel map.
func TestScanOfDroppedMap(t *testing.T) {
	events := loop.New()
	go events.Run(func() (event func()) {
		select {
		case event = <-events.Calls():
		case <-t.Context().Done():
		}
		return event
	}, func() {})
	t.Cleanup(events.Wait)

	sc := NewScanner(feature.Host{Loop: events, Now: func() int64 { return 1 }, Confine: func(...*feature.Map) {}}, new(feature.Hooks), Config{})
	state := reconcile.New(mapwatch.Shape{KeyBytes: 8, ValueBytes: 8}, policy.Options{}, "self", crdt.NewClock(time.Hour), maphash.MakeSeed())
	m := sc.Add(&feature.Map{State: state, Stage: feature.Leaving})
	sc.Remove(m)
	if err := sc.scanChanges(t.Context(), m, reconcile.ChangeScan{}, nil); !errors.Is(err, feature.ErrReplaced) {
		t.Errorf("the scan has returned %v, want ErrReplaced", err)
	}
}
