//go:build guest

package capture_test

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/btf"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/internal/capture"
)

// Files with this build tag have tests that need root and trampolines. They run
// in an emulated machine or on any host that allows trampolines, and are never
// skipped.

// guestPatience limits every wait. Everything arrives within milliseconds,
// except under emulation.
const guestPatience = 10 * time.Minute

// sharedKernelBTF saves parsing the kernel's types again, which is half the time of a Watch under
// emulation.
var sharedKernelBTF = btf.NewCache()

// captureHost returns the capture.Host inside h, which the public API does not expose.
func captureHost(h *mapwatch.Host) *capture.Host {
	field := reflect.ValueOf(h).Elem().FieldByName("capture")
	return reflect.NewAt(field.Type(), field.Addr().UnsafePointer()).Interface().(*capture.Host)
}

// internals returns the capture.Watch that a watch with hooks embeds.
func internals(w mapwatch.Watch) *capture.Watch {
	return w.(interface{ Self() *capture.Watch }).Self()
}

func openTestHost(t testing.TB) *mapwatch.Host {
	t.Helper()
	h, err := mapwatch.OpenHost()
	if err != nil {
		t.Fatal(err)
	}
	captureHost(h).KernelBTF = sharedKernelBTF
	t.Cleanup(func() { h.Close() })
	return h
}

// newTestMap creates a hash map and opens it as the agent would.
func newTestMap(t testing.TB, h *mapwatch.Host, keyBytes, valueBytes, entries int) (*ebpf.Map, mapwatch.Map) {
	t.Helper()
	m, err := ebpf.NewMap(&ebpf.MapSpec{
		Type: ebpf.Hash, KeySize: uint32(keyBytes), ValueSize: uint32(valueBytes), MaxEntries: uint32(entries),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { m.Close() })
	return m, openTestMap(t, h, m)
}

func openTestMap(t testing.TB, h *mapwatch.Host, m *ebpf.Map) mapwatch.Map {
	t.Helper()
	info, err := m.Info()
	if err != nil {
		t.Fatal(err)
	}
	id, ok := info.ID()
	if !ok {
		t.Fatal("map has no ID")
	}
	opened, err := h.Open(fmt.Sprintf("id:%d", id))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { opened.Close() })
	return opened
}

// testWatch reads a Watch.
type testWatch struct {
	mapwatch.Watch
	t       testing.TB
	h       *mapwatch.Host
	changes []mapwatch.Change
	rescan  []int
	drained []int
	upto    int64
	release bool // release batches after noting them
}

func startTestWatch(t testing.TB, h *mapwatch.Host, options mapwatch.Options, maps ...mapwatch.Map) *testWatch {
	t.Helper()
	w, err := h.Watch(maps, options)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := w.Close(); err != nil {
			t.Error(err)
		}
	})
	return &testWatch{Watch: w, t: t, h: h}
}

// next receives one batch.
func (w *testWatch) next() mapwatch.Batch {
	w.t.Helper()
	select {
	case batch, ok := <-w.Batches():
		if !ok {
			w.t.Fatal("Batches was closed")
		}
		w.note(batch)
		return batch
	case <-time.After(guestPatience):
		w.t.Fatal("no batch came")
	}
	panic("unreachable")
}

func (w *testWatch) note(batch mapwatch.Batch) {
	if batch.Upto < w.upto {
		w.t.Errorf("Upto went back from %d to %d", w.upto, batch.Upto)
	}
	w.upto = batch.Upto
	for _, c := range batch.Changes {
		if w.release {
			c.Key, c.Value = bytes.Clone(c.Key), bytes.Clone(c.Value)
		}
		w.changes = append(w.changes, c)
	}
	for _, i := range batch.Rescan {
		if !slices.Contains(w.rescan, i) {
			w.rescan = append(w.rescan, i)
		}
	}
	for _, i := range batch.Drained {
		if !slices.Contains(batch.Rescan, i) {
			w.t.Errorf("drained %v, but rescan of %v", batch.Drained, batch.Rescan)
		}
		if !slices.Contains(w.drained, i) {
			w.drained = append(w.drained, i)
		}
	}
	if w.release {
		batch.Release()
	}
}

// sync receives batches until they have everything that was captured before the
// call.
func (w *testWatch) sync() {
	w.t.Helper()
	at := w.h.Now()
	w.Barrier()
	for w.upto < at {
		w.next()
	}
}

// untilRescan receives batches until one requests a rescan of the map.
func (w *testWatch) untilRescan(mapIndex int) {
	w.t.Helper()
	for !slices.Contains(w.rescan, mapIndex) {
		w.next()
	}
}

// take returns the changes since the last call, as text.
func (w *testWatch) take() []string {
	w.t.Helper()
	w.sync()
	var got []string
	for _, c := range w.changes {
		got = append(got, describe(c))
	}
	w.changes = nil
	return got
}

// want compares the changes since the last call.
func (w *testWatch) want(what string, want ...string) {
	w.t.Helper()
	if got := w.take(); !slices.Equal(got, want) {
		w.t.Errorf("%s:\n got %q\nwant %q", what, got, want)
	}
}

// describe returns a text for a change. Long keys and values are shortened.
func describe(c mapwatch.Change) string {
	kind := map[mapwatch.Kind]string{mapwatch.Updated: "update", mapwatch.Deleted: "delete", mapwatch.Touched: "touch", mapwatch.Evicted: "evict"}[c.Kind]
	if c.Value == nil {
		return fmt.Sprintf("%d %s %x", c.Map, kind, c.Key)
	}
	return fmt.Sprintf("%d %s %x=%x", c.Map, kind, c.Key, c.Value)
}

func key32(n uint32) []byte { return binary.BigEndian.AppendUint32(nil, n) }

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func mustFail(t testing.TB, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Fatalf("got error %v, want %v", err, want)
	}
}
