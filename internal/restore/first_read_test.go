package restore_test

import (
	"encoding/binary"
	"hash/maphash"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/internal/restore"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// loadedMap returns a Map whose first scan has found that many elements of a loader.
func loadedMap(elements int) *reconcile.Map {
	shape := mapwatch.Shape{Type: mapwatch.TypeHash, KeyBytes: 4, ValueBytes: 4, MaxEntries: elements}
	m := reconcile.New(shape, policy.Options{}, "self", crdt.NewClock(time.Hour), maphash.MakeSeed())
	m.Start.FirstRead.Begin(int64(time.Hour))
	var keys []byte
	for i := range elements {
		keys = binary.NativeEndian.AppendUint32(keys, uint32(i))
	}
	m.Scanned(m.BeginScan(1, nil, false), keys, keys, elements, true, 1, 1)
	return m
}

func TestFirstReadIsJudgedInSteps(t *testing.T) {
	const elements = restore.JudgeLimit + 1
	f := &loadedMap(elements).Start.FirstRead
	if _, done := f.Conclude(); done || !f.Open() {
		t.Fatalf("one call has judged %d elements", elements)
	}
	if outcome, done := f.Conclude(); !done || outcome.Added != elements {
		t.Errorf("the second call returns %d added keys and %v, want %d and true", outcome.Added, done, elements)
	}
}

func TestOmittedKeysAreForgottenInSteps(t *testing.T) {
	const elements = restore.StampLimit + 1
	m := loadedMap(elements)
	m.Start.Loader.Begin(new(m.Start.Close()), restore.Opening{})
	for _, starting := range []bool{true, false} {
		m.Start.Loader.EndStart()
		if m.Start.Loader.Starting() != starting {
			t.Fatalf("Starting is %v, want %v", !starting, starting)
		}
	}
	if n, _ := m.Start.Loader.Omitted(0); n != elements || m.Start.Loader.Note(elements-1) != restore.NoteNone {
		t.Errorf("%d keys count as omitted, want %d; the last one has the note %d", n, elements, m.Start.Loader.Note(elements-1))
	}
}
