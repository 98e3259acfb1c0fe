package stall

import (
	"bytes"
	"io"
	"sync"
	"time"
)

const (
	// writeWait limits how long Write waits for its message to be written. Without any wait, the
	// last messages before a crash would be lost even if the reader works.
	writeWait = 10 * time.Millisecond
	// flushWait limits how long Flush waits.
	flushWait = 2 * time.Second
	// queueBytes limits the messages that wait for the reader.
	queueBytes = 1 << 20
)

// Writer passes each Write on as one message, in order. While the reader stalls, a Writer queues the
// newest 1 MiB and drops older messages. Safe for concurrent use.
type Writer struct {
	to     io.Writer
	notice func(dropped uint64) []byte // returns the message that reports dropped messages; if nil, no such message is written

	mu       sync.Mutex
	queue    [][]byte
	size     int           // the size of the queue in bytes
	drained  chan struct{} // is closed when all messages are written; nil while the Writer is idle
	busy     time.Time     // when the Writer was last idle
	progress time.Time     // when the current write began
	err      error         // the error of the last completed write
	dropped  uint64
	reported uint64 // how many of the dropped messages a notice has reported
}

// NewWriter returns a Writer that writes to to.
func NewWriter(to io.Writer) *Writer { return &Writer{to: to} }

// Write queues a copy of message, and waits until it is written. All calls during one stall together
// wait 10 ms at most. The error is that of the last write that has ended.
func (w *Writer) Write(message []byte) (int, error) {
	w.mu.Lock()
	for len(w.queue) > 0 && w.size+len(message) > queueBytes {
		w.popLocked()
		w.dropped++
	}
	w.queue = append(w.queue, bytes.Clone(message))
	w.size += len(message)
	if w.drained == nil {
		now := time.Now()
		w.drained = make(chan struct{})
		w.busy = now
		w.progress = now
		go w.drain()
	}
	drained := w.drained
	deadline := w.busy.Add(writeWait)
	w.mu.Unlock()

	await(drained, deadline)
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(message), w.err
}

// Flush waits until all messages are written, for 2 s at most. The time for which the reader has
// already stalled counts toward that limit. Call Flush before the process exits.
func (w *Writer) Flush() {
	w.mu.Lock()
	drained := w.drained
	deadline := w.progress.Add(flushWait)
	w.mu.Unlock()
	if drained != nil {
		await(drained, deadline)
	}
}

func await(done <-chan struct{}, deadline time.Time) {
	select {
	case <-done:
	case <-time.After(time.Until(deadline)):
	}
}

func (w *Writer) popLocked() []byte {
	message := w.queue[0]
	w.queue[0] = nil
	w.queue = w.queue[1:]
	w.size -= len(message)
	return message
}

// drain writes messages until the queue is empty. A message whose write fails counts as dropped.
func (w *Writer) drain() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for len(w.queue) > 0 {
		message := w.popLocked()
		if gap := w.dropped - w.reported; gap > 0 && w.notice != nil && w.sendLocked(w.notice(gap)) {
			w.reported += gap
		}
		if !w.sendLocked(message) {
			w.dropped++
		}
	}
	close(w.drained)
	w.drained = nil
}

// sendLocked reports whether message was written. It releases the mutex during the write.
func (w *Writer) sendLocked(message []byte) bool {
	w.progress = time.Now()
	w.mu.Unlock()
	_, err := w.to.Write(message)
	w.mu.Lock()
	w.err = err
	return err == nil
}
