package conformance

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
)

func (s Subject) watch(t *testing.T, options mapwatch.Options, maps ...mapwatch.Map) *watching {
	t.Helper()
	options.Mode = s.mode
	w, err := s.Kernel.Watch(maps, options)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { w.Close() })
	return &watching{Watch: w, kernel: s.Kernel}
}

// watching collects what a Watch delivers.
type watching struct {
	mapwatch.Watch
	kernel  mapwatch.Kernel
	upto    int64
	changes []mapwatch.Change
	rescan  []int
	drained []int
	release bool // release batches after noting them
}

// patience limits the wait for a batch. It normally arrives within
// milliseconds, but the machine may be busy.
const patience = 10 * time.Minute

// next receives one batch.
func (w *watching) next(t *testing.T) mapwatch.Batch {
	t.Helper()
	select {
	case batch, ok := <-w.Batches():
		if !ok {
			t.Fatal("Batches was closed")
		}
		w.note(t, batch)
		return batch
	case <-time.After(patience):
		t.Fatalf("no batch in %v", patience)
	}
	panic("unreachable")
}

func (w *watching) note(t *testing.T, batch mapwatch.Batch) {
	t.Helper()
	if batch.Upto < w.upto {
		t.Errorf("Upto went back from %d to %d", w.upto, batch.Upto)
	}
	w.upto = batch.Upto
	for _, c := range batch.Changes {
		if w.release {
			c.Key, c.Value = bytes.Clone(c.Key), bytes.Clone(c.Value)
		}
		w.changes = append(w.changes, c)
	}
	for n, i := range batch.Rescan {
		if slices.Contains(batch.Rescan[:n], i) {
			t.Errorf("Rescan lists map %d twice", i)
		}
	}
	w.rescan = append(w.rescan, batch.Rescan...)
	for n, i := range batch.Drained {
		if slices.Contains(batch.Drained[:n], i) || !slices.Contains(batch.Rescan, i) {
			t.Errorf("map %d of Drained is there twice, or not in Rescan", i)
		}
	}
	w.drained = append(w.drained, batch.Drained...)
	if w.release {
		batch.Release()
	}
}

// sync receives batches until they cover everything that happened before the
// call.
func (w *watching) sync(t *testing.T) {
	t.Helper()
	now := w.kernel.Now()
	w.Barrier()
	for w.upto < now {
		w.next(t)
	}
}

func watchNamesItsMode(t *testing.T, s Subject) {
	_, m := s.create(t, 4, 4, 4)
	if got := s.watch(t, mapwatch.Options{}, m).Mode(); got != s.mode {
		t.Errorf("mode is %q, want %q", got, s.mode)
	}
	auto, err := s.Kernel.Watch([]mapwatch.Map{m}, mapwatch.Options{Mode: mapwatch.ModeAuto})
	must(t, err)
	defer auto.Close()
	switch auto.Mode() {
	case mapwatch.ModeFexit:
	case mapwatch.ModeFentry, mapwatch.ModeScan:
		if auto.Reason().Text == "" {
			t.Errorf("auto chose %s and does not say why not a better one", auto.Mode())
		}
	default:
		t.Errorf("auto led to the mode %q", auto.Mode())
	}
}

// watchRefusesMode: a mode that ModeAuto rejected is refused when it is asked
// for.
func watchRefusesMode(t *testing.T, s Subject) {
	_, m := s.create(t, 4, 4, 4)
	auto, err := s.Kernel.Watch([]mapwatch.Map{m}, mapwatch.Options{})
	must(t, err)
	best := auto.Mode()
	must(t, auto.Close())
	modes := []mapwatch.Mode{mapwatch.ModeFexit, mapwatch.ModeFentry, mapwatch.ModeScan}
	for i, mode := range modes {
		w, err := s.Kernel.Watch([]mapwatch.Map{m}, mapwatch.Options{Mode: mode})
		allowed := i >= slices.Index(modes, best)
		switch {
		case err == nil && w.Mode() != mode:
			t.Errorf("asked for %s, got %s", mode, w.Mode())
		case err == nil && !allowed:
			t.Errorf("auto chose %s and %s is allowed", best, mode)
		case err != nil && allowed:
			t.Errorf("auto chose %s and %s is refused: %v", best, mode, err)
		case err != nil && !isAny(err, mapwatch.ErrPermission, mapwatch.ErrUnsupported):
			t.Errorf("error is %v, want one that wraps ErrPermission or ErrUnsupported", err)
		}
		if err == nil {
			must(t, w.Close())
		}
	}
}

func watchRefusesOptions(t *testing.T, s Subject) {
	for _, options := range []mapwatch.Options{
		{Mode: "telepathy"},
		{Mode: s.mode, RingBytes: 12345},
		{Mode: s.mode, RingBytes: 1},
		{Mode: s.mode, Poll: -1},
		{Mode: s.mode, Queue: -1},
	} {
		if w, err := s.Kernel.Watch(nil, options); err == nil {
			w.Close()
			t.Errorf("%+v is allowed", options)
		}
	}
}

// stranger is a Map that no kernel opened.
type stranger struct{ mapwatch.Map }

func (stranger) Shape() mapwatch.Shape { return mapwatch.Shape{Target: "/strange"} }

func watchOnlyOwnMaps(t *testing.T, s Subject) {
	_, m := s.create(t, 4, 4, 4)
	for _, maps := range [][]mapwatch.Map{{stranger{}}, {m, m}} {
		if w, err := s.Kernel.Watch(maps, mapwatch.Options{Mode: s.mode}); err == nil {
			w.Close()
			t.Errorf("watch of %d maps is allowed", len(maps))
		}
	}
}

func watchOfNoMaps(t *testing.T, s Subject) {
	w := s.watch(t, mapwatch.Options{})
	w.sync(t)
	if len(w.changes)+len(w.rescan) > 0 {
		t.Errorf("%d changes, rescan %v", len(w.changes), w.rescan)
	}
}

func watchCloseEndsBatches(t *testing.T, s Subject) {
	p, m := s.create(t, 4, 4, 4)
	w := s.watch(t, mapwatch.Options{Queue: 1}, m)
	for range 3 { // without a reader, Close must still return
		must(t, p.Update(numbered(4, 1), numbered(4, 1)))
		w.Barrier()
	}
	must(t, w.Close())
	must(t, w.Close())
	for range w.Batches() { // until it is closed
	}
	w.Barrier() // must do nothing, and not panic
	_ = w.Counts(0)
	// The map remains usable after the watch.
	apply(t, m, update(numbered(4, 2), numbered(4, 2)))
	must(t, p.Delete(numbered(4, 2)))
}

func barrierIsAnswered(t *testing.T, s Subject) {
	_, m := s.create(t, 4, 4, 4)
	w := s.watch(t, mapwatch.Options{Poll: time.Hour}, m)
	for range 20 {
		w.sync(t)
	}
	if w.upto > s.Kernel.Now() {
		t.Errorf("Upto %d is in the future", w.upto)
	}
	if len(w.changes) > 0 {
		t.Errorf("%d changes of nothing", len(w.changes))
	}
}

// whereHooked runs a capture test on map types that this kernel can capture in
// the mode under test. For other types it tests the refusal: asking for the
// mode gives an error that names the map, and ModeAuto leaves this map to the
// scan, with the reason, while it still hooks another map.
func whereHooked(run func(t *testing.T, s Subject)) func(t *testing.T, s Subject) {
	return func(t *testing.T, s Subject) {
		hooked, known := s.hooked[s.mapType]
		if known && !hooked {
			return // the refusal was tested before
		}
		if hooked || s.mode == mapwatch.ModeScan {
			run(t, s)
			return
		}
		p, m := s.create(t, 4, 4, 4)
		w, err := s.Kernel.Watch([]mapwatch.Map{m}, mapwatch.Options{Mode: s.mode})
		s.hooked[s.mapType] = err == nil
		if err == nil {
			must(t, w.Close())
			run(t, s)
			return
		}
		wantError(t, "watch of a map of a type that cannot be captured", err, mapwatch.ErrUnsupported)
		if !strings.Contains(err.Error(), p.Target()) {
			t.Errorf("the error does not name the map: %v", err)
		}
		hash := s
		hash.mapType = mapwatch.TypeHash
		_, beside := hash.create(t, 4, 4, 4)
		w, err = s.Kernel.Watch([]mapwatch.Map{m, beside}, mapwatch.Options{})
		must(t, err)
		defer w.Close()
		if mode, reason := w.Capture(0); mode == s.mode || reason.Text == "" {
			t.Errorf("auto captures by %s, reason %q, where %s was refused: %v", mode, reason, s.mode, errors.Unwrap(err))
		}
		if mode, _ := w.Capture(1); mode == mapwatch.ModeScan || mode != w.Mode() {
			t.Errorf("the hash map beside is captured by %s, and the best of both by %s", mode, w.Mode())
		}
	}
}

// watchOfEachType: Capture returns for each map what Mode returns for the best
// one.
func watchOfEachType(t *testing.T, s Subject) {
	_, m := s.create(t, 4, 4, 4)
	w, err := s.Kernel.Watch([]mapwatch.Map{m}, mapwatch.Options{})
	must(t, err)
	defer w.Close()
	mode, reason := w.Capture(0)
	if mode != w.Mode() {
		t.Errorf("the map is captured by %s and the best of one by %s", mode, w.Mode())
	}
	if mode != mapwatch.ModeFexit && reason.Text == "" {
		t.Errorf("captured by %s, and no reason why not by a better way", mode)
	}
}

// successor replaces p's map by a new one and opens it.
func (s Subject) successor(t *testing.T, p Program) (Program, mapwatch.Map) {
	t.Helper()
	next := p.Replace(t)
	return next, s.open(t, next.Target())
}

// untilRescan receives batches until a rescan of map i is requested.
func (w *watching) untilRescan(t *testing.T, i int) {
	t.Helper()
	for !slices.Contains(w.rescan, i) {
		w.next(t)
	}
	w.rescan = nil
}

func replaceAsksForRescan(t *testing.T, s Subject) {
	_, m0 := s.create(t, 4, 4, 16)
	p1, m1 := s.create(t, 4, 4, 16)
	w := s.watch(t, mapwatch.Options{}, m0, m1)
	w.sync(t)
	w.rescan = nil
	_, next := s.successor(t, p1)
	must(t, w.Replace(1, next))
	w.untilRescan(t, 1)
	must(t, m1.Close())
	apply(t, next, update(s.key(4, 1), value(4, 1)))
	w.sync(t)
	if slices.Contains(w.rescan, 0) {
		t.Error("the map beside is to be scanned, too")
	}
	if err := w.Replace(1, m0); err == nil {
		t.Error("a map is watched twice")
	}
	if err := w.Replace(1, stranger{}); err == nil {
		t.Error("a map of another kernel is watched")
	}
}

func replaceRefusesOtherShapes(t *testing.T, s Subject) {
	_, m := s.create(t, 4, 4, 16)
	w := s.watch(t, mapwatch.Options{}, m)
	for _, shape := range []mapwatch.Shape{
		{Type: mapwatch.TypeHash, KeyBytes: 8, ValueBytes: 4, MaxEntries: 16},
		{Type: mapwatch.TypeHash, KeyBytes: 4, ValueBytes: 8, MaxEntries: 16},
		{Type: mapwatch.TypeArray, KeyBytes: 4, ValueBytes: 4, MaxEntries: 16},
	} {
		other := s.open(t, s.Create(t, shape).Target())
		wantError(t, "a map of another shape", w.Replace(0, other), mapwatch.ErrUnsupported)
	}
	larger := s.open(t, s.Create(t, mapwatch.Shape{KeyBytes: 4, ValueBytes: 4, MaxEntries: 32}).Target())
	must(t, w.Replace(0, larger))
	w.untilRescan(t, 0)
}

// replaceFollows: the new map is captured and the old one is not.
func replaceFollows(t *testing.T, s Subject) {
	p, m := s.create(t, 4, 4, 16)
	w := s.watch(t, mapwatch.Options{}, m)
	must(t, p.Update(s.key(4, 1), value(4, 1)))
	w.sync(t)
	for round := range 3 {
		next, opened := s.successor(t, p)
		must(t, w.Replace(0, opened))
		w.untilRescan(t, 0)
		w.sync(t)
		before := w.Counts(0)
		w.changes = nil
		must(t, p.Update(s.key(4, 2), value(4, 2)))
		must(t, next.Update(s.key(4, 3), value(4, round)))
		apply(t, opened, update(s.key(4, 4), value(4, 4)))
		w.sync(t)
		if len(w.changes) != 1 || !bytes.Equal(w.changes[0].Key, s.key(4, 3)) {
			t.Errorf("round %d: %d changes, want the one of the new map", round, len(w.changes))
		}
		if after := w.Counts(0); after.Captured != before.Captured+1 || after.Own != before.Own+1 {
			t.Errorf("round %d: counts are %+v, were %+v", round, after, before)
		}
		p = next
	}
}
