package reconcile

import (
	"math"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// TestExpireUndoesNothing: a write of another member that is on its way is not
// undone by the delete of what nobody needs.
func TestExpireUndoesNothing(t *testing.T) {
	m := newMapOf(mapwatch.TypeLRUHash, Options{})
	now := int64(time.Hour)
	m.Record(mapwatch.Change{Kind: mapwatch.Updated, Key: number(1), Value: number(1), Captured: 1, Context: 1}, 1, 1)
	m.Record(mapwatch.Change{Kind: mapwatch.Evicted, Key: number(1), Captured: 2, Context: 1}, 2, 2)
	m.Stamps.Promise(now - int64(5*time.Second))
	m.spread()
	e, _ := m.Store.Get(number(1))
	m.Drop(e, now)
	if expired := m.spread(); len(expired) != 1 {
		t.Fatalf("%d expired", len(expired))
	}
	if _, won, err := m.Receive(remoteEntry(1, now-int64(time.Second)), "other", false, now); err != nil || !won {
		t.Error("the write is lost", err)
	}
}

// TestWriteDuringImport: a write to a new map after an apply there is newer than
// what was applied, though the first scan comes by before its record.
func TestWriteDuringImport(t *testing.T) {
	m := newMap(Options{})
	now := int64(time.Hour)
	m.Rebind(crdt.Timestamp{Wall: now})
	s := m.BeginScan(now, nil, false)
	// By a clock that is ahead of this one.
	if _, won, err := m.Receive(remoteEntry(1, now+int64(5*time.Second)), "other", false, now+1); err != nil || !won {
		t.Fatal(err)
	}
	m.takeWrites(10)
	m.Written(now+2, now+3, 0)
	written := mapwatch.Change{Kind: mapwatch.Updated, Key: number(1), Value: number(77), Captured: now + 100}
	m.Scanned(s, number(1), number(77), 1, true, now+200, now+200)
	m.takeWrites(10)
	m.Written(now+300, now+301, 0)
	if _, won := m.Record(written, written.Captured, now+400); !won {
		t.Error("the write lost to what it overwrote")
	}
}

// TestFoundAfterPromise: what is found in a new map is not stamped below what
// was promised meanwhile.
func TestFoundAfterPromise(t *testing.T) {
	m := newMap(Options{})
	now := int64(time.Hour)
	m.Rebind(crdt.Timestamp{Wall: now})
	m.Stamps.Promise(now + int64(time.Minute))
	s := m.BeginScan(now, nil, false)
	m.Scanned(s, number(1), number(1), 1, true, now, now)
	if e, _ := m.Store.Get(number(1)); e.Version.Time.Wall < now+int64(time.Minute) {
		t.Errorf("stamped at %d", e.Version.Time.Wall-now)
	}
}

func TestLagBuckets(t *testing.T) {
	var h Lags
	for _, lag := range []time.Duration{-time.Second, 0, 1, lagFirst - 1, lagFirst} { // all in the first
		h.observe(lag)
	}
	h.observe(lagFirst + 1)
	h.observe(2 * lagFirst)
	h.observe(2*lagFirst + 1)
	h.observe(lagFirst << (lagBuckets - 1))
	h.observe(lagFirst<<(lagBuckets-1) + 1)
	h.observe(math.MaxInt64)
	count, upTo := h.Total()
	if count != 11 || len(upTo) != lagBuckets {
		t.Fatalf("%d lags in %d buckets", count, len(upTo))
	}
	for bound, want := range map[float64]uint64{0.0005: 5, 0.001: 7, 0.002: 8, 0.004: 8, 32.768: 8, 65.536: 9} {
		if upTo[bound] != want {
			t.Errorf("%d lags up to %v s, want %d", upTo[bound], bound, want)
		}
	}
}

// TestCrossedByThreads: two threads of a program delete a key and write it, and it is
// deleted once more, of which no record was read. That the kernel has no such key then
// does not prove that the first delete came last. Were the next run told so, it would
// undo the last one.
func TestCrossedByThreads(t *testing.T) {
	m := newMap(Options{})
	now := int64(time.Hour)
	slot, _ := m.Record(mapwatch.Change{Kind: mapwatch.Updated, Key: number(1), Value: number(1), Captured: now, Context: 1}, now, now)
	m.Record(mapwatch.Change{Kind: mapwatch.Deleted, Key: number(1), Captured: now + 1, Context: 1}, now+1, now+1)
	m.Record(mapwatch.Change{Kind: mapwatch.Updated, Key: number(1), Value: number(2), Captured: now + 2, Context: 2}, now+2, now+2)
	r, _ := m.Ready(10)
	if len(r.Lookup) == 0 {
		t.Fatal("the order of the two threads is not in doubt")
	}
	m.Confirm(slot, Content{}, now+3)
	e, _ := m.Store.At(slot)
	if s := m.Backlog.Standing(slot, e); s.Outlived {
		t.Errorf("%+v", s)
	}
}

// TestFoundThenDeletedElsewhere: a program wrote a key while no agent ran. The first scan
// finds that. An older delete of another member that comes before the key is settled must
// not undo the write, however long settling takes; a newer one must.
func TestFoundThenDeletedElsewhere(t *testing.T) {
	for _, newer := range []bool{false, true} {
		m := newMap(Options{})
		start := int64(time.Hour)
		m.BeginRestore(true, 0)
		if err := m.Restore(remoteEntry(1, start-int64(time.Minute)), Standing{}); err != nil {
			t.Fatal(err)
		}
		m.EndRestore()
		m.Scanned(m.BeginScan(start, nil, false), number(1), number(77), 1, true, start, start)
		m.Imported()

		deleted := remoteEntry(1, start-int64(time.Second))
		deleted.Value, deleted.Deleted = nil, true
		if newer {
			deleted.Version.Time.Wall = start + int64(time.Second)
		}
		now := start + int64(time.Minute) // this host is slow
		if _, won, err := m.Receive(deleted, "other", false, now); err != nil || !won {
			t.Fatal(won, err)
		}
		if r, _ := m.Ready(10); len(r.Write) > 0 {
			t.Fatal("the delete is written over a value that no agent has seen")
		}
		for _, key := range m.Unsettled.DueLookups(1, now+int64(time.Second)) {
			m.Unsettled.LookedUp(key, Content{true, number(77)}, now)
		}
		m.Settle(now+1, now+1, asItIs)
		r, _ := m.Ready(10)
		if e, _ := m.Store.Get(number(1)); e.Deleted != newer || (len(r.Write) == 1) != newer {
			t.Errorf("the delete is newer: %t; deleted: %t, %d writes", newer, e.Deleted, len(r.Write))
		}
	}
}

// TestStandingUntilWritten: as long as the kernel may hold older content than the entry, the
// state on disk says so, also between the moment when the key is settled and the write.
func TestStandingUntilWritten(t *testing.T) {
	m := newMap(Options{})
	now := int64(time.Hour)
	slot, _ := m.Record(mapwatch.Change{Kind: mapwatch.Updated, Key: number(1), Value: number(1), Captured: now, Context: 1}, now, now)
	m.Ready(10)
	m.Settle(now+1, now+1, asItIs)

	// A scan read the key before that write. An entry comes, and must wait.
	m.Scanned(m.BeginScan(now, nil, false), number(1), number(0), 1, false, now, now+2)
	newer := remoteEntry(1, now+3)
	newer.Value = number(9)
	if _, won, err := m.Receive(newer, "other", false, now+3); err != nil || !won {
		t.Fatal(won, err)
	}
	e, _ := m.Store.At(slot)
	if s := m.Backlog.Standing(slot, e); !s.Outlived || len(s.Older) != 1 || !s.Older[0].Equal(Content{true, number(1)}) {
		t.Errorf("the entry waits for the lookup, and its standing is %+v", s)
	}
	m.Ready(10)

	for _, key := range m.Unsettled.DueLookups(1, now+int64(time.Second)) {
		m.Unsettled.LookedUp(key, Content{true, number(1)}, now+4)
	}
	m.Settle(now+5, now+5, asItIs)
	r, _ := m.Ready(10)
	if len(r.Write) != 1 || len(r.Save) > 0 {
		t.Fatalf("%d writes, and %d entries are saved before", len(r.Write), len(r.Save))
	}
	m.Written(now+6, now+7, now+7)
	if r, _ := m.Ready(10); len(r.Save) != 1 {
		t.Errorf("%d entries are saved after the write", len(r.Save))
	}
}

// TestStandingAfterOverwrite: a write ends what the kernel held, also if the key stays unsettled. Else
// the next run would take what was written for a program's change, should a later entry not get there.
func TestStandingAfterOverwrite(t *testing.T) {
	m := newMap(Options{})
	now := int64(time.Hour)
	receive := func(value int, at int64) (crdt.Slot, crdt.Entry) {
		e := remoteEntry(1, at)
		e.Value = number(value)
		slot, won, err := m.Receive(e, "other", false, at)
		if err != nil || !won {
			t.Fatal(won, err)
		}
		return slot, e
	}
	slot, _ := receive(1, now)
	m.Ready(10)
	m.Written(now+2, now+3, now+3)
	m.Record(mapwatch.Change{Kind: mapwatch.Updated, Key: number(1), Value: number(2), Captured: now + 1, Context: 1}, now+1, now+4)
	m.Ready(10)
	m.Confirm(slot, Content{true, number(1)}, now+4) // the agent has overwritten the program's write
	m.Ready(10)

	_, e := receive(3, now+5)
	m.Ready(10)
	if s := m.Backlog.Standing(slot, e); !s.Outlived {
		t.Fatalf("before the write, the standing is %+v", s)
	}
	m.Written(now+6, now+7, now+7)
	if r, _ := m.Ready(10); len(r.Save) != 1 {
		t.Errorf("%d entries are saved after the write, want the one with its new standing", len(r.Save))
	}
	_, e = receive(4, now+8)
	if s := m.Backlog.Standing(slot, e); s.Outlived {
		t.Errorf("the kernel holds 3, and the standing is %+v", s)
	}
}
