package detect

import (
	"encoding/binary"
	"hash/maphash"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/internal/feature"
)

// singleMap is a map with one kernel map that is never read.
type singleMap struct{ hostmap.Map }

func (singleMap) Watched() []mapwatch.Map { return make([]mapwatch.Map, 1) }

func (singleMap) Fields() *hostmap.Translated { return nil }

// addMap adds a live map with so many entries, whose regular scans are 30 s apart.
func addMap(t *testing.T, entries int) (*Scanner, *Map) {
	sc := NewScanner(feature.Host{}, new(feature.Hooks), Config{})
	state := reconcile.New(mapwatch.Shape{KeyBytes: 8, ValueBytes: 8}, policy.Options{}, "self", crdt.NewClock(time.Hour), maphash.MakeSeed())
	for i := range uint64(entries) {
		key := binary.NativeEndian.AppendUint64(nil, i)
		if _, _, err := state.Store.Merge(crdt.Entry{Key: key, Value: key, Version: crdt.Version{Time: crdt.Timestamp{Wall: 1}, Member: "self"}}); err != nil {
			t.Fatal(err)
		}
	}
	return sc, sc.Add(&feature.Map{State: state, Kernel: singleMap{}, Stage: feature.Live, Scans: feature.Scans{Interval: 30 * time.Second}})
}

func TestFirstExtraScanOfLargeMap(t *testing.T) {
	if sc, m := addMap(t, 50_000); !sc.extraDue(m, int64(extraInterval)) {
		t.Error("the first extra scan is put off")
	}
}

func TestExtraScanBesideAnotherScan(t *testing.T) {
	for name, c := range map[string]struct {
		entries int
		prepare func(*Map)
		want    bool
	}{
		"full scan":       {largeEntries, func(*Map) {}, true},
		"small map":       {100, func(*Map) {}, false},
		"change scan":     {largeEntries, func(m *Map) { m.running = exclusiveScan }, false},
		"extra scan":      {largeEntries, func(m *Map) { m.runningExtra = true }, false},
		"lost records":    {largeEntries, func(m *Map) { m.recovering = true }, false},
		"ignored deletes": {largeEntries, func(m *Map) { m.State.SetFields(policy.Fields{Private: func() int { return 0 }}) }, false},
	} {
		_, m := addMap(t, c.entries)
		m.running = restingScan
		c.prepare(m)
		if got := m.mayStartExtra(); got != c.want {
			t.Errorf("%s: an extra scan may start: %t", name, got)
		}
	}
}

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
		"only":         {func(m *Map) { m.State.SetFields(policy.Fields{Private: func() int { return 0 }}) }, time.Second},
	} {
		sc, m := addMap(t, 0)
		m.Scans.Interval = time.Second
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
