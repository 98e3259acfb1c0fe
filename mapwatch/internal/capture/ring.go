//go:build linux

package capture

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"sync/atomic"
	"time"
	"unsafe"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"
)

// ring reads a BPF_MAP_TYPE_RINGBUF as its only reader.
//
// It replaces ringbuf.Reader of cilium/ebpf v0.22, which spins on a record that
// its writer has reserved but not committed. If that writer was preempted, the
// spinning takes the CPU from it, and the reader cannot be interrupted.
//
// Only available and wake may run at the same time as other methods. No method
// may run after close.
type ring struct {
	consumed *uint64 // consumed is the consumer position in bytes, which the reader writes and the kernel reads.
	produced *uint64 // produced is the producer position in bytes, which the kernel writes.
	data     []byte  // data maps the ring twice in a row, so that a record that wraps around is contiguous.
	mask     uint64

	at   uint64    // at is the position of the first unread record. Without a hold, it equals *consumed.
	next uint64    // next is the position after the record that peek returned.
	hold *ringHold // hold delays the release of records. It is nil unless the capture is pinned.

	mappings [2][]byte
	epoll    int
	parked   *os.File  // parked wraps the epoll descriptor for the Go runtime's poller.
	deadline time.Time // deadline is the current read deadline of parked.
	waker    int
}

// The kernel puts struct bpf_ringbuf_hdr before each record. The high bits of its length are flags.
const (
	ringHeadBytes  = 8
	ringBusyBit    = 1 << 31 // BPF_RINGBUF_BUSY_BIT marks a record that is not committed yet.
	ringDiscardBit = 1 << 30 // BPF_RINGBUF_DISCARD_BIT marks a record that the reader must skip.
)

func openRing(m *ebpf.Map) (_ *ring, err error) {
	r := &ring{epoll: -1, waker: -1, mask: uint64(m.MaxEntries()) - 1}
	defer func() {
		if err != nil {
			err = errors.Join(err, r.close())
		}
	}()
	page := os.Getpagesize()
	if r.mappings[0], err = unix.Mmap(m.FD(), 0, page, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED); err != nil {
		return nil, fmt.Errorf("map the reader's position: %w", err)
	}
	if r.mappings[1], err = unix.Mmap(m.FD(), int64(page), page+2*int(m.MaxEntries()), unix.PROT_READ, unix.MAP_SHARED); err != nil {
		return nil, fmt.Errorf("map the records: %w", err)
	}
	r.consumed = (*uint64)(unsafe.Pointer(&r.mappings[0][0]))
	r.produced = (*uint64)(unsafe.Pointer(&r.mappings[1][0]))
	r.data = r.mappings[1][page:]
	r.at = atomic.LoadUint64(r.consumed)

	if err = r.openEpoll(); err != nil {
		return nil, err
	}
	// The ring is edge-triggered, because an uncommitted record keeps it readable and would make wait spin.
	return r, r.epollAdd(m.FD(), unix.EPOLLIN|unix.EPOLLET)
}

// openEpoll creates the epoll instance on which the reader waits, and the eventfd that wakes the reader.
func (r *ring) openEpoll() (err error) {
	if r.epoll, err = unix.EpollCreate1(unix.EPOLL_CLOEXEC); err != nil {
		return fmt.Errorf("epoll_create1: %w", err)
	}
	if err = unix.SetNonblock(r.epoll, true); err != nil { // os.NewFile uses the poller only for a non-blocking descriptor.
		return fmt.Errorf("prepare epoll for the runtime's poller: %w", err)
	}
	r.parked = os.NewFile(uintptr(r.epoll), "epoll")
	if r.waker, err = unix.Eventfd(0, unix.EFD_CLOEXEC|unix.EFD_NONBLOCK); err != nil {
		return fmt.Errorf("eventfd: %w", err)
	}
	return r.epollAdd(r.waker, unix.EPOLLIN)
}

func (r *ring) epollAdd(fd int, events uint32) error {
	event := unix.EpollEvent{Events: events, Fd: int32(fd)}
	if err := unix.EpollCtl(r.epoll, unix.EPOLL_CTL_ADD, fd, &event); err != nil {
		return fmt.Errorf("epoll_ctl: %w", err)
	}
	return nil
}

func (r *ring) close() error {
	if r.hold != nil {
		r.hold.close()
	}
	var errs []error
	for _, mapping := range r.mappings {
		if mapping != nil {
			errs = append(errs, unix.Munmap(mapping))
		}
	}
	switch {
	case r.parked != nil:
		errs = append(errs, r.parked.Close())
	case r.epoll >= 0:
		errs = append(errs, unix.Close(r.epoll))
	}
	if r.waker >= 0 {
		errs = append(errs, unix.Close(r.waker))
	}
	return errors.Join(errs...)
}

// end returns the position after the newest record.
func (r *ring) end() uint64 { return atomic.LoadUint64(r.produced) }

// released returns the position before which the kernel may reuse the ring.
func (r *ring) released() uint64 { return atomic.LoadUint64(r.consumed) }

// available returns the number of bytes that were not released. Safe for
// concurrent use.
func (r *ring) available() int {
	consumed := atomic.LoadUint64(r.consumed) // Loading the consumer position first keeps the difference non-negative.
	return int(atomic.LoadUint64(r.produced) - consumed)
}

// peek returns the oldest record before the position end. It returns nil if
// there is none, or if its writer has not committed it. The record is memory of
// the kernel: do not write to it, and do not use it after skip.
func (r *ring) peek(end uint64) []byte {
	for r.at < end {
		start := r.at & r.mask
		// The atomic load guarantees that the record is complete once its busy bit is clear.
		length := atomic.LoadUint32((*uint32)(unsafe.Pointer(&r.data[start])))
		if length&ringBusyBit != 0 {
			return nil
		}
		size := uint64(length &^ ringDiscardBit)
		r.next = r.at + ringHeadBytes + (size+7)&^7
		if length&ringDiscardBit == 0 {
			return r.data[start+ringHeadBytes:][:size:size]
		}
		r.skip()
	}
	return nil
}

// skip advances past the record that peek returned. Without a hold, the kernel may then reuse the record's
// space.
func (r *ring) skip() {
	r.at = r.next
	if r.hold == nil {
		atomic.StoreUint64(r.consumed, r.at)
	}
}

// startHold discards the bytes that the previous watch has handled. From then on, records stay in the ring
// until r.hold releases them.
func (r *ring) startHold(handled uint64) {
	r.at = min(r.at+handled, r.end())
	atomic.StoreUint64(r.consumed, r.at)
	r.hold = &ringHold{consumed: r.consumed}
}

// wait blocks until the kernel signals a record, wake is called, or the timeout expires; it may also return
// early. It reports whether the kernel signalled.
func (r *ring) wait(timeout time.Duration) (bool, error) {
	var events [2]unix.EpollEvent
	n, err := r.park(events[:], max(timeout, leastWait))
	if err != nil {
		return false, fmt.Errorf("epoll_wait: %w", err)
	}
	woken := false
	for _, event := range events[:n] {
		if int(event.Fd) != r.waker {
			woken = true
			continue
		}
		var count [8]byte
		_, _ = unix.Read(r.waker, count[:]) // Reading resets the eventfd, and never blocks.
	}
	return woken, nil
}

// leastWait is the shortest timeout of wait. A shorter one could expire before the reader has parked, so that the reader would spin.
const leastWait = time.Millisecond

// park waits for epoll events in the Go runtime's poller. A goroutine that calls epoll_wait directly can keep other goroutines off
// its Go processor for 10 ms. On a host with one CPU, that would delay the updates from other hosts.
func (r *ring) park(events []unix.EpollEvent, timeout time.Duration) (n int, err error) {
	// Moving a deadline wakes another runtime thread, so an existing deadline is kept if it is early enough.
	if now := time.Now(); r.deadline.Before(now) || r.deadline.Sub(now) > timeout {
		r.deadline = now.Add(timeout)
		if err := r.parked.SetReadDeadline(r.deadline); err != nil {
			return 0, err
		}
	}
	conn, err := r.parked.SyscallConn()
	if err != nil {
		return 0, err
	}
	var waitErr error
	err = conn.Read(func(uintptr) bool {
		n, waitErr = r.ready(events)
		return n != 0 || waitErr != nil
	})
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return 0, nil
	}
	return n, errors.Join(err, waitErr)
}

// ready returns pending epoll events without blocking. sys.RawElement explains why the call is raw.
func (r *ring) ready(events []unix.EpollEvent) (int, error) {
	n, _, errno := unix.RawSyscall6(unix.SYS_EPOLL_PWAIT, uintptr(r.epoll), uintptr(unsafe.Pointer(&events[0])), uintptr(len(events)), 0, 0, 0)
	if errno != 0 {
		return 0, errno
	}
	return int(n), nil
}

// wake makes the current wait return, or the next one if there is none. Safe
// for concurrent use.
func (r *ring) wake() {
	// Write fails only if the count is at its limit, and wait returns in that
	// case as well.
	_, _ = unix.Write(r.waker, binary.NativeEndian.AppendUint64(nil, 1))
}
