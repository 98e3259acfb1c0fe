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
	consumed *uint64 // position in bytes; we write it and the kernel reads it
	produced *uint64 // position in bytes; the kernel writes it
	data     []byte  // the ring twice in a row, so that no record is split
	mask     uint64

	at   uint64    // position of the first record that was not read; *consumed, unless there is a hold
	next uint64    // position after the record that peek returned
	hold *ringHold // nil: skip releases a record at once

	mappings [2][]byte
	epoll    int
	parked   *os.File  // epoll, for the Go runtime's own poller
	deadline time.Time // of parked
	waker    int
}

// The head of a record: struct bpf_ringbuf_hdr, and the high bits of its
// length.
const (
	ringHeadBytes  = 8
	ringBusyBit    = 1 << 31 // BPF_RINGBUF_BUSY_BIT
	ringDiscardBit = 1 << 30 // BPF_RINGBUF_DISCARD_BIT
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
	// Edge-triggered: an uncommitted record keeps the ring readable, so wait
	// would return at once.
	return r, r.epollAdd(m.FD(), unix.EPOLLIN|unix.EPOLLET)
}

// openEpoll opens what wait and wake need.
func (r *ring) openEpoll() (err error) {
	if r.epoll, err = unix.EpollCreate1(unix.EPOLL_CLOEXEC); err != nil {
		return fmt.Errorf("epoll_create1: %w", err)
	}
	if err = unix.SetNonblock(r.epoll, true); err != nil { // or NewFile does not use the poller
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
	consumed := atomic.LoadUint64(r.consumed) // read it first: it never passes produced
	return int(atomic.LoadUint64(r.produced) - consumed)
}

// peek returns the oldest record before the position end. It returns nil if
// there is none, or if its writer has not committed it. The record is memory of
// the kernel: do not write to it, and do not use it after skip.
func (r *ring) peek(end uint64) []byte {
	for r.at < end {
		start := r.at & r.mask
		// Atomic: once the busy bit is clear, the record's bytes are complete.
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

// skip passes the record that peek returned. Without a hold, it releases the
// record.
func (r *ring) skip() {
	r.at = r.next
	if r.hold == nil {
		atomic.StoreUint64(r.consumed, r.at)
	}
}

// startHold releases so many bytes unread. From then on, only r.hold releases
// records.
func (r *ring) startHold(handled uint64) {
	r.at = min(r.at+handled, r.end())
	atomic.StoreUint64(r.consumed, r.at)
	r.hold = &ringHold{consumed: r.consumed}
}

// wait returns when the kernel wakes the reader, after wake, or after the time
// most; sometimes earlier. It reports whether the kernel woke it.
func (r *ring) wait(most time.Duration) (bool, error) {
	var events [2]unix.EpollEvent
	var n int
	var err error
	if most < parkFrom {
		milliseconds := (most + time.Millisecond - 1) / time.Millisecond
		n, err = unix.EpollWait(r.epoll, events[:], int(milliseconds))
	} else {
		n, err = r.park(events[:], most)
	}
	if err != nil && !errors.Is(err, unix.EINTR) {
		return false, fmt.Errorf("epoll_wait: %w", err)
	}
	woken := false
	for _, event := range events[:max(n, 0)] {
		if int(event.Fd) != r.waker {
			woken = true
			continue
		}
		var count [8]byte
		_, _ = unix.Read(r.waker, count[:]) // it never blocks
	}
	return woken, nil
}

// parkFrom is the shortest wait for which the reader parks.
//
// A goroutine that blocks in a system call keeps its processor until the runtime
// takes it away after 10 ms. Until then the runtime looks every 20 µs: some 60
// wake-ups for each wait. Its own poller needs none, but is slower for short waits.
const parkFrom = 50 * time.Millisecond

// park is epoll_wait by the runtime's own poller.
func (r *ring) park(events []unix.EpollEvent, most time.Duration) (n int, err error) {
	// To move a deadline wakes another thread of the runtime. So one stays that is early enough.
	if now := time.Now(); r.deadline.Before(now) || r.deadline.Sub(now) > most {
		r.deadline = now.Add(most)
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

// ready is epoll_wait without waiting. The call is raw, see bpfWrite.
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
