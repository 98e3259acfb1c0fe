package gossip

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"

	"github.com/mapgossip/mapgossip/gossip/internal/budget"
)

// env is what every part of a Cluster may use, without a lock. It has no methods.
type env struct {
	cfg      Config
	log      *slog.Logger
	random   *rand.Rand // of Config.Random
	budget   *budget.Budget
	counters counters
	writers  sync.Pool // of *wire.BatchWriter
}

// guard is the one mutex of membership. It protects members, localMaps, contacts and identity together,
// because an update of one changes the others. Its holder does not block, log or call memberlist.
type guard struct {
	sync.Mutex
	deferred []func()
}

// afterUnlock has fn called when the holder unlocks.
func (g *guard) afterUnlock(fn func()) { g.deferred = append(g.deferred, fn) }

// logLater has a line written when the holder unlocks: a log may be slow, and its receiver may call the Cluster.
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

// lifecycle is how far a Cluster is between Open and Close, and its goroutines.
type lifecycle struct {
	begun   atomic.Bool // Run was called
	running atomic.Bool // from Run to Close, but while the member moves: frames are handled
	leaving atomic.Bool // Leave was called
	closed  bool        // Close was called; under the guard
	fatal   chan error  // ends Run

	ctx       context.Context // ends with Close
	cancel    context.CancelFunc
	wg        sync.WaitGroup // of launch
	launching sync.Mutex     // held while ctx ends, and while a goroutine starts
}

// launch starts a goroutine that Close waits for; it must end with ctx. After Close it starts
// none, and returns false. It may be called with the guard held.
func (l *lifecycle) launch(fn func()) bool {
	l.launching.Lock()
	defer l.launching.Unlock()
	if l.ctx.Err() != nil {
		return false
	}
	l.wg.Go(fn)
	return true
}

// await waits for a token. It returns false after Close.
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

// fail ends Run with the first error that it is given.
func (l *lifecycle) fail(err error) {
	select {
	case l.fatal <- err:
	default:
	}
}

// wake puts a token into a channel that has room for one.
func wake(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
