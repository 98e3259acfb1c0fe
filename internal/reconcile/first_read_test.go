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

func TestOmittedKeysAreForgottenInSteps(t *testing.T) {
	const elements = stampLimit + 1
	m := loadedMap(elements)
	m.Loader.begin(new(m.Close()), Opening{})
	for _, starting := range []bool{true, false} {
		m.Loader.EndStart()
		if m.Loader.Starting() != starting {
			t.Fatalf("Starting is %v, want %v", !starting, starting)
		}
	}
	if n, _ := m.Loader.Omitted(0); n != elements || m.Loader.Note(elements-1) != NoteNone {
		t.Errorf("%d keys count as omitted, want %d; the last one has the note %d", n, elements, m.Loader.Note(elements-1))
	}
}
