//go:build linux

package capture

import (
	"encoding/binary"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// newMemoryRing returns a ring that this process writes instead of the kernel.
func newMemoryRing(t *testing.T, size int) *ring {
	t.Helper()
	r := &ring{consumed: new(uint64), produced: new(uint64), data: make([]byte, 2*size), mask: uint64(size - 1), epoll: -1, waker: -1}
	t.Cleanup(func() {
		if err := r.close(); err != nil {
			t.Error(err)
		}
	})
	if err := r.openEpoll(); err != nil {
		t.Fatal(err)
	}
	return r
}

// put adds a record with these bits in its head and returns the head. No record
// of these tests crosses the end of the ring.
func (r *ring) put(data string, bits uint32) []byte {
	head := r.data[*r.produced&r.mask:]
	binary.NativeEndian.PutUint32(head, uint32(len(data))|bits)
	copy(head[ringHeadBytes:], data)
	*r.produced += ringHeadBytes + uint64(len(data)+7)&^7
	return head
}

// TestRingLeavesBusyRecords: an uncommitted record blocks the records after it,
// but neither the reader's goroutine nor a goroutine that calls wake.
func TestRingLeavesBusyRecords(t *testing.T) {
	r := newMemoryRing(t, 64)
	want := func(want string) {
		t.Helper()
		got := r.peek(r.end())
		if string(got) != want || (got == nil) != (want == "") {
			t.Fatalf("got record %q, want %q", got, want)
		}
	}
	want("")
	for range 5 { // more than once around the ring
		r.put("first", 0)
		r.put("never", ringDiscardBit)
		busy := r.put("second", ringBusyBit)
		r.put("third", 0)
		want("first")
		r.skip()
		want("")
		r.wake()
		if woken, err := r.wait(time.Hour); woken || err != nil {
			t.Fatalf("woken by a record: %t, error %v", woken, err)
		}
		want("")
		binary.NativeEndian.PutUint32(busy, uint32(len("second")))
		want("second")
		r.skip()
		want("third")
		r.skip()
		want("")
		if n := r.available(); n != 0 {
			t.Fatalf("%d bytes are left", n)
		}
	}
}

// TestRingWaits: short and long waits end in time, and by a wake from before or
// during them.
func TestRingWaits(t *testing.T) {
	r := newMemoryRing(t, 64)
	for _, most := range []time.Duration{time.Millisecond, 50 * time.Millisecond} {
		for range 2 { // the second one after a deadline that has passed
			began := time.Now()
			if woken, err := r.wait(most); woken || err != nil || time.Since(began) < most {
				t.Fatalf("wait %v: woken %t after %v, error %v", most, woken, time.Since(began), err)
			}
		}
	}
	for range 100 {
		go r.wake()
		if woken, err := r.wait(time.Hour); woken || err != nil {
			t.Fatalf("woken by a record: %t, error %v", woken, err)
		}
	}
}

// TestShortWaitKeepsNoProcessor checks that even the shortest wait uses the Go runtime's poller. If it blocked in a system call or
// spun, a host with one CPU would handle no packet of another member meanwhile.
func TestShortWaitKeepsNoProcessor(t *testing.T) {
	r := newMemoryRing(t, 64)
	var stop atomic.Bool
	var reader sync.WaitGroup
	defer reader.Wait()
	defer stop.Store(true)
	reader.Go(func() {
		for !stop.Load() {
			if _, err := r.wait(time.Nanosecond); err != nil {
				t.Error(err)
				return
			}
		}
	})
	stacks := make([]byte, 1<<20)
	for range 1000 {
		for stack := range strings.SplitSeq(string(stacks[:runtime.Stack(stacks, true)]), "\n\n") {
			if strings.Contains(stack, "[IO wait") && strings.Contains(stack, t.Name()) {
				return
			}
		}
		time.Sleep(time.Millisecond)
	}
	t.Fatal("the reader never waited in the runtime's poller")
}

// TestRingHold: a record leaves a pinned ring when it and all earlier ones are released, and not
// after the ring was closed.
func TestRingHold(t *testing.T) {
	r := newMemoryRing(t, 128)
	for _, record := range []string{"handled", "first", "second", "third"} {
		r.put(record, 0)
	}
	r.startHold(16)
	var spans []*ringSpan
	for _, want := range []string{"first", "second", "third"} {
		if got := r.peek(r.end()); string(got) != want {
			t.Fatalf("got record %q, want %q", got, want)
		}
		r.skip()
		spans = append(spans, r.hold.add(r.at))
	}
	release := func(span int, want uint64) {
		t.Helper()
		if r.hold.release(spans[span]); r.released() != want {
			t.Fatalf("after span %d, the ring is released up to %d, want %d", span, r.released(), want)
		}
	}
	release(1, 16)
	release(0, 48)
	r.hold.close()
	release(2, 48)
}
