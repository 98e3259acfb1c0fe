package node

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// loop is the owner goroutine (owner.own) for all that runs beside it: other goroutines run something
// there through call, and end when it does.
type loop struct {
	calls chan func()
	done  chan struct{}  // closed when the owner has ended
	steps atomic.Uint64  // how many steps the owner has made, see guard
	scans sync.WaitGroup // goroutines that end before close returns
}

// call runs f on the owner and waits for it. If call returns an error, f has not run and
// never will: ErrStopped, or the cause of the end of ctx.
func (l *loop) call(ctx context.Context, f func()) error {
	ran := make(chan struct{})
	var taken atomic.Bool // the owner takes f to run it, or call takes it back
	select {
	case l.calls <- func() {
		if taken.CompareAndSwap(false, true) {
			f()
			close(ran)
		}
	}:
	case <-l.done:
		return ErrStopped
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	var err error
	select {
	case <-ran:
		return nil
	case <-l.done:
		err = ErrStopped
	case <-ctx.Done():
		err = context.Cause(ctx)
	}
	if taken.CompareAndSwap(false, true) {
		return err
	}
	<-ran // f is running, and the caller must not read what it writes
	return nil
}

// waitUntil runs reached on the owner every settleTick until it returns true. It returns
// ErrStopped, or the cause of the end of ctx.
func (l *loop) waitUntil(ctx context.Context, reached func() bool) error {
	for {
		done := false
		if err := l.call(ctx, func() { done = reached() }); err != nil || done {
			return err
		}
		if err := sleep(ctx, settleTick); err != nil {
			return err
		}
	}
}

// untilDone returns a context that also ends with the owner: who stops the Node waits for what
// runs in l.scans.
func (l *loop) untilDone(ctx context.Context, limit time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	l.scans.Go(func() {
		select {
		case <-l.done:
			cancel()
		case <-ctx.Done():
		}
	})
	return ctx, cancel
}
