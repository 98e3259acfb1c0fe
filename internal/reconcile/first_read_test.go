package reconcile

import (
	"hash/maphash"
	"slices"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// loadedMap returns a Map whose first scan has found that many elements of a loader.
func loadedMap(elements int) *Map {
	shape := mapwatch.Shape{Type: mapwatch.TypeHash, KeyBytes: 4, ValueBytes: 4, MaxEntries: elements}
	m := New(shape, Options{}, "self", crdt.NewClock(time.Hour), maphash.MakeSeed())
	m.FirstRead.Begin(int64(time.Hour))
	m.Loader.begin(loaderSets{}, false)
	var keys []byte
	for i := range elements {
		keys = append(keys, elementKey(i)...)
	}
	m.Scanned(m.BeginScan(1, nil, false), keys, keys, elements, true, 1, 1)
	return m
}

func TestFirstReadIsJudgedInSteps(t *testing.T) {
	const elements = judgeLimit + 1
	f := &loadedMap(elements).FirstRead
	if _, done := f.Conclude(); done || !f.Open() {
		t.Fatalf("one call has judged %d elements", elements)
	}
	if outcome, done := f.Conclude(); !done || outcome.Added != elements {
		t.Errorf("the second call returns %d added keys and %v, want %d and true", outcome.Added, done, elements)
	}
}

func TestLoaderKeysAreSavedInSteps(t *testing.T) {
	loader := &loadedMap(5).Loader
	for _, want := range [][]crdt.Slot{{0, 1}, {2, 3}, {4}, nil} {
		if got := loader.TakeUnsaved(2); !slices.Equal(got, want) {
			t.Fatalf("the next slots are %v, want %v", got, want)
		}
	}
}
