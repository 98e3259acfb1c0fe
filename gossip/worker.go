package gossip

import "sync/atomic"

// worker does some work whenever it is woken, once at a time. It has a goroutine only while there
// is work, so that thousands of idle members cost little.
type worker struct {
	launch func(func()) bool
	work   func()
	due    atomic.Int32 // 0: idle, 1: at work, 2: at work, and woken since
}

// wake has the work done from its beginning, now or once more. It does not block.
func (w *worker) wake() {
	for {
		due := w.due.Load()
		if due == 2 {
			return
		}
		if w.due.CompareAndSwap(due, due+1) {
			if due == 0 {
				w.launch(w.run)
			}
			return
		}
	}
}

// claim reports whether the worker is idle. If so, the caller does some work in its place, and then calls
// release.
func (w *worker) claim() bool { return w.due.CompareAndSwap(0, 1) }

// release has the work done if the worker was woken since claim.
func (w *worker) release() {
	if w.due.Add(-1) > 0 {
		w.launch(w.run)
	}
}

func (w *worker) run() {
	for {
		w.work()
		if w.due.Add(-1) == 0 {
			return
		}
	}
}
