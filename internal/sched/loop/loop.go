package loop

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mapgossip/mapgossip/internal/sched/throttle"
)

// ErrStopped means that the event loop has ended.
var ErrStopped = errors.New("node has stopped")

const (
	// QueuedCalls is how many calls may wait for an iteration. Further ones block.
	QueuedCalls  = 16
	pollInterval = 2 * time.Millisecond // how often WaitUntil polls
)

// Loop is an event loop. Its methods are safe for concurrent use.
type Loop struct {
	// Observe may be set before Run, to measure iterations. Each iteration calls it first, and its
	// result last.
	Observe func() (ended func())

	calls      chan func()
	lock       chan struct{} // holds a token while Run is running and no iteration is in progress
	done       chan struct{}
	finish     func()        // runs at the end of every iteration, except those of Visit
	visited    bool          // whether Visit started the current iteration, so that finish is skipped
	steps      atomic.Uint64 // counts progress; the watchdog fires if it stops growing
	background sync.WaitGroup
}

// New returns a Loop on which the caller must call either Run or Abandon, once.
func New() *Loop {
	return &Loop{calls: make(chan func(), QueuedCalls), lock: make(chan struct{}, 1), done: make(chan struct{})}
}

// Run runs an iteration for each event that next returns, until next returns nil. Then it waits for
// the background work. next blocks without the lock, and must also receive from Calls. finish runs at
// the end of every iteration, except those of Visit.
func (l *Loop) Run(next func() (event func()), finish func()) {
	defer l.background.Wait()
	defer close(l.done)
	l.finish = finish
	l.lock <- struct{}{}
	for {
		event := next()
		<-l.lock // A defer would be wrong here, because an iteration that panics still holds the lock.
		if event == nil {
			return
		}
		l.iterate(event)
	}
}

// Abandon ends a Loop that has never run.
func (l *Loop) Abandon() { close(l.done) }

// TryIterate runs an iteration on the caller's goroutine. It returns false and does nothing during
// another iteration, and while Run is not running.
func (l *Loop) TryIterate(event func()) bool {
	select {
	case <-l.lock:
		l.iterate(event)
		return true
	default:
		return false
	}
}

// iterate runs one iteration and releases the lock, which the caller has taken.
func (l *Loop) iterate(event func()) {
	l.Step()
	l.visited = false
	ended := func() {}
	if l.Observe != nil {
		ended = l.Observe()
	}
	event()
	if !l.visited {
		l.finish()
	}
	ended()
	l.lock <- struct{}{}
}

// Idle reports whether the event loop is between two iterations.
func (l *Loop) Idle() bool { return len(l.lock) > 0 }

// Calls delivers the events that Call has queued.
func (l *Loop) Calls() <-chan func() { return l.calls }

// Done is closed after the last iteration.
func (l *Loop) Done() <-chan struct{} { return l.done }

// Call runs f on the event loop and waits for it. If Call returns an error, f has not run and
// never will: ErrStopped, or the cause of the end of ctx.
func (l *Loop) Call(ctx context.Context, f func()) error {
	ran := make(chan struct{})
	var taken atomic.Bool // set by whichever comes first: the event loop runs f, or Call withdraws f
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
	<-ran // f is running, so wait: the caller would otherwise race with its writes.
	return nil
}

// CallSoon is like Call, but runs f on the caller's goroutine if the event loop is idle. Otherwise
// it queues f, and the event loop calls waited just before f, in the same iteration.
func (l *Loop) CallSoon(ctx context.Context, waited, f func()) error {
	if ctx.Err() == nil && l.TryIterate(f) {
		return nil
	}
	return l.Call(ctx, func() {
		waited()
		f()
	})
}

// Visit is like CallSoon, but skips the finish function of Run. It is for functions that leave
// nothing to finish, such as reads.
func (l *Loop) Visit(ctx context.Context, f func()) error {
	return l.CallSoon(ctx, func() {}, func() {
		f()
		l.visited = true
	})
}

// WaitUntil polls reached on the event loop until it returns true. It fails like Call.
func (l *Loop) WaitUntil(ctx context.Context, reached func() bool) error {
	for {
		done := false
		if err := l.Call(ctx, func() { done = reached() }); err != nil || done {
			return err
		}
		if err := throttle.Sleep(ctx, pollInterval); err != nil {
			return err
		}
	}
}

// Go runs f in the background. f must return soon after the event loop has ended.
// Only the event loop and its background work may call Go.
func (l *Loop) Go(f func()) { l.background.Go(f) }

// Wait blocks until the event loop and all background work have ended.
func (l *Loop) Wait() {
	<-l.done
	l.background.Wait()
}

// WithTimeout returns a context for background work, which also ends with the event loop.
func (l *Loop) WithTimeout(ctx context.Context, limit time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	go func() { // Loop.Go is not usable here: any goroutine may call WithTimeout, and Go can panic just as Run stops waiting.
		select {
		case <-l.done:
			cancel()
		case <-ctx.Done():
		}
	}()
	return ctx, cancel
}
