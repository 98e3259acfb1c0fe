package conformance

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
)

func isAny(err error, targets ...error) bool {
	return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
}

// hooks reports whether this subject captures changes.
func (s Subject) hooks() bool { return s.mode != mapwatch.ModeScan }

// kind returns the Kind of a Change that ModeFexit reports as fexit. An array
// has no deletes: programs write zeros.
func (s Subject) kind(fexit mapwatch.Kind) mapwatch.Kind {
	if s.mode == mapwatch.ModeFentry && (fexit == mapwatch.Updated || s.isArray()) {
		return mapwatch.Touched
	}
	return fexit
}

// ownAppliesDoNotComeBack applies to every mode.
func ownAppliesDoNotComeBack(t *testing.T, s Subject) {
	const entries = 500
	p, m := s.create(t, 4, 4, entries+1) // in Linux 5.10, a full trie refuses also keys that it has
	w := s.watch(t, mapwatch.Options{}, m)
	fill(t, s, m, entries)
	fill(t, s, m, entries)
	for i := range entries / 2 {
		apply(t, m, remove(s.key(4, i)))
	}
	if s.hooks() { // a foreign write in between must not count as ours
		must(t, p.Update(s.key(4, 1), value(4, 99)))
	}
	apply(t, m, update(s.key(4, 2), value(4, 2)))
	w.sync(t)
	counts := w.Counts(0)
	if !s.hooks() {
		if len(w.changes) > 0 || counts != (mapwatch.Counts{}) {
			t.Errorf("%d changes, counts %+v", len(w.changes), counts)
		}
		return
	}
	if slices.Contains(w.rescan, 0) {
		t.Fatalf("records were lost, counts %+v", counts)
	}
	if len(w.changes) != 1 || !bytes.Equal(w.changes[0].Key, s.key(4, 1)) {
		t.Errorf("%d changes, want the one foreign write", len(w.changes))
	}
	if want := uint64(2*entries + entries/2 + 1); counts.Own != want || counts.Captured != 1 {
		t.Errorf("counts are %+v, want %d own and 1 captured", counts, want)
	}
}

func changesAreCaptured(t *testing.T, s Subject) {
	first, m0 := s.create(t, 4, 8, 16)
	second, m1 := s.create(t, 7, 3, 16)
	w := s.watch(t, mapwatch.Options{}, m0, m1)
	type step struct {
		run  func() error
		want mapwatch.Change
	}
	key, other := s.key(4, 1), s.key(7, 2)
	v := func(n int) []byte { return value(8, n) }
	steps := []step{
		{func() error { return first.Update(key, v(1)) }, mapwatch.Change{Map: 0, Kind: mapwatch.Updated, Key: key, Value: v(1)}},
		{func() error { return first.Overwrite(key, v(2)) }, mapwatch.Change{Map: 0, Kind: mapwatch.Updated, Key: key, Value: v(2)}},
		{func() error { return s.insert(second, other, value(3, 9)) }, mapwatch.Change{Map: 1, Kind: mapwatch.Updated, Key: other, Value: value(3, 9)}},
		{func() error { return first.Overwrite(key, v(2)) }, mapwatch.Change{Map: 0, Kind: mapwatch.Updated, Key: key, Value: v(2)}},
		{func() error { return s.clear(first, key, 8) }, mapwatch.Change{Map: 0, Kind: mapwatch.Deleted, Key: key}},
		{func() error { return s.clear(second, other, 3) }, mapwatch.Change{Map: 1, Kind: mapwatch.Deleted, Key: other}},
	}
	for i, step := range steps {
		before := s.Kernel.Now()
		must(t, step.run())
		after := s.Kernel.Now()
		w.sync(t)
		if len(w.changes) != 1 {
			t.Fatalf("step %d: %d changes, want 1", i, len(w.changes))
		}
		got, want := w.changes[0], step.want
		want.Kind = s.kind(want.Kind)
		if want.Kind == mapwatch.Touched {
			want.Value = nil
		}
		if got.Map != want.Map || got.Kind != want.Kind || !bytes.Equal(got.Key, want.Key) || !bytes.Equal(got.Value, want.Value) {
			t.Errorf("step %d: change is %+v, want %+v", i, got, want)
		}
		if got.Captured < before || got.Captured > after || got.Captured >= w.upto {
			t.Errorf("step %d: captured at %d, want from %d to %d and before %d", i, got.Captured, before, after, w.upto)
		}
		w.changes = nil
	}
	if why := w.Stale(); why != "" {
		t.Errorf("stale, because %s", why)
	}
	if a, b := w.Counts(0).Captured, w.Counts(1).Captured; a != 4 || b != 2 {
		t.Errorf("captured %d and %d, want 4 and 2", a, b)
	}
}

// writersAreNamed: a Change always has the process ID, and the other fields
// while NameWriters is on.
func writersAreNamed(t *testing.T, s Subject) {
	p, m := s.create(t, 4, 4, 4)
	w := s.watch(t, mapwatch.Options{}, m)
	for i, asked := range []bool{false, true, true, false} {
		w.NameWriters(asked)
		must(t, p.Update(s.key(4, 1), value(4, i)))
		w.sync(t)
		if len(w.changes) != 1 {
			t.Fatalf("step %d: %d changes, want 1", i, len(w.changes))
		}
		got, source := w.changes[0], mapwatch.SourceUnknown
		if asked {
			source = mapwatch.SourceSyscall
		}
		if got.PID == 0 || got.Source != source || (got.Comm != [16]byte{}) != asked {
			t.Errorf("step %d, asked is %t: process %d %q, source %q", i, asked, got.PID, got.Comm, got.Source)
		}
		w.changes = nil
	}
}

func failuresChangeNothing(t *testing.T, s Subject) {
	p := s.Create(t, mapwatch.Shape{Type: s.mapType, KeyBytes: s.shape(4, 4, 2).KeyBytes, ValueBytes: 4, MaxEntries: 2})
	m := s.open(t, p.Target())
	must(t, p.Update(s.key(4, 0), value(4, 1)))
	must(t, p.Update(s.key(4, 1), value(4, 2)))
	w := s.watch(t, mapwatch.Options{}, m)
	failures := make(map[string]error)
	if !s.evicts() { // which makes room
		failures["update of a full map"] = p.Update(s.key(4, 3), value(4, 9))
	}
	if s.isHash() || s.isArray() { // an LRU map makes room first, old tries allow it
		failures["insert of a key that is there"] = p.Insert(s.key(4, 1), value(4, 9))
	}
	if s.isHash() {
		failures["overwrite of a key that is not"] = p.Overwrite(s.key(4, 3), value(4, 9))
	}
	if !s.isArray() { // which no hook of deletes is for
		failures["delete of a key that is not there"] = p.Delete(s.key(4, 3))
	}
	for what, err := range failures {
		if err == nil {
			t.Errorf("%s succeeded", what)
		}
	}
	w.sync(t)
	for _, change := range w.changes {
		if change.Kind != mapwatch.Touched || s.mode == mapwatch.ModeFexit {
			t.Errorf("a failed operation came as %+v", change)
		}
	}
	if counts := w.Counts(0); s.mode == mapwatch.ModeFexit && counts.Failed != uint64(len(failures)) {
		t.Errorf("counts are %+v, want %d failed", counts, len(failures))
	}
}

func unwatchedMapsAreSilent(t *testing.T, s Subject) {
	p, m := s.create(t, 4, 4, 16)
	unwatched, _ := s.create(t, 4, 4, 16)
	w := s.watch(t, mapwatch.Options{}, m)
	for i := range 16 {
		must(t, unwatched.Update(s.key(4, i), value(4, i)))
	}
	must(t, p.Update(s.key(4, 1), value(4, 1)))
	w.sync(t)
	if len(w.changes) != 1 || w.Counts(0).Captured != 1 {
		t.Errorf("%d changes, counts %+v, want the 1 of the watched map", len(w.changes), w.Counts(0))
	}
}

func manyChangesAllArrive(t *testing.T, s Subject) {
	const entries = 10_000
	p, m := s.create(t, 4, 8, entries)
	w := s.watch(t, mapwatch.Options{}, m)
	want := make(map[string][]byte)
	for i := range entries {
		key := s.key(4, i)
		want[string(key)] = value(8, i)
		must(t, p.Update(key, want[string(key)]))
	}
	w.sync(t)
	counts := w.Counts(0)
	if lost := counts.Dropped + counts.Missed; lost > 0 {
		if !slices.Contains(w.rescan, 0) {
			t.Errorf("%d records were lost and no rescan asked for", lost)
		}
		return
	}
	seen := make(map[string]bool)
	for _, change := range w.changes {
		seen[string(change.Key)] = true
		if change.Kind == mapwatch.Updated && !bytes.Equal(change.Value, want[string(change.Key)]) {
			t.Errorf("key %x came with the value of another", change.Key)
		}
	}
	if len(seen) != entries || len(w.changes) != entries || counts.Captured != entries {
		t.Errorf("%d changes of %d keys, counts %+v, want %d of each", len(w.changes), len(seen), counts, entries)
	}
}

func changesBelongToTheReceiver(t *testing.T, s Subject) {
	const entries = 200
	p, m := s.create(t, 4, 8, entries)
	w := s.watch(t, mapwatch.Options{}, m)
	for i := range entries {
		must(t, p.Update(numbered(4, i), numbered(8, i)))
		if i%20 == 0 {
			w.sync(t)
		}
	}
	w.sync(t)
	// Changes do not share memory: growing or clearing one slice changes no
	// other.
	for i, change := range w.changes {
		if !bytes.Equal(change.Key, numbered(4, i)) {
			t.Fatalf("change %d is of key %x", i, change.Key)
		}
		_ = append(change.Key, 0xff, 0xff, 0xff, 0xff)
		_ = append(change.Value, 0xff, 0xff, 0xff, 0xff)
		clear(change.Key)
		clear(change.Value)
	}
}

// evictionsAreCaptured: each key that a full LRU hash map evicts arrives as
// Evicted, whoever caused it, and with its last value unless that is per CPU.
// All other written keys are still there.
func evictionsAreCaptured(t *testing.T, s Subject) {
	const entries = 256
	p := s.Create(t, mapwatch.Shape{Type: s.mapType, KeyBytes: 4, ValueBytes: 4, MaxEntries: entries})
	m := s.open(t, p.Target())
	w := s.watch(t, mapwatch.Options{}, m)
	for i := range 4 * entries {
		if i%4 == 3 {
			apply(t, m, update(s.key(4, i), value(4, i)))
		} else {
			must(t, p.Update(s.key(4, i), value(4, i)))
		}
	}
	w.sync(t)
	counts := w.Counts(0)
	if counts.Own != entries {
		t.Errorf("counts are %+v, want %d own: evictions are none of ours", counts, entries)
	}
	if counts.Dropped+counts.Missed > 0 {
		if !slices.Contains(w.rescan, 0) {
			t.Errorf("records were lost and no rescan asked for, counts %+v", counts)
		}
		return
	}
	there := make(map[string]bool)
	last := make(map[string][]byte)
	for i := range 4 * entries {
		there[string(s.key(4, i))] = true
		if !m.Shape().IsPerCPU() {
			last[string(s.key(4, i))] = value(4, i)
		}
	}
	evicted := 0
	for _, change := range w.changes {
		if change.Kind == mapwatch.Updated {
			continue
		}
		if change.Kind == mapwatch.Touched && s.kind(mapwatch.Updated) == mapwatch.Touched {
			continue
		}
		if change.Value != nil || change.Kind != mapwatch.Evicted || !slices.Equal(change.LastValue, last[string(change.Key)]) {
			t.Fatalf("change is %+v", change)
		}
		if there[string(change.Key)] {
			evicted++
		}
		there[string(change.Key)] = false
	}
	got := content(t, m)
	for key := range got {
		if !there[key] {
			t.Errorf("key %x was evicted and is there", key)
		}
	}
	if evicted+len(got) != 4*entries {
		t.Errorf("%d keys written, %d evicted and %d there", 4*entries, evicted, len(got))
	}
}

// drainAsksForRescan: a call that deletes everything at once names no key.
func drainAsksForRescan(t *testing.T, s Subject) {
	const entries = 64
	p, m := s.create(t, 4, 4, entries)
	_, quiet := s.create(t, 4, 4, entries)
	w := s.watch(t, mapwatch.Options{}, quiet, m)
	fill(t, s, m, entries)
	w.sync(t)
	if len(w.rescan)+len(w.drained) > 0 {
		t.Fatalf("rescan of %v, drained %v before", w.rescan, w.drained)
	}
	must(t, p.Drain())
	w.sync(t)
	if !slices.Equal(w.rescan, []int{1}) || !slices.Equal(w.drained, []int{1}) {
		t.Errorf("rescan of %v, drained %v, want map 1", w.rescan, w.drained)
	}
	wantContent(t, m, nil)
	// Captures continue after that, and Drained is reported once.
	w.changes, w.drained, w.rescan = nil, nil, nil
	must(t, p.Update(s.key(4, 1), value(4, 1)))
	w.sync(t)
	if len(w.changes) != 1 || len(w.drained) > 0 {
		t.Errorf("%d changes, drained %v, want 1 and none", len(w.changes), w.drained)
	}
}

func largeValuesArriveOrTouch(t *testing.T, s Subject) {
	for _, size := range []struct{ key, value, ring int }{
		{512, 8, 0},
		{1, 1, 0},
		{512, 16 << 10, 0},
		{8, 64 << 10, 0},      // more than the scratch of the capture programs
		{8, 16 << 10, 4096},   // more than the ring
		{512, 16 << 10, 4096}, // the key alone fits
	} {
		t.Run(fmt.Sprintf("key=%d,value=%d,ring=%d", size.key, size.value, size.ring), func(t *testing.T) {
			p, m := s.create(t, size.key, size.value, 4)
			w := s.watch(t, mapwatch.Options{RingBytes: size.ring}, m)
			key, value := numbered(size.key, 1), numbered(size.value, 1)
			must(t, p.Update(key, value))
			w.sync(t)
			if len(w.changes) != 1 || !bytes.Equal(w.changes[0].Key, key) {
				t.Fatalf("%d changes, want 1 of the key", len(w.changes))
			}
			switch got := w.changes[0]; got.Kind {
			case mapwatch.Updated:
				if !bytes.Equal(got.Value, value) {
					t.Error("the value was not captured whole")
				}
			case mapwatch.Touched:
				if got.Value != nil {
					t.Error("Touched comes with a value")
				}
				if small := size.value <= 16<<10 && size.ring == 0; small && s.mode == mapwatch.ModeFexit {
					t.Error("the record has room and was cut")
				}
			default:
				t.Errorf("kind is %d", got.Kind)
			}
		})
	}
}

// overflowAsksForRescan writes more than queue and ring hold while no one
// reads. The reader must then learn of the loss.
func overflowAsksForRescan(t *testing.T, s Subject) {
	const ring, most = 4096, 200_000
	p, m := s.create(t, 4, 1024, 64)
	w := s.watch(t, mapwatch.Options{RingBytes: ring, Queue: 1}, m)
	written := uint64(0)
	for w.Counts(0).Dropped < 10 {
		if written == most {
			t.Fatalf("%d records of 1 KiB fit a ring of %d bytes and a queue of 1 batch", written, ring)
		}
		must(t, p.Update(numbered(4, int(written%64)), numbered(1024, int(written))))
		written++
	}
	for !slices.Contains(w.rescan, 0) {
		w.next(t)
	}
	w.sync(t)
	counts := w.Counts(0)
	if counts.Captured != uint64(len(w.changes)) || counts.Captured+counts.Dropped+counts.Missed < written {
		t.Errorf("%d writes, %d changes, counts %+v", written, len(w.changes), counts)
	}
	// Captures continue after the loss.
	w.changes = nil
	must(t, p.Update(numbered(4, 1), numbered(1024, 12345)))
	w.sync(t)
	if len(w.changes) != 1 {
		t.Errorf("%d changes after the overflow, want 1", len(w.changes))
	}
}

// uptoCoversWhatIsThere: when Upto passes the time of a lookup, the record of
// the value that it saw was delivered, or reported as lost.
func uptoCoversWhatIsThere(t *testing.T, s Subject) {
	const rounds = 50
	p, m := s.create(t, 4, 4, 4)
	w := s.watch(t, mapwatch.Options{}, m)
	key, stop, stopped := s.key(4, 1), make(chan struct{}), make(chan error, 1)
	go func() { // the nth write has the number n as its value
		var err error
		for n := uint32(1); err == nil; n++ {
			select {
			case <-stop:
				stopped <- nil
				return
			default:
			}
			runtime.Gosched() // there may be one processor only
			err = p.Update(key, binary.BigEndian.AppendUint32(nil, n))
		}
		stopped <- err
	}()
	last, touched := 0, 0
	for round := range rounds {
		saw := 0
		got, err := m.Lookup(key)
		if err == nil {
			saw = int(binary.BigEndian.Uint32(got))
		} else if !errors.Is(err, mapwatch.ErrNotFound) && !errors.Is(err, mapwatch.ErrBusy) {
			t.Fatal(err)
		}
		w.sync(t)
		for _, c := range w.changes {
			if c.Kind == mapwatch.Updated {
				last = max(last, int(binary.BigEndian.Uint32(c.Value)))
			} else {
				touched++
			}
		}
		w.changes = nil
		if max(last, touched) < saw && !slices.Contains(w.rescan, 0) {
			t.Fatalf("round %d: the look-up saw write %d; of %d there is a record", round, saw, max(last, touched))
		}
	}
	close(stop)
	for { // a full queue must not hold up the last write
		select {
		case batch := <-w.Batches():
			w.note(t, batch)
		case err := <-stopped:
			must(t, err)
			return
		}
	}
}

// uptoFollowsChanges: while changes arrive, Upto grows without a Barrier.
func uptoFollowsChanges(t *testing.T, s Subject) {
	p, m := s.create(t, 4, 4, 4)
	w := s.watch(t, mapwatch.Options{}, m)
	must(t, p.Update(s.key(4, 1), value(4, 0)))
	written := s.Kernel.Now()
	for n := 1; w.upto < written; n++ {
		must(t, p.Update(s.key(4, 1), value(4, n)))
		w.next(t)
	}
}

// shortcutKeepsOrder: a single change takes the shortcut, unless it would overtake a batch.
func shortcutKeepsOrder(t *testing.T, s Subject) {
	const pause = 5 * time.Millisecond // longer than Options.Poll, so that each change comes alone
	p, m := s.create(t, 4, 4, 4)
	w := s.watch(t, mapwatch.Options{}, m)
	shortcut, can := w.Watch.(sameWatch).Watch.(mapwatch.Shortcut)
	if !can {
		t.Fatal("a Watch with hooks has no shortcut")
	}
	must(t, p.Update(s.key(4, 1), value(4, 0)))
	held := w.next(t)
	var offered atomic.Int64
	shortcut.TakeAtOnce(func(mapwatch.Batch) bool {
		offered.Add(1)
		return false
	})
	w.release = true
	write := func() {
		time.Sleep(pause)
		before := len(w.changes)
		must(t, p.Update(s.key(4, 1), value(4, 1)))
		if w.sync(t); len(w.changes) == before && len(w.rescan) == 0 {
			t.Fatal("a change that the shortcut refused is lost")
		}
	}
	for range 5 {
		write()
	}
	if n := offered.Load(); n > 0 {
		t.Errorf("%d batches were offered before an earlier one was released", n)
	}
	held.Release()
	for began := time.Now(); offered.Load() == 0; write() {
		if time.Since(began) > patience {
			t.Fatalf("no batch was offered in %v", patience)
		}
	}
}

// threadsHaveContexts: the changes of one thread arrive in order, and their
// Context says so.
func threadsHaveContexts(t *testing.T, s Subject) {
	const writes = 50
	p, m := s.create(t, 4, 4, 4)
	w := s.watch(t, mapwatch.Options{}, m)
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	for n := range writes {
		must(t, p.Update(s.key(4, 1), value(4, n)))
	}
	w.sync(t)
	if len(w.changes) != writes && !slices.Contains(w.rescan, 0) {
		t.Errorf("%d changes, want %d", len(w.changes), writes)
	}
	for i, c := range w.changes {
		if first := w.changes[0]; !first.Context.Ordered(c.Context) {
			t.Fatalf("change %d is of context %#x, the first one of %#x", i, c.Context, first.Context)
		}
		if i > 0 && c.Kind == mapwatch.Updated && bytes.Compare(w.changes[i-1].Value, c.Value) >= 0 {
			t.Errorf("change %d has the value %x and comes after %x", i, c.Value, w.changes[i-1].Value)
		}
	}
}
