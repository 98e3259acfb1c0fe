package reconcile

import (
	"hash/maphash"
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
	m.Loader.begin()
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
