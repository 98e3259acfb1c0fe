package detect

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/hostmap/scan"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/node/internal/feature"
)

// quickScans is the feature that finds new keys between two regular scans of a map without kernel
// hooks, while programs add keys.
//
// A quick scan ignores known keys and deletes, and no other feature sees it. That avoids the side
// effects of more frequent regular scans. Those would send changing counters more often, would more
// often catch a list empty while a loader flushes and refills it, and would make rules that count
// scans act sooner.
type quickScans struct {
	host    feature.Host
	sc      *Scanner
	running map[*Map]*quickScanner
}

// quickScanner is the state of one map's quick scans. Only the event loop uses the fields inserted,
// gap and primed.
type quickScanner struct {
	inserts  *hostmap.Changes
	inserted int64         // At this boot time, the agent last found a new key.
	gap      time.Duration // gap is the mean time between the latest new keys of a list, and otherwise 0.
	primed   bool          // A quick scan of the present kind, search or copy, has run.
	// wake signals a new key. It cuts short the pause between two quick scans, which grows while
	// the map is idle.
	wake chan struct{}
}

func (f *quickScans) Subscribe(on *feature.Hooks) { on.Executed.Add(f.noteInserts) }

// noteInserts starts or speeds up the quick scans of a map to which a program has added keys.
func (f *quickScans) noteInserts(view *feature.Map, r reconcile.Ready) {
	inserted := func(k reconcile.RecentKey) bool { return k.Origin == reconcile.Inserted }
	if len(r.Unrecorded) == 0 || !slices.ContainsFunc(r.Recent, inserted) {
		return
	}
	m := f.sc.byView[view] // The result is nil for the store of a map's counters, which has no kernel map.
	if m == nil || !f.needed(m) {
		return
	}
	q := f.running[m]
	if q == nil {
		q = &quickScanner{inserts: hostmap.NewInserts(m.Kernel), wake: make(chan struct{}, 1)}
		f.running[m] = q
		r := f.sc.reading(m)
		lease := r.lease()
		visit := m.Lease(f.host.Loop.Visit)
		f.host.Loop.Go(func() {
			ctx := context.Background() // The scans need no cancellation: they stop when the event loop stops.
			f.run(ctx, r, q, lease, visit)
			_ = f.host.Loop.Visit(ctx, func() { delete(f.running, m) })
		})
	}
	now := f.host.Now()
	gap := time.Duration(0)
	if isList(view) {
		gap = meanGap(q.gap, time.Duration(now-q.inserted), len(r.Recent))
	}
	q.inserted = now
	q.gap = gap
	select {
	case q.wake <- struct{}{}:
	default:
	}
}

// needed reports whether a map needs quick scans. It does if it has no kernel hooks and the
// operator has not set a scan interval, unless the quick scans of another map already find its new
// keys (see travelsWith).
func (f *quickScans) needed(m *Map) bool {
	if isDependent(m) {
		for parent := range f.running {
			if travelsWith(m, parent) {
				return false
			}
		}
	}
	return m.Stage == feature.Live && f.sc.Capture.ScansByDefault(m.Map)
}

// travelsWith reports whether quick scans of the map parent also find the new elements of the map
// dependent. They do if parent links to dependent (option "keeps") and dependent has an idle
// timeout, because the agent then looks up the dependents of each new element. Such a map needs no
// quick scans, which leaves more CPU time for parent. The result is false if dependent has links of
// its own, because it may then also hold connections to which no element of parent links.
func travelsWith(dependent, parent *Map) bool {
	return isDependent(dependent) && parent.KeepsMap(dependent.Name)
}

// isDependent reports whether m can be the dependent map of travelsWith.
func isDependent(m *Map) bool { return m.IdleTimeout > 0 && len(m.Links) == 0 }

// noteRead notes, for NoticeDelays, that a quick scan has found all new keys of a map. It notes the
// same for each linked map whose new keys that scan also finds, see travelsWith.
func (f *quickScans) noteRead(scanned *Map, now int64) {
	scanned.delays.inserts.Read(now)
	if len(scanned.Links) == 0 {
		return
	}
	for _, m := range f.sc.maps {
		if travelsWith(m, scanned) {
			m.delays.inserts.Read(now)
		}
	}
}

// period returns the time between two quick scans, or 0 if the regular scans come as often.
func (f *quickScans) period(m *Map, q *quickScanner) time.Duration {
	if searches := hostmap.SearchesInserts(m.Kernel); searches != m.searches { // A search and a copy of the map take very different times.
		m.searches = searches
		m.quickWork = workTimes{}
		q.primed = false
	}
	regular := max(m.ScansEvery(), time.Duration(m.took))
	period := pace{
		Maps:     len(f.running),
		Regular:  float64(m.work.Typical()) / float64(regular),
		Work:     min(m.quickWork.Typical(), 2*m.work.Latest()), // The map may have shrunk since its last quick scan.
		Searches: m.searches,
		Gap:      q.gap,
		Idle:     time.Duration(f.host.Now() - q.inserted),
	}.Period()
	if period >= regular || !f.needed(m) {
		return 0
	}
	return period
}

// run repeats the quick scans of a map. It returns once they would come no more often than regular
// scans, or when the kernel map is replaced or cannot be read. Both lease and visit are leases of
// the map. Calls that change no entry use visit, which costs less CPU time.
func (f *quickScans) run(ctx context.Context, r *reading, q *quickScanner, lease, visit feature.Lease) {
	m := r.m
	var period time.Duration
	plan := func() { period = f.period(m, q) }
	for began, err := f.host.Now(), visit.Call(ctx, plan); err == nil && period > 0; {
		select {
		case <-f.host.Loop.Done():
			return
		case <-q.wake:
			if period > minPeriod { // A new key cannot make the period any shorter than that.
				err = visit.Call(ctx, plan)
			}
			if err != nil || period == 0 || time.Duration(f.host.Now()-began) < period {
				continue
			}
		case <-time.After(period - time.Duration(f.host.Now()-began)):
		}
		began = f.host.Now()
		r.work = 0
		failed := f.scan(ctx, r, lease, q.inserts)
		err = cmp.Or(failed, visit.Call(ctx, func() {
			// The first search finds nothing, and may have to load its program. So it does not show
			// how long searches take.
			if q.primed || !m.searches {
				m.quickWork.Add(r.work)
				if failed == nil {
					f.noteRead(m, f.host.Now())
				}
			}
			q.primed = true
			plan()
		}))
	}
}

// errTooManyNewKeys ends the quick scans of a map if the map is full, or if too many new keys wait
// for a lookup. The remaining keys are left to the next regular scan. Unlike a quick scan, a
// regular scan limits its pace while a map is filled in bulk, and sends the deletes of a full map
// before the inserts.
var errTooManyNewKeys = errors.New("the map is full, or is being filled in bulk")

// scan reads a map once, and passes the keys that the last read did not have to the event loop.
func (f *quickScans) scan(ctx context.Context, r *reading, lease feature.Lease, inserts *hostmap.Changes) error {
	return r.readAtOnce(ctx, inserts, nil, true, func(c scan.Chunk) (left error) {
		if c.Len == 0 {
			return nil
		}
		err := lease.Call(ctx, func() {
			if !lease.Map.State.ScannedInserts(c.Keys, c.Values, c.Len, c.ReadAt, f.host.Now()) {
				left = errTooManyNewKeys
			}
		})
		return cmp.Or(err, left)
	})
}
