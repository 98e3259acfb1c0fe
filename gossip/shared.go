package gossip

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
)

// env holds the configuration and the helpers that every component of a Cluster may use without a
// lock. It has no methods.
type env struct {
	cfg      Config
	log      *slog.Logger
	random   *rand.Rand // random draws from Config.Random.
	budget   *budget
	counters counters
	writers  sync.Pool // writers recycles *wire.BatchWriter.
}

// guard is the membership lock. It protects members, localMaps, contacts and identity together,
// because an update of one changes the others. Its holder must not block, log or call memberlist.
type guard struct {
	sync.Mutex
	deferred []func()
}

// afterUnlock schedules fn to run right after the current holder releases the lock.
func (g *guard) afterUnlock(fn func()) { g.deferred = append(g.deferred, fn) }

// logLater defers a log line until the lock is released, because a log handler may be slow or may
// call the Cluster.
func (g *guard) logLater(write func(string, ...any), message string, args ...any) {
	g.afterUnlock(func() { write(message, args...) })
}

func (g *guard) Unlock() {
	deferred := g.deferred
	g.deferred = nil
	g.Mutex.Unlock()
	for _, fn := range deferred {
		fn()
	}
}

// lifecycle tracks the state of a Cluster between Open and Close, and owns its goroutines.
type lifecycle struct {
	begun   atomic.Bool // Run was called.
	running atomic.Bool // Frames are handled: true from Run to Close, except during a change of address.
	leaving atomic.Bool // Leave was called.
	closed  bool        // Close was called. The membership lock protects this field.
	fatal   chan error  // An error on fatal ends Run.

	ctx       context.Context // Close cancels ctx.
	cancel    context.CancelFunc
	wg        sync.WaitGroup // wg counts the goroutines that launch has started.
	launching sync.Mutex     // launching keeps launch from starting a goroutine while stop cancels ctx.
}

// launch runs fn on a goroutine that Close waits for, so fn must return when ctx ends. After Close,
// launch starts nothing and returns false. It may be called with the membership lock held.
func (l *lifecycle) launch(fn func()) bool {
	l.launching.Lock()
	defer l.launching.Unlock()
	if l.ctx.Err() != nil {
		return false
	}
	l.wg.Go(fn)
	return true
}

// await waits for a signal on the channel. It returns false after Close.
func (l *lifecycle) await(token <-chan struct{}) bool {
	select {
	case <-token:
		return true
	case <-l.ctx.Done():
		return false
	}
}

// stop ends ctx, so that launch starts nothing more.
func (l *lifecycle) stop() {
	l.launching.Lock()
	defer l.launching.Unlock()
	l.cancel()
}

// fail makes Run return err. Only the first error counts.
func (l *lifecycle) fail(err error) {
	select {
	case l.fatal <- err:
	default:
	}
}

// wake signals on a channel with a buffer of one, without blocking.
func wake(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
