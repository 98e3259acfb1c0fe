package detect

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/mapgossip/mapgossip/internal/scan"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/internal/feature"
)

// reading connects one map's reader in the background with the event loop and the budget.
type reading struct {
	sc *Scanner
	m  *Map
	// waited is how many nanoseconds the calls have waited for the event loop since the last piece
	// of work. That time is not the reader's work.
	waited atomic.Int64
	work   time.Duration // work is the sum of all pieces of work so far.
}

func (sc *Scanner) reading(m *Map) *reading { return &reading{sc: sc, m: m} }

// call runs f on the event loop. Unless f calls Host.Widen, the iteration visits only this map and
// those that are linked with it, so that the cost of a read does not grow with the number of maps.
func (r *reading) call(ctx context.Context, f func()) error {
	host := &r.sc.host
	began, ran := host.Now(), int64(0)
	err := host.Loop.CallSoon(ctx, func() {}, func() {
		start := host.Now()
		f()
		host.Confine(r.m.Map)
		ran = host.Now() - start
	})
	r.waited.Add(host.Now() - began - ran)
	return err
}

// lease returns a lease of the map whose calls go through call. It must run on the event loop.
func (r *reading) lease() feature.Lease { return r.m.Lease(r.call) }

// endPiece returns the work of a piece that has run between two boot times, and adds it to r.work.
// The result is at most what is plausible in a map of the given shape.
func (r *reading) endPiece(shape mapwatch.Shape, from, to int64) time.Duration {
	work := max(0, time.Duration(to-from-r.waited.Swap(0)))
	r.work += work
	return min(work, plausibleWork(shape.MaxEntries))
}

// read passes all elements of a kernel map to the consumers, in turns with the other readers, and
// rests as long as the budget says. The Rest and Wait of reader may be nil, and can only make the
// pauses longer.
func (r *reading) read(ctx context.Context, reader scan.Reader, kernel scan.Map, consumers ...func(scan.Chunk) error) error {
	b, rest, wait, hasTurn := &r.sc.budget, reader.Rest, reader.Wait, false
	takeTurn := func() error {
		select {
		case b.turns <- struct{}{}:
			r.waited.Store(0)
			hasTurn = true
			return nil
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	reader.Now = r.sc.host.Now
	reader.Rest = func(from, to int64) (pause time.Duration) {
		if !hasTurn { // The read has failed during a pause.
			return 0
		}
		<-b.turns
		if hasTurn = false; rest != nil {
			pause = rest(from, to)
		}
		return max(pause, b.spend(&r.m.account, r.endPiece(kernel.Shape(), from, to), to))
	}
	reader.Wait = func() error {
		if wait != nil {
			if err := wait(); err != nil {
				return err
			}
		}
		return takeTurn()
	}
	if err := takeTurn(); err != nil {
		return err
	}
	return reader.Read(ctx, kernel, consumers...)
}

// readAtOnce is read without turns and rests, for a scan that somebody waits for, and for a quick
// scan, which keeps its own pace. If charged is set, the work counts against the budget, so that
// the other readers rest longer.
func (r *reading) readAtOnce(ctx context.Context, reader scan.Reader, kernel scan.Map, charged bool, consume func(scan.Chunk) error) error {
	r.waited.Store(0)
	reader.Now = r.sc.host.Now
	reader.Rest = func(from, to int64) time.Duration {
		if work := r.endPiece(kernel.Shape(), from, to); charged {
			r.sc.budget.spend(nil, work, to)
		}
		return 0
	}
	return reader.Read(ctx, kernel, consume)
}
