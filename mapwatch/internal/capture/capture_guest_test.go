//go:build guest

package capture_test

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/features"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/internal/capture"
)

func TestCaptureOperations(t *testing.T) {
	h := openTestHost(t)
	m, opened := newTestMap(t, h, 4, 4, 4)
	other, _ := newTestMap(t, h, 4, 4, 4)
	w := startTestWatch(t, h, mapwatch.Options{Mode: mapwatch.ModeFexit}, opened)
	if w.Mode() != mapwatch.ModeFexit || w.Reason().Text != "" {
		t.Errorf("mode %q, reason %q", w.Mode(), w.Reason().Text)
	}

	must(t, m.Update(key32(1), key32(11), ebpf.UpdateNoExist))
	w.want("insert", "0 update 00000001=0000000b")
	must(t, m.Update(key32(1), key32(12), ebpf.UpdateExist))
	w.want("overwrite", "0 update 00000001=0000000c")
	must(t, m.Delete(key32(1)))
	w.want("delete", "0 delete 00000001")

	keys, values := [][4]byte{{1}, {2}, {3}, {4}}, [][4]byte{{11}, {12}, {13}, {14}}
	_, err := m.BatchUpdate(keys, values, nil)
	must(t, err)
	w.want("batch update", "0 update 01000000=0b000000", "0 update 02000000=0c000000",
		"0 update 03000000=0d000000", "0 update 04000000=0e000000")

	mustFail(t, m.Update(key32(9), key32(9), ebpf.UpdateAny), unix.E2BIG)
	mustFail(t, m.Update(keys[0], keys[0], ebpf.UpdateNoExist), ebpf.ErrKeyExist)
	mustFail(t, m.Update(key32(9), key32(9), ebpf.UpdateExist), ebpf.ErrKeyNotExist)
	mustFail(t, m.Delete(key32(9)), ebpf.ErrKeyNotExist)
	failed := uint64(4)
	var value [4]byte
	lookupAndDelete := hasLookupAndDelete(m)
	if lookupAndDelete {
		failed++ // the call above has failed
	}
	w.want("failed operations")
	if got := w.Counts(0); got.Failed != failed {
		t.Errorf("counts %+v, want %d failed", got, failed)
	}

	if lookupAndDelete {
		must(t, m.LookupAndDelete(keys[0], &value))
	} else {
		must(t, m.Delete(keys[0]))
	}
	w.want("lookup and delete", "0 delete 01000000")
	_, err = m.BatchDelete(keys[1:3], nil)
	must(t, err)
	w.want("batch delete", "0 delete 02000000", "0 delete 03000000")

	var cursor ebpf.MapBatchCursor
	if _, err := m.BatchLookup(&cursor, make([][4]byte, 4), make([][4]byte, 4), nil); !errors.Is(err, ebpf.ErrKeyNotExist) {
		t.Fatal(err)
	}
	w.want("batch lookup")
	if len(w.rescan) != 0 {
		t.Errorf("rescan of %v after a batch lookup", w.rescan)
	}
	cursor = ebpf.MapBatchCursor{}
	if _, err := m.BatchLookupAndDelete(&cursor, make([][4]byte, 4), make([][4]byte, 4), nil); !errors.Is(err, ebpf.ErrKeyNotExist) {
		t.Fatal(err)
	}
	w.want("batch lookup and delete")
	if !slices.Equal(w.rescan, []int{0}) {
		t.Errorf("rescan of %v after a batch lookup and delete, want [0]", w.rescan)
	}

	must(t, other.Put(key32(1), key32(1)))
	must(t, other.Delete(key32(1)))
	w.want("another map")
	if got := w.Counts(0); got.Captured != 11 || got.Own != 0 || got.Dropped != 0 || got.Missed != 0 {
		t.Errorf("counts %+v, want 11 captured", got)
	}
}

// TestCaptureSharedPlace: the IDs of three maps have the same low bits. Two of them are watched.
func TestCaptureSharedPlace(t *testing.T) {
	h := openTestHost(t)
	m, opened := newTestMap(t, h, 4, 4, 4)
	maps, watched := []*ebpf.Map{m}, []mapwatch.Map{opened}
	for len(maps) < 3 {
		next, err := ebpf.NewMap(&ebpf.MapSpec{Type: ebpf.Hash, KeySize: 4, ValueSize: 4, MaxEntries: 4})
		must(t, err)
		info, err := next.Info()
		must(t, err)
		if id, _ := info.ID(); uint32(id)%capture.PlaceCount != opened.Shape().ID%capture.PlaceCount {
			must(t, next.Close())
			continue
		}
		defer next.Close()
		maps, watched = append(maps, next), append(watched, openTestMap(t, h, next))
	}
	w := startTestWatch(t, h, mapwatch.Options{Mode: mapwatch.ModeFexit}, watched[:2]...)
	for i, m := range maps {
		must(t, m.Put(key32(uint32(i)), key32(7)))
	}
	w.want("writes", "0 update 00000000=00000007", "1 update 00000001=00000007")
}

// TestCaptureSelfTests: this kernel's verifier accepts the programs for each type of map, and they
// pass the self-test. Not all kernels have hooks for tries; TestCaptureTypes has those.
func TestCaptureSelfTests(t *testing.T) {
	h := openTestHost(t)
	var maps []mapwatch.Map
	for _, mapType := range append(typesHere(t), mapwatch.TypePerCPUHash, mapwatch.TypeLRUPerCPUHash, mapwatch.TypePerCPUArray) {
		if mapType != mapwatch.TypeLPMTrie {
			_, opened := newTypedMap(t, h, mapType, 1000)
			maps = append(maps, opened)
		}
	}
	for _, mode := range []mapwatch.Mode{mapwatch.ModeFexit, mapwatch.ModeFentry} {
		w, err := h.Watch(maps, mapwatch.Options{Mode: mode})
		must(t, err)
		for i, m := range maps {
			if got, reason := w.Capture(i); got != mode || strings.Contains(reason.Text, "by the scan only") {
				t.Errorf("%s by %s: captured by %s: %s", m.Shape().Type, mode, got, reason)
			}
		}
		must(t, w.Close())
	}
}

// hasLookupAndDelete reports whether the kernel has the operation for hash maps
// (5.14). It tries with a missing key.
func hasLookupAndDelete(m *ebpf.Map) bool {
	return !errors.Is(m.LookupAndDelete(make([]byte, m.KeySize()), make([]byte, m.ValueSize())), ebpf.ErrNotSupported)
}

// TestCaptureFentryTouches: before an update its result is unknown. A delete is
// captured after it.
func TestCaptureFentryTouches(t *testing.T) {
	h := openTestHost(t)
	m, opened := newTestMap(t, h, 4, 4, 4)
	lookupAndDelete := hasLookupAndDelete(m)
	w := startTestWatch(t, h, mapwatch.Options{Mode: mapwatch.ModeFentry}, opened)
	if w.Mode() != mapwatch.ModeFentry {
		t.Errorf("mode %q", w.Mode())
	}
	must(t, m.Put(key32(1), key32(1)))
	mustFail(t, m.Update(key32(1), key32(2), ebpf.UpdateNoExist), ebpf.ErrKeyExist)
	must(t, m.Delete(key32(1)))
	must(t, m.Put(key32(2), key32(2)))
	var value [4]byte
	if lookupAndDelete {
		must(t, m.LookupAndDelete(key32(2), &value))
	} else {
		must(t, m.Delete(key32(2)))
	}
	w.want("fentry", "0 touch 00000001", "0 touch 00000001", "0 delete 00000001", "0 touch 00000002", "0 delete 00000002")

	ops := []mapwatch.Op{{Key: key32(3), Value: key32(3)}, {Key: key32(3), Delete: true}}
	opened.Apply(ops)
	must(t, errors.Join(ops[0].Err, ops[1].Err))
	w.want("own applies")
	if got := w.Counts(0); got.Own != 2 || got.Captured != 5 {
		t.Errorf("counts %+v, want 5 captured and 2 own", got)
	}
}

func TestCaptureSizes(t *testing.T) {
	h := openTestHost(t)
	type shaped struct {
		keyBytes, valueBytes int
		kind                 mapwatch.Kind
		m                    *ebpf.Map
	}
	// The longest record has 32 KiB: a head of 40 bytes, the longest key, the
	// value, and room for a name of 16 bytes.
	all := []shaped{
		{keyBytes: 1, valueBytes: 1, kind: mapwatch.Updated},
		{keyBytes: 512, valueBytes: 8, kind: mapwatch.Updated},
		{keyBytes: 13, valueBytes: 77, kind: mapwatch.Updated},
		{keyBytes: 4, valueBytes: 32<<10 - 40 - 512 - 16, kind: mapwatch.Updated},
		{keyBytes: 4, valueBytes: 32<<10 - 40 - 512 - 16 + 1, kind: mapwatch.Touched},
		{keyBytes: 512, valueBytes: 64 << 10, kind: mapwatch.Touched},
	}
	var maps []mapwatch.Map
	for i := range all {
		m, opened := newTestMap(t, h, all[i].keyBytes, all[i].valueBytes, 4)
		all[i].m = m
		maps = append(maps, opened)
	}
	w := startTestWatch(t, h, mapwatch.Options{Mode: mapwatch.ModeFexit}, maps...)
	for i, s := range all {
		key, value := make([]byte, s.keyBytes), make([]byte, s.valueBytes)
		for j := range key {
			key[j] = byte(j + i)
		}
		for j := range value {
			value[j] = byte(j * 7)
		}
		must(t, s.m.Put(key, value))
		w.sync()
		if len(w.changes) != 1 {
			t.Fatalf("%d+%d bytes: %d changes", s.keyBytes, s.valueBytes, len(w.changes))
		}
		c := w.changes[0]
		w.changes = nil
		if c.Map != i || c.Kind != s.kind || !bytes.Equal(c.Key, key) {
			t.Errorf("%d+%d bytes: map %d, kind %d, key of %d bytes", s.keyBytes, s.valueBytes, c.Map, c.Kind, len(c.Key))
		}
		if s.kind == mapwatch.Updated && !bytes.Equal(c.Value, value) {
			t.Errorf("%d+%d bytes: another value", s.keyBytes, s.valueBytes)
		}
		if s.kind == mapwatch.Touched && c.Value != nil {
			t.Errorf("%d+%d bytes: touched with a value", s.keyBytes, s.valueBytes)
		}
	}
}

// TestCaptureValuesWithKernelFieldsTouch: the raw value of a map with a timer
// contains a kernel pointer, which system calls hide. The kernel knows such
// maps by their BTF, which these maps have.
func TestCaptureValuesWithKernelFieldsTouch(t *testing.T) {
	h := openTestHost(t)
	objects := newWriters(t)
	w := startTestWatch(t, h, mapwatch.Options{Mode: mapwatch.ModeFexit},
		openTestMap(t, h, objects.HashedAlarms), openTestMap(t, h, objects.Pairs), openTestMap(t, h, objects.Target))
	must(t, objects.HashedAlarms.Put(key32(1), make([]byte, objects.HashedAlarms.ValueSize())))
	// PREEMPT_RT refuses programs that use a timer, but still treats the field as one.
	if features.HaveProgramHelper(ebpf.XDP, asm.FnTimerInit) == nil {
		w.want("value with a timer", "0 touch 00000001")
	} else { // before 5.15 these are ordinary bytes
		w.want("value without a timer", "0 update 00000001=00000000000000000000000000000000")
	}
	must(t, objects.Pairs.Put(key32(1), make([]byte, 8)))
	w.want("plain struct", "1 update 00000001=0000000000000000")
	must(t, objects.Target.Put(make([]byte, 8), make([]byte, 8)))
	w.want("integer", "2 update 0000000000000000=0000000000000000")
}

// TestCaptureTenThousandKeys writes as fast as the system call allows. No
// record may be lost, invented or out of order.
func TestCaptureTenThousandKeys(t *testing.T) {
	const keys = 10_000
	h := openTestHost(t)
	m, opened := newTestMap(t, h, 4, 4, keys)
	w := startTestWatch(t, h, mapwatch.Options{Mode: mapwatch.ModeFexit}, opened)
	for i := range uint32(keys) {
		must(t, m.Put(key32(i), key32(^i)))
	}
	w.sync()
	counts := w.Counts(0)
	if got := counts.Captured + counts.Missed + counts.Dropped; got != keys {
		t.Errorf("counts %+v add up to %d, want %d", counts, got, keys)
	}
	if len(w.changes) != int(counts.Captured) {
		t.Errorf("%d changes, %d captured", len(w.changes), counts.Captured)
	}
	last := int64(-1)
	for _, c := range w.changes {
		n := int64(c.Key[0])<<24 | int64(c.Key[1])<<16 | int64(c.Key[2])<<8 | int64(c.Key[3])
		if n <= last || !bytes.Equal(c.Value, key32(^uint32(n))) {
			t.Fatalf("after key %d: %s", last, describe(c))
		}
		last = n
	}
}

func TestCaptureOverflowAsksForRescan(t *testing.T) {
	const updates = 2000
	h := openTestHost(t)
	m, opened := newTestMap(t, h, 4, 256, updates)
	quiet, quietOpened := newTestMap(t, h, 4, 4, 4)
	w := startTestWatch(t, h, mapwatch.Options{Mode: mapwatch.ModeFexit, RingBytes: unix.Getpagesize(), Queue: 1}, quietOpened, opened)
	// Without a reader of Batches, the queue fills, and then the ring.
	for i := range uint32(updates) {
		must(t, m.Put(key32(i), make([]byte, 256)))
	}
	w.untilRescan(1)
	w.sync()
	counts := w.Counts(1)
	if counts.Dropped == 0 || counts.Captured+counts.Dropped+counts.Missed != updates {
		t.Errorf("counts %+v do not add up to %d", counts, updates)
	}
	if len(w.changes) != int(counts.Captured) {
		t.Errorf("%d changes, %d captured", len(w.changes), counts.Captured)
	}
	if counts.Missed == 0 && slices.Contains(w.rescan, 0) {
		t.Error("rescan of a map that lost nothing")
	}
	// Captures continue after that.
	w.changes = nil
	must(t, quiet.Put(key32(1), key32(2)))
	w.want("after the overflow", "0 update 00000001=00000002")
}

// TestCaptureWakesFromIdle: without a Barrier the reader sleeps, and the first
// record wakes it.
func TestCaptureWakesFromIdle(t *testing.T) {
	h := openTestHost(t)
	m, opened := newTestMap(t, h, 4, 4, 4)
	w := startTestWatch(t, h, mapwatch.Options{Mode: mapwatch.ModeFexit}, opened)
	for i := range uint32(3) {
		select {
		case batch := <-w.Batches():
			t.Fatalf("a batch of %d changes although nothing changed", len(batch.Changes))
		case <-time.After(3 * capture.IdleWait):
		}
		before := h.Now()
		must(t, m.Put(key32(i), key32(i)))
		batch := w.next()
		late := time.Duration(h.Now() - before)
		t.Logf("change %d was seen after %v", i, late)
		// The self-test in Watch checks that a record wakes the reader.
		if len(batch.Changes) != 1 {
			t.Errorf("%d changes after %v", len(batch.Changes), late)
		}
		if c := batch.Changes[0]; c.Captured < before || c.Captured > h.Now() {
			t.Errorf("captured at %d, not after %d", c.Captured, before)
		}
	}
}

// TestCaptureBarriers prints how long a Barrier takes. There is no limit to
// test, because a grace period has none.
func TestCaptureBarriers(t *testing.T) {
	h := openTestHost(t)
	_, opened := newTestMap(t, h, 4, 4, 4)
	for _, mode := range []mapwatch.Mode{mapwatch.ModeFexit, mapwatch.ModeFentry, mapwatch.ModeScan} {
		w := startTestWatch(t, h, mapwatch.Options{Mode: mode}, opened)
		took := make([]time.Duration, 200)
		for i := range took {
			before := h.Now()
			w.sync()
			took[i] = time.Duration(h.Now() - before)
		}
		slices.Sort(took)
		t.Logf("%s: of 200 barriers the median took %v, the slowest %v", mode, took[100], took[199])
	}
}

// TestCaptureBarrierUnderLoad: another thread writes without a pause, so that
// the ring is never empty.
func TestCaptureBarrierUnderLoad(t *testing.T) {
	h := openTestHost(t)
	m, opened := newTestMap(t, h, 4, 4, 4)
	w := startTestWatch(t, h, mapwatch.Options{Mode: mapwatch.ModeFexit}, opened)
	stop, stopped := make(chan struct{}), make(chan error)
	go func() {
		for i := uint32(0); ; i++ {
			select {
			case <-stop:
				stopped <- nil
				return
			default:
			}
			if err := m.Put(key32(i%4), key32(i)); err != nil {
				stopped <- err
				return
			}
		}
	}()
	for range 50 {
		w.sync()
	}
	close(stop)
	for {
		select {
		case batch := <-w.Batches():
			w.note(batch)
			continue
		case err := <-stopped:
			must(t, err)
		}
		break
	}
	w.sync()
	if got := w.Counts(0).Captured; int(got) != len(w.changes) {
		t.Errorf("%d changes, %d captured", len(w.changes), got)
	}
}

func TestCaptureClose(t *testing.T) {
	h := openTestHost(t)
	m, opened := newTestMap(t, h, 4, 4, 4)
	w, err := h.Watch([]mapwatch.Map{opened}, mapwatch.Options{Mode: mapwatch.ModeAuto})
	must(t, err)
	if w.Mode() != mapwatch.ModeFexit {
		t.Errorf("auto chose %s: %s", w.Mode(), w.Reason().Text)
	}
	must(t, m.Put(key32(1), key32(1)))
	must(t, w.Close())
	must(t, w.Close())
	for range w.Batches() {
	}
	must(t, m.Put(key32(2), key32(2)))
	if got := w.Counts(0); got.Captured != 1 {
		t.Errorf("counts after Close %+v", got)
	}
	w.Barrier()
}

func TestWatchRefusesMaps(t *testing.T) {
	h, other := openTestHost(t), openTestHost(t)
	m, opened := newTestMap(t, h, 4, 4, 4)
	if _, err := h.Watch([]mapwatch.Map{opened, openTestMap(t, h, m)}, mapwatch.Options{}); err == nil {
		t.Error("the same map twice")
	}
	if _, err := other.Watch([]mapwatch.Map{opened}, mapwatch.Options{}); err == nil {
		t.Error("another host's map")
	}
}
