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

// Writer keeps the agent's own map writes from being captured. It runs one caller's writes at a
// time, and gives the hooks the ID of that caller's thread. The zero value is ready, and safe for
// concurrent use.
type Writer struct {
	mu       sync.Mutex // mu is held during a write, and guards the fields below.
	closed   bool
	captures []*capture // captures lists the captures that must ignore the writing thread.
}

// Write runs fn, and the hooks record none of its map system calls. After Close, Write returns
// false and does not run fn. fn must not call Write.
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

// announceLocked gives the programs the ID of the writing thread, or 0 if no thread writes.
func (w *Writer) announceLocked(thread uint32) {
	for _, c := range w.captures {
		// Setting the shared variable fails only if its size differs from the compiled programs,
		// which the self-test detects.
		_ = c.collection.Variables[captureVarOwnTid].Set(thread)
	}
}

// add registers a capture, so that its programs ignore the writes of w.
func (w *Writer) add(c *capture) {
	w.mu.Lock()
	defer w.mu.Unlock()
	c.writer = w
	w.captures = append(w.captures, c)
	w.announceLocked(0) // A pinned capture may still hold the thread ID of a killed agent.
}

// remove unregisters a capture. It waits for a write in progress.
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

// ownSlot is a special slot: a process that writes a map with this slot registers as the agent
// (SLOT_OWN in bpf/capture.bpf.c).
const ownSlot uint32 = 0xffffffff

// forgetOwnProcess unregisters the agent, so that the programs record the writes of every process.
func (c *capture) forgetOwnProcess() error {
	return c.collection.Variables[captureVarOwnTgid].Set(uint32(0))
}

// learnOwnProcess registers this process as the agent. The programs read its PID and start time
// themselves, so neither PID namespaces nor PID reuse can confuse them. put must write the private
// map id, which stays watched with ownSlot.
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
