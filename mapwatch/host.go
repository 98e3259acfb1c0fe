//go:build linux

package mapwatch

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"strings"
	"sync"

	"golang.org/x/sys/unix"
)

// Host is the kernel of this machine. It is safe for concurrent use.
//
// All writes to replicated maps are made on one OS thread (see onApplyThread).
// The hooks recognise our writes by that thread.
type Host struct {
	applies chan func()
	quit    chan struct{} // closed by Close
	ended   chan struct{} // closed when the apply thread has ended
	close   sync.Once

	// batch is memory for Apply. Only the apply thread uses it.
	batch applyBatch

	// Trial is for a process that only finds out what would work: a Tally then leaves no notes. Set it
	// before Open.
	Trial bool

	inner innerLists
	types typeReader
	codes codeReader

	lruScales func() bool // lruScales, asked once
}

var _ Kernel = (*Host)(nil)

// OpenHost starts the apply thread. It does not ask the kernel for anything:
// Open and Watch show what the kernel allows. Close ends the thread.
func OpenHost() (*Host, error) {
	h := &Host{
		applies: make(chan func()),
		quit:    make(chan struct{}),
		ended:   make(chan struct{}),

		lruScales: sync.OnceValue(lruScales),
	}
	go h.runApplyThread()
	return h, nil
}

func (h *Host) runApplyThread() {
	defer close(h.ended)
	// The goroutine never unlocks its thread. So the thread ends with it, and
	// no other goroutine can write from it.
	runtime.LockOSThread()
	for {
		select {
		case fn := <-h.applies:
			fn()
		case <-h.quit:
			return
		}
	}
}

// onApplyThread runs fn on the apply thread and returns after fn. All writes to
// replicated maps go through it. After Close it does not run fn. fn must not
// call onApplyThread.
func (h *Host) onApplyThread(fn func()) {
	done := make(chan struct{})
	select {
	case h.applies <- func() { defer close(done); fn() }:
		<-done
	case <-h.quit:
	}
}

// Now returns CLOCK_BOOTTIME in nanoseconds, the clock of
// bpf_ktime_get_boot_ns.
func (h *Host) Now() int64 {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &ts); err != nil {
		// Linux has this clock since 2.6.39. Only a seccomp filter can forbid
		// the call, and the agent cannot work then.
		panic(fmt.Sprintf("clock_gettime(CLOCK_BOOTTIME): %v", err))
	}
	return ts.Nano()
}

// Boot returns the kernel's boot_id.
func (h *Host) Boot() string {
	id, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return ""
	}
	return strings.TrimSpace(string(id))
}

// Close ends the apply thread after an Apply in progress. Open maps can still
// be read; a later Apply returns ErrGone. Further calls do nothing.
func (h *Host) Close() error {
	h.close.Do(func() { close(h.quit) })
	<-h.ended
	return nil
}

// ownSlot is SLOT_OWN in bpf/capture.bpf.c. A thread that writes a map with
// this slot becomes the apply thread for the programs.
const ownSlot uint32 = 0xffffffff

// forgetOwnThread makes the programs treat no thread's writes as ours.
func (c *capture) forgetOwnThread() error {
	return c.collection.Variables[captureVarOwnTid].Set(uint32(0))
}

// learnOwnThread makes the programs recognise writes of the thread on which
// apply writes. They note the thread's ID and start time themselves, so no
// other thread can be mistaken for it, not even a later one with the same ID.
// id is a map that only apply writes; it stays watched with ownSlot.
func (c *capture) learnOwnThread(id uint32, apply func() error) error {
	if err := c.forgetOwnThread(); err != nil {
		return err
	}
	if err := c.watch(id, ownSlot); err != nil {
		return err
	}
	if err := apply(); err != nil {
		return err
	}
	var thread uint32
	if err := c.collection.Variables[captureVarOwnTid].Get(&thread); err != nil {
		return fmt.Errorf("read the apply thread's ID: %w", err)
	}
	if thread == 0 {
		return errors.New("the programs did not see the write")
	}
	return nil
}
