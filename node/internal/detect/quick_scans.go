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
	"github.com/mapgossip/mapgossip/internal/sched/alarm"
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
	rereads *rereads
	running map[*Map]*quickScanner
}

// quickScanner is the state of one map's quick scans. Only the event loop uses it.
type quickScanner struct {
	inserted int64         // At this boot time, the agent last found a new key.
	gap      time.Duration // gap is the mean time between the latest new keys of a list, and otherwise 0.
	primed   bool          // A quick scan of the present kind, search or copy, has run.
	began    int64         // The latest quick scan began at this boot time.
	period   time.Duration // The alarm next rings this long after began. After 0, the quick scans end.
	next     alarm.Alarm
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
	now := f.host.Now()
	q := f.running[m]
	if q == nil {
		q = f.start(m, now)
	}
	gap := time.Duration(0)
	if isList(view) {
		gap = meanGap(q.gap, time.Duration(now-q.inserted), len(r.Recent))
	}
	q.inserted = now
	q.gap = gap
	if q.period > minPeriod { // The period grows while the map is idle, and a new key cuts it short.
		f.plan(m, q, now)
	}
}

// start starts the quick scans of a map.
func (f *quickScans) start(m *Map, now int64) *quickScanner {
	q := &quickScanner{began: now}
	f.running[m] = q
	inserts := hostmap.NewInserts(m.Kernel)
	r := f.sc.reading(m)
	lease := r.lease()
	visit := m.Lease(f.host.Loop.Visit)
	q.next = f.sc.goWithAlarm(func(next alarm.Alarm) {
		ctx := context.Background() // The scans need no cancellation: they stop when the event loop stops.
		f.run(ctx, r, q, next, inserts, lease, visit)
		_ = f.host.Loop.Visit(ctx, func() {
			f.setPeriod(q, 0)
			delete(f.running, m)
		})
	})
	return q
}

// plan sets the alarm for the next quick scan.
func (f *quickScans) plan(m *Map, q *quickScanner, now int64) {
	f.setPeriod(q, f.period(m, q, now))
	q.next.Set(q.period - time.Duration(now-q.began))
}

// setPeriod also notes whether the quick scans carry the rereads, which they do at minPeriod.
func (f *quickScans) setPeriod(q *quickScanner, period time.Duration) {
	carried, carries := q.period == minPeriod, period == minPeriod
	q.period = period
	switch {
	case carries && !carried:
		f.rereads.addCarriers(1)
	case carried && !carries:
		f.rereads.addCarriers(-1)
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
func (f *quickScans) period(m *Map, q *quickScanner, now int64) time.Duration {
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
		Idle:     time.Duration(now - q.inserted),
	}.Period()
	if period >= regular || !f.needed(m) {
		return 0
	}
	return period
}

// run repeats the quick scans of a map. It returns once they would come no more often than regular
// scans, or when the kernel map is replaced or cannot be read. Both lease and visit are leases of
// the map. Calls that change no entry use visit, which costs less CPU time.
func (f *quickScans) run(ctx context.Context, r *reading, q *quickScanner, next alarm.Alarm, inserts *hostmap.Changes, lease, visit feature.Lease) {
	m := r.m
	var period time.Duration
	err := visit.Call(ctx, func() {
		f.plan(m, q, f.host.Now())
		period = q.period
	})
	for err == nil && period > 0 && next.Wait() {
		began := f.host.Now()
		r.work = 0
		failed := f.scan(ctx, r, lease, inserts, period == minPeriod)
		err = cmp.Or(failed, visit.Call(ctx, func() {
			now := f.host.Now()
			// The first search finds nothing, and may have to load its program. So it does not show
			// how long searches take.
			if q.primed || !m.searches {
				m.quickWork.Add(r.work)
				if failed == nil {
					f.noteRead(m, now)
				}
			}
			q.primed = true
			q.began = began
			f.plan(m, q, now)
			period = q.period
		}))
	}
}

// errTooManyNewKeys ends the quick scans of a map if the map is full, or if too many new keys wait
// for a lookup. The remaining keys are left to the next regular scan. Unlike a quick scan, a
// regular scan limits its pace while a map is filled in bulk, and sends the deletes of a full map
// before the inserts.
var errTooManyNewKeys = errors.New("the map is full, or is being filled in bulk")

// scan reads a map once, and passes the keys that the last read did not have to the event loop. If it
// carries the rereads, it runs their round together with its first new keys, or else at its end.
func (f *quickScans) scan(ctx context.Context, r *reading, lease feature.Lease, inserts *hostmap.Changes, carries bool) error {
	pass := func(c scan.Chunk) (left error) {
		err := lease.Call(ctx, func() {
			if c.Len > 0 && !lease.Map.State.ScannedInserts(c.Keys, c.Values, c.Len, c.ReadAt, f.host.Now()) {
				left = errTooManyNewKeys
			}
			if carries {
				carries = false
				f.rereads.round()
			}
		})
		return cmp.Or(err, left)
	}
	err := r.readAtOnce(ctx, inserts, nil, true, func(c scan.Chunk) error {
		if c.Len == 0 {
			return nil
		}
		return pass(c)
	})
	if err != nil || !carries {
		return err
	}
	return pass(scan.Chunk{})
}
