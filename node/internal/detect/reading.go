package detect

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/mapgossip/mapgossip/internal/scan"
	"github.com/mapgossip/mapgossip/node/internal/feature"
)

// reading is how a reader in the background uses the event loop and the budget, for one map.
type reading struct {
	sc *Scanner
	m  *Map
	// waited is how many nanoseconds the calls have waited for the event loop since the last piece of work. That time is not the
	// reader's work.
	waited atomic.Int64
	work   time.Duration // work is the sum of all pieces of work so far.
}

func (sc *Scanner) reading(m *Map) *reading { return &reading{sc: sc, m: m} }

// call runs f on the event loop. f may change only this map and those that are linked with it. The iteration then visits no other
// map, so that the cost of a read does not grow with the number of maps.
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

// rests says whether a reader rests, and whether its work counts against the budget.
type rests uint8

const (
	whenTold rests = iota // The reader rests as long as the budget says.
	ownPace               // The reader never rests within a read. The other readers make up for its work.
	urgent                // Somebody waits for the read, which therefore ignores the budget.
)

// reader returns the Reader for one read of a kernel map that has the given capacity.
func (r *reading) reader(maxEntries int, how rests) scan.Reader {
	r.waited.Store(0)
	return scan.Reader{Now: r.sc.host.Now, Rest: func(from, to int64) time.Duration {
		work := max(0, time.Duration(to-from-r.waited.Swap(0)))
		r.work += work
		switch work = min(work, plausibleWork(maxEntries)); how {
		case whenTold:
			return r.sc.budget.spend(&r.m.account, work, to)
		case ownPace:
			r.sc.budget.spend(nil, work, to)
		}
		return 0
	}}
}

// read passes all elements of a kernel map to consume, and rests as long as the budget says.
func (r *reading) read(ctx context.Context, kernel scan.Map, consume func(scan.Chunk) error) error {
	return r.reader(kernel.Shape().MaxEntries, whenTold).Read(ctx, kernel, consume)
}
