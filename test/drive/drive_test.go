//go:build linux

package drive

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/cilium/ebpf"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/need"
)

const drivenKeyBytes, drivenValueBytes = 16, 64

// drivenPatience limits each wait for records. They arrive at once, unless the
// machine is busy.
const drivenPatience = 10 * time.Minute

// openDriven returns a Host with an open, empty map.
func openDriven(t testing.TB, maxEntries int) (*Host, mapwatch.Map) {
	t.Helper()
	need.Root(t)
	need.Kernel(t, 6, 16)
	program, err := ebpf.NewMap(&ebpf.MapSpec{Type: ebpf.Hash, KeySize: drivenKeyBytes, ValueSize: drivenValueBytes, MaxEntries: uint32(maxEntries)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { program.Close() })
	info, err := program.Info()
	if err != nil {
		t.Fatal(err)
	}
	id, _ := info.ID()
	d, err := Open()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := d.Close(); err != nil {
			t.Error(err)
		}
	})
	m, err := d.Host.Open(fmt.Sprintf("id:%d", id))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { m.Close() })
	return d, m
}

func watchDriven(t testing.TB, d *Host, m mapwatch.Map, options mapwatch.Options) mapwatch.Watch {
	t.Helper()
	w, err := d.Watch([]mapwatch.Map{m}, options)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := w.Close(); err != nil {
			t.Error(err)
		}
	})
	return w
}

// drivenWrite returns the key and value of one write.
func drivenWrite(n, keys uint64) (key, value []byte) {
	key = append(binary.NativeEndian.AppendUint64(nil, n%keys), make([]byte, drivenKeyBytes-8)...)
	return key, bytes.Repeat(binary.NativeEndian.AppendUint64(nil, n), drivenValueBytes/8)
}

// nextBatch fails the test if no batch arrives.
func nextBatch(t testing.TB, w mapwatch.Watch) mapwatch.Batch {
	t.Helper()
	select {
	case batch := <-w.Batches():
		return batch
	case <-time.After(drivenPatience):
		t.Fatalf("no batch came in %v; counts: %+v", drivenPatience, w.Counts(0))
		return mapwatch.Batch{}
	}
}

// TestRecords: each write has one record with its key and value, in
// order.
func TestRecords(t *testing.T) {
	const writes, keys = 10_000, 1000
	d, m := openDriven(t, keys)
	w := watchDriven(t, d, m, mapwatch.Options{})
	if err := d.Write(t.Context(), writes, keys); err != nil {
		t.Fatal(err)
	}
	if n := d.Written(); n != writes {
		t.Errorf("Written is %d after %d writes", n, writes)
	}
	for n := uint64(0); n < writes; {
		for _, c := range nextBatch(t, w).Changes {
			key, value := drivenWrite(n, keys)
			if c.Map != 0 || c.Kind != mapwatch.Updated || !bytes.Equal(c.Key, key) || !bytes.Equal(c.Value, value) {
				t.Fatalf("change %d is %+v", n, c)
			}
			if n++; n > writes {
				t.Fatalf("more than %d changes", writes)
			}
		}
	}
	if got, want := w.Counts(0), (mapwatch.Counts{Captured: writes}); got != want {
		t.Errorf("counts are %+v, want %+v", got, want)
	}
	for n := uint64(writes - keys); n < writes; n++ {
		key, value := drivenWrite(n, keys)
		if got, err := m.Lookup(key); err != nil || !bytes.Equal(got, value) {
			t.Fatalf("key %d holds %x, %v; want %x", n%keys, got, err, value)
		}
	}
}

// TestDrops: records that find the ring full are counted and answered by
// a rescan.
func TestDrops(t *testing.T) {
	const keys = 1000
	d, m := openDriven(t, keys)
	w := watchDriven(t, d, m, mapwatch.Options{RingBytes: 64 << 10, Queue: 1})
	writes := uint64(0)
	for w.Counts(0).Dropped == 0 {
		if writes > 1<<20 {
			t.Fatalf("nothing was dropped of %d writes that nobody read", writes)
		}
		if err := d.writeLocked(runWrites, keys); err != nil { // no other goroutine writes
			t.Fatal(err)
		}
		writes = d.Written()
	}
	counts := w.Counts(0)
	if counts.Captured+counts.Dropped != writes {
		t.Errorf("counts are %+v after %d writes", counts, writes)
	}
	read, rescan := uint64(0), false
	for read < counts.Captured || !rescan {
		batch := nextBatch(t, w)
		read += uint64(len(batch.Changes))
		rescan = rescan || len(batch.Rescan) == 1 && batch.Rescan[0] == 0
	}
	if read != counts.Captured {
		t.Errorf("%d changes of %d records", read, counts.Captured)
	}
}

// TestFailedWrites: a write that the map refuses has no record.
func TestFailedWrites(t *testing.T) {
	d, m := openDriven(t, 10)
	w := watchDriven(t, d, m, mapwatch.Options{})
	if err := d.Write(t.Context(), 25, 25); err != nil {
		t.Fatal(err)
	}
	if got, want := w.Counts(0), (mapwatch.Counts{Captured: 10, Failed: 15}); got != want {
		t.Errorf("counts are %+v, want %+v", got, want)
	}
}

// TestWaitsForRoom: waiting for room in the ring loses no record.
func TestWaitsForRoom(t *testing.T) {
	const writes, keys = 20_000, 100
	d, m := openDriven(t, keys)
	w := watchDriven(t, d, m, mapwatch.Options{RingBytes: 128 << 10, Queue: 1})
	written := make(chan error, 1)
	go func() { written <- d.Write(t.Context(), writes, keys) }()
	for read := 0; read < writes; {
		read += len(nextBatch(t, w).Changes)
	}
	if err := <-written; err != nil {
		t.Fatal(err)
	}
	if counts := w.Counts(0); counts.Dropped != 0 || counts.Captured != writes {
		t.Errorf("counts are %+v", counts)
	}
}

// TestRing: the raw ring has the same records.
func TestRing(t *testing.T) {
	const writes, keys, headBytes = 300, 7, 40
	d, m := openDriven(t, keys)
	ring, err := d.Ring(m, 1<<20)
	if err != nil {
		t.Fatal(err)
	}
	if err := d.Write(t.Context(), writes, keys); err != nil {
		t.Fatal(err)
	}
	ring.SetDeadline(time.Now().Add(drivenPatience))
	for n := range uint64(writes) {
		record, err := ring.Read()
		if err != nil {
			t.Fatal(err)
		}
		key, value := drivenWrite(n, keys)
		if want := append(key, value...); !bytes.Equal(record.RawSample[headBytes:], want) {
			t.Fatalf("record %d is %x, want %x", n, record.RawSample[headBytes:], want)
		}
	}
}

func TestRefusals(t *testing.T) {
	d, m := openDriven(t, 10)
	if err := d.Write(t.Context(), 1, 1); err == nil {
		t.Error("Write before Watch works")
	}
	w := watchDriven(t, d, m, mapwatch.Options{})
	if _, err := d.Watch([]mapwatch.Map{m}, mapwatch.Options{}); err == nil {
		t.Error("a second Watch works")
	}
	if err := w.Replace(0, m); !errors.Is(err, mapwatch.ErrUnsupported) {
		t.Errorf("Replace: %v", err)
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	if err := d.Write(t.Context(), 1, 1); err == nil {
		t.Error("Write after Close works")
	}
}

// TestSingleChangeWakes: after a change that came alone, the next one wakes the reader again. It
// does not wait for the reader to poll.
func TestSingleChangeWakes(t *testing.T) {
	d, m := openDriven(t, 1)
	w := watchDriven(t, d, m, mapwatch.Options{Poll: time.Nanosecond}) // no two changes are closer
	for n := range 200 {
		id, err := d.Arm(1)
		if err != nil {
			t.Fatal(err)
		}
		program, err := ebpf.NewProgramFromID(id)
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(Fire(program), program.Close()); err != nil {
			t.Fatal(err)
		}
		for len(nextBatch(t, w).Changes) == 0 {
		}
		var idle uint32
		if err := d.collection.Variables[driveVarReaderIdle].Get(&idle); err != nil || idle == 0 {
			t.Fatalf("after change %d, programs do not wake the reader (%v)", n, err)
		}
	}
}
