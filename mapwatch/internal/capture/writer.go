//go:build linux

package capture

import (
	"errors"
	"fmt"
	"runtime"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/mapwatch/internal/sys"
)

// Writer makes all writes of a Host to replicated maps, one caller at a time and on the caller's
// thread. It tells the capture programs which thread that is, so they record none of these writes.
// It is safe for concurrent use.
type Writer struct {
	mu       sync.Mutex // held during a write
	closed   bool
	captures []*capture // their programs get the ID of the thread
}

// Write runs fn. The programs count the map system calls of fn as ours. After close, write returns
// false and does not run fn. fn must not call write.
func (w *Writer) Write(fn func()) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.closed {
		return false
	}
	if len(w.captures) > 0 {
		// No other goroutine may run on the thread while the programs have its ID.
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		w.announceLocked(uint32(unix.Gettid()))
		defer w.announceLocked(0)
	}
	fn()
	for _, c := range w.captures {
		if c.ledger != nil {
			c.ledger.noteActive(sys.BootTime())
		}
	}
	return true
}

// announceLocked tells the programs which thread writes; 0: none.
func (w *Writer) announceLocked(thread uint32) {
	for _, c := range w.captures {
		// The variable is memory that we share with the programs. Set fails only if its size differs
		// from what they were compiled with, and then the self-test fails.
		_ = c.collection.Variables[captureVarOwnTid].Set(thread)
	}
}

// add makes write tell the programs of c, until c is closed.
func (w *Writer) add(c *capture) {
	w.mu.Lock()
	defer w.mu.Unlock()
	c.writer, w.captures = w, append(w.captures, c)
	w.announceLocked(0) // a pinned capture can have the thread of a process that was killed
}

// remove undoes add. It waits for a write in progress.
func (w *Writer) remove(c *capture) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.captures = slices.DeleteFunc(w.captures, func(other *capture) bool { return other == c })
}

// Close waits for a write in progress, and refuses later ones.
func (w *Writer) Close() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.closed = true
}

// ownSlot is SLOT_OWN in bpf/capture.bpf.c. The programs take a process that writes a map with
// this slot for ours.
const ownSlot uint32 = 0xffffffff

// forgetOwnProcess makes the programs treat no writes as ours.
func (c *capture) forgetOwnProcess() error {
	return c.collection.Variables[captureVarOwnTgid].Set(uint32(0))
}

// learnOwnProcess makes the programs recognise this process. They note its ID and start time
// themselves, so they mistake no other process for it: neither one in another PID namespace, nor a
// later one with the same ID. put writes the private map id, which stays watched with ownSlot.
func (c *capture) learnOwnProcess(id uint32, put func() error) error {
	if err := c.forgetOwnProcess(); err != nil {
		return err
	}
	if err := c.watch(id, ownSlot); err != nil {
		return err
	}
	if err := put(); err != nil {
		return err
	}
	var process uint32
	if err := c.collection.Variables[captureVarOwnTgid].Get(&process); err != nil {
		return fmt.Errorf("read the ID of this process: %w", err)
	}
	if process == 0 {
		return errors.New("the programs did not see the write")
	}
	return nil
}
