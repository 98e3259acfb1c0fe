package detect

import (
	"hash/maphash"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/internal/feature"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

// singleMap is a map with one kernel map that is never read.
type singleMap struct{ hostmap.Map }

func (singleMap) Watched() []mapwatch.Map { return make([]mapwatch.Map, 1) }

// TestSafetyNet checks which of the regular scans, one each second, is the next full scan.
func TestSafetyNet(t *testing.T) {
	for name, c := range map[string]struct {
		prepare func(*Map)
		want    time.Duration
	}{
		"small map":    {func(*Map) {}, 30 * time.Second},
		"large map":    {func(m *Map) { m.fullWork.Add(time.Second) }, 200 * time.Second},
		"expire":       {func(m *Map) { m.Expire = 40 * time.Second }, 10 * time.Second},
		"lost records": {func(m *Map) { m.recovering = true }, time.Second},
		"only":         {func(m *Map) { m.State.Capacity.Private = func() int { return 0 } }, time.Second},
	} {
		sc := NewScanner(feature.Host{}, new(feature.Hooks), Config{})
		state := reconcile.New(mapwatch.Shape{KeyBytes: 8, ValueBytes: 8}, reconcile.Options{}, "self", crdt.NewClock(time.Hour), maphash.MakeSeed())
		m := sc.Add(&feature.Map{State: state, Kernel: singleMap{}, Scans: feature.Scans{Interval: time.Second}})
		c.prepare(m)
		after := time.Second
		for after < time.Hour && !sc.needsFullScan(m, false, int64(after)) {
			after += time.Second
		}
		if after != c.want {
			t.Errorf("%s: a full scan comes after %v, want %v", name, after, c.want)
		}
	}
}
