package detect

import (
	"context"
	"time"

	"github.com/mapgossip/mapgossip/internal/hostmap/scan"
	"github.com/mapgossip/mapgossip/node/internal/feature"
)

// reading connects one map's reader in the background with the event loop and the budget. Only the
// reader's goroutine uses it.
type reading struct {
	sc *Scanner
	m  *Map

	stop  func() time.Duration // stop ends the running measurement. It is nil between two pieces.
	piece time.Duration        // piece is the work of the present piece before that measurement.
	work  time.Duration        // work is the sum of all pieces of work so far.
}

func (sc *Scanner) reading(m *Map) *reading { return &reading{sc: sc, m: m} }

// call runs f on the event loop. Unless f calls Host.Widen, the iteration visits only this map and
// those that are linked with it, so that the cost of a read does not grow with the number of maps.
// During a piece of work, f counts as a part of it.
func (r *reading) call(ctx context.Context, f func()) error {
	host := &r.sc.host
	inPiece := r.stop != nil
	resume := r.pauseMeasurement()
	defer resume()
	return host.Loop.CallSoon(ctx, func() {}, func() {
		work := host.Stopwatch.Measure(f)
		if inPiece {
			r.piece += work
		}
		host.Confine(r.m.Map)
	})
}

// lease returns a lease of the map whose calls go through call. It must run on the event loop.
func (r *reading) lease() feature.Lease { return r.m.Lease(r.call) }

func (r *reading) beginMeasurement() { r.stop = r.sc.host.Stopwatch() }

// pauseMeasurement interrupts the measurement of a piece, if one is running. A call on the event
// loop has its own measurement, because it may run on this goroutine or on another one.
func (r *reading) pauseMeasurement() (resume func()) {
	if r.stop == nil {
		return func() {}
	}
	r.piece += r.stop()
	return r.beginMeasurement
}

// endPiece returns the work of the present piece, and adds it to r.work. The result is at most what
// is plausible in the given kernel map.
func (r *reading) endPiece(kernel scan.Map) time.Duration {
	work := r.piece + r.stop()
	r.stop = nil
	r.piece = 0
	r.work += work
	return min(work, plausibleWork(kernel.Shape().MaxEntries))
}

// read passes all elements of a kernel map to consume, in turns with the other readers, and rests as
// long as the budget says. wait runs before each further piece of work, and may be nil.
func (r *reading) read(ctx context.Context, kernel scan.Map, wait func() error, consume func(scan.Chunk) error) error {
	b := &r.sc.budget
	takeTurn := func() error {
		select {
		case b.turns <- struct{}{}:
			return nil
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	endTurn := func(work time.Duration, now int64) time.Duration {
		<-b.turns
		return b.spend(&r.m.account, work, now)
	}
	if err := takeTurn(); err != nil {
		return err
	}
	return r.readPieces(ctx, kernel, consume, endTurn, wait, takeTurn)
}

// readAtOnce is read without turns and rests, for a scan that somebody waits for, and for a quick
// scan, which keeps its own pace. If charged is set, the work counts against the budget, so that
// the other readers rest longer.
func (r *reading) readAtOnce(ctx context.Context, kernel scan.Map, wait func() error, charged bool, consume func(scan.Chunk) error) error {
	noRest := func(work time.Duration, now int64) time.Duration {
		if charged {
			r.sc.budget.spend(nil, work, now)
		}
		return 0
	}
	return r.readPieces(ctx, kernel, consume, noRest, wait)
}

// readPieces reads a kernel map in pieces of work. After each piece, it pauses for as long as rest
// says. It then calls those of waits that are not nil.
func (r *reading) readPieces(ctx context.Context, kernel scan.Map, consume func(scan.Chunk) error,
	rest func(work time.Duration, now int64) time.Duration, waits ...func() error) error {
	reader := scan.Reader{Now: r.sc.host.Now}
	reader.Rest = func(_, now int64) time.Duration {
		if r.stop == nil { // The read has failed during a pause.
			return 0
		}
		return rest(r.endPiece(kernel), now)
	}
	reader.Wait = func() error {
		for _, wait := range waits {
			if wait == nil {
				continue
			}
			if err := wait(); err != nil {
				return err
			}
		}
		r.beginMeasurement()
		return nil
	}
	r.beginMeasurement()
	return reader.Read(ctx, kernel, consume)
}
