//go:build linux

package mapwatch

import "sync"

// writer holds what the calls of Map.Apply on one Host share. It is safe for concurrent use.
type writer struct {
	mu     sync.Mutex // held during a write
	closed bool
	batch  applyBatch   // memory for Apply
	lists  *listCounter // nil: no map has needed it, or it does not work
}

// write runs fn with exclusive use of h.writer. No hook records the map system calls of fn. After
// Close, write returns false and does not run fn. fn must not call write.
func (h *Host) write(fn func()) bool {
	h.writer.mu.Lock()
	defer h.writer.mu.Unlock()
	return !h.writer.closed && h.capture.Writer.Write(fn)
}

// close waits for a write in progress, and refuses later ones.
func (w *writer) close() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.closed = true
	if w.lists != nil {
		w.lists.objects.Close()
		w.lists = nil
	}
}

// setLists hands c over to the writer, which closes it.
func (w *writer) setLists(c *listCounter) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.closed {
		c.objects.Close()
		return
	}
	w.lists = c
}
