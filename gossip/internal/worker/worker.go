// Package worker runs background work on demand, so that thousands of idle members need no goroutines.
package worker

import (
	"context"
	"sync/atomic"
	"time"
)

// Worker runs a function whenever it is woken, and never twice at the same time. It has a goroutine
// only while the function runs. Safe for concurrent use.
type Worker struct {
	Launch func(func()) bool // Launch starts a goroutine.
	Work   func()

	due atomic.Int32 // due counts the pending runs of Work: the current run, and at most one more.
}

// Wake makes sure that a run of Work begins after the call. It does not block.
func (w *Worker) Wake() {
	for {
		due := w.due.Load()
		if due == 2 {
			return
		}
		if w.due.CompareAndSwap(due, due+1) {
			if due == 0 {
				w.Launch(w.run)
			}
			return
		}
	}
}

// Claim reserves an idle worker, so that the caller can work in its place. If Claim returns true,
// call Release.
func (w *Worker) Claim() bool { return w.due.CompareAndSwap(0, 1) }

// Release ends a claim, and runs Work if the worker was woken meanwhile.
func (w *Worker) Release() {
	if w.due.Add(-1) > 0 {
		w.Launch(w.run)
	}
}

func (w *Worker) run() {
	for {
		w.Work()
		if w.due.Add(-1) == 0 {
			return
		}
	}
}

// Pause waits for d. It returns false if ctx ends first.
func Pause(ctx context.Context, d time.Duration) bool {
	if d <= 0 {
		return ctx.Err() == nil
	}
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}
