package detect

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/scan"
	"github.com/mapgossip/mapgossip/node/internal/feature"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

// quickScans is the feature that finds new keys between two regular scans of a map without hooks, while programs add keys.
//
// A quick scan ignores old keys and deletes, and no other feature sees it. So counters are not sent more often, a list that is
// flushed and refilled is not seen empty more often, and rules that count scans do not act sooner.
type quickScans struct {
	host    feature.Host
	sc      *Scanner
	running map[*Map]*quickScanner
}

// quickScanner scans one map. Only the event loop uses inserted.
type quickScanner struct {
	inserted int64         // At this boot time, the agent last found a new key.
	wake     chan struct{} // A new key ends a pause that has grown while the map was idle.
}

func (f *quickScans) Subscribe(on *feature.Hooks) { on.Executed.Add(f.noteInserts) }

// noteInserts starts or speeds up the quick scans of a map to which a program has added keys.
func (f *quickScans) noteInserts(view *feature.Map, r reconcile.Ready) {
	inserted := func(k reconcile.RecentKey) bool { return k.Origin == reconcile.Inserted }
	if len(r.Unrecorded) == 0 || !slices.ContainsFunc(r.Recent, inserted) {
		return
	}
	m := f.sc.byView[view]
	if !f.needed(m) {
		return
	}
	q := f.running[m]
	if q == nil {
		q = &quickScanner{wake: make(chan struct{}, 1)}
		f.running[m] = q
		lease, visit := m.Lease(f.host.Loop.Call), m.Lease(f.host.Loop.Visit)
		f.host.Loop.Go(func() {
			ctx := context.Background() // The end of the event loop ends the scans.
			f.run(ctx, m, q, lease, visit)
			_ = f.host.Loop.Visit(ctx, func() { delete(f.running, m) })
		})
	}
	q.inserted = f.host.Now()
	select {
	case q.wake <- struct{}{}:
	default:
	}
}

// needed reports whether nothing else finds the new keys of a map as soon.
func (f *quickScans) needed(m *Map) bool {
	for parent := range f.running {
		if travelsWith(m, parent) {
			return false
		}
	}
	return m.Stage == feature.Live && f.sc.Capture.ScansByDefault(m.Map)
}

// travelsWith reports whether the agent looks up the new elements of dependent as soon as it finds their parents. The parents'
// map can then have the budget of both. That excludes a map with links of its own, which may also hold connections of its own.
func travelsWith(dependent, parent *Map) bool {
	return dependent.IdleTimeout > 0 && len(dependent.Links) == 0 && parent.KeepsMap(dependent.Name)
}

// noteRead notes that a quick scan has found all new keys of a map, and so of the maps that travel with it.
func (f *quickScans) noteRead(scanned *Map, now int64) {
	for _, m := range f.sc.maps {
		if m == scanned || travelsWith(m, scanned) {
			m.delays.inserts.Read(now)
		}
	}
}

// period returns the time between two quick scans, or 0 if the regular scans come as often.
func (f *quickScans) period(m *Map, q *quickScanner) time.Duration {
	regular := max(m.ScansEvery(), time.Duration(m.took))
	period := pace{
		Maps:    len(f.running),
		Regular: float64(m.work.Typical()) / float64(regular),
		Work:    min(m.quickWork.Typical(), m.work.Typical()), // The map may have shrunk since its last quick scan.
		Idle:    time.Duration(f.host.Now() - q.inserted),
	}.Period()
	if period >= regular || !f.needed(m) {
		return 0
	}
	return period
}

// run scans a map until that gains nothing, or the map is bound anew or cannot be read.
// Both leases are of that map; visit is the cheaper one, for calls that change no entry.
func (f *quickScans) run(ctx context.Context, m *Map, q *quickScanner, lease, visit feature.Lease) {
	inserts := hostmap.NewInserts(lease.Kernel)
	for began := f.host.Now(); ; {
		var period time.Duration
		if visit.Call(ctx, func() { period = f.period(m, q) }) != nil || period == 0 {
			return
		}
		select {
		case <-f.host.Loop.Done():
			return
		case <-q.wake:
			if time.Duration(f.host.Now()-began) < period {
				continue
			}
		case <-time.After(period - time.Duration(f.host.Now()-began)):
		}
		began = f.host.Now()
		waited, err := f.scan(ctx, lease, inserts)
		ended := f.host.Now()
		_ = visit.Call(ctx, func() {
			if m.quickWork.Add(time.Duration(ended-began) - waited); err == nil {
				f.noteRead(m, f.host.Now())
			}
		})
		if err != nil {
			return
		}
	}
}

// errTooManyNewKeys ends the quick scans of a map until a regular scan has taken its new keys.
var errTooManyNewKeys = errors.New("the map is full, or is being filled in bulk")

// scan reads a map once, and passes the keys that the last read did not have to the event loop. It returns how long it has waited for that loop.
func (f *quickScans) scan(ctx context.Context, lease feature.Lease, inserts []*hostmap.Changes) (waited time.Duration, err error) {
	for i, kernel := range lease.Kernel.Watched() {
		err := scan.Reader{Now: f.host.Now}.Read(ctx, kernel, onlyChanged(inserts[i], func(e elements) (left error) {
			hostmap.Sighted(lease.Kernel, i, e.keys, e.n)
			err := lease.CallTimed(ctx, f.host.Now, &waited, func(now int64) {
				if !lease.Map.State.ScannedInserts(e.keys, e.values, e.n, e.readAt, now) {
					left = errTooManyNewKeys
				}
			})
			return cmp.Or(err, left)
		}))
		if err != nil {
			return waited, err
		}
	}
	return waited, nil
}
