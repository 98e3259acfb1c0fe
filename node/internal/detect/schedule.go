package detect

import (
	"context"
	"errors"

	"github.com/mapgossip/mapgossip/internal/advisor"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/internal/sched/loop"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/internal/feature"
)

// StartDue starts the scans that are due. The Node calls it at each beat of its timer.
func (sc *Scanner) StartDue(ctx context.Context) {
	now := sc.host.Now()
	for _, m := range sc.maps {
		if m.Scanning() {
			m.missedBeat = now
		}
		sc.startAtBeat(ctx, m, now)
	}
}

// startAtBeat starts the scans that a map has due at a beat, which may have passed. The next scan is
// timed from that beat. Otherwise a late scan would make its successor skip a beat, and the changes
// that pile up meanwhile would make that one late, too.
func (sc *Scanner) startAtBeat(ctx context.Context, m *Map, beat int64) {
	due := beat + m.lag
	lag := sc.host.Now() - beat
	isUrgent := m.requested != nil || m.Lost
	switch {
	case !m.mayStart(), !isUrgent && !m.outdated(due):
	case !isUrgent && sc.restsAt(m, due):
		m.State.ScansRest = true
		m.delays.rested(due)
	default:
		sc.start(ctx, m)
		m.lag = lag
	}
	if m.mayStartExtra() && sc.extraDue(m, due) {
		sc.startExtra(ctx, m)
		m.lag = lag
	}
}

// startNext starts the scan that has waited for the end of the previous one, if there is one.
func (sc *Scanner) startNext(ctx context.Context, m *Map) {
	if m.Scanning() {
		return // The other scan calls startNext when it ends.
	}
	beat := m.missedBeat
	m.missedBeat = 0
	isHurried := m.awaited > m.scanBegan && m.outdated(sc.host.Now())
	switch {
	case m.wanted, m.requested != nil, isHurried:
		sc.start(ctx, m)
	case beat != 0:
		sc.startAtBeat(ctx, m, beat)
	}
}

// Hurry brings the next scan of a map forward, for a feature that must know what programs have
// inserted before the given boot time. It has an effect only if the map has no kernel hooks, and
// its scans are short (see hurryRest).
func (sc *Scanner) Hurry(view *feature.Map, until int64) {
	m := sc.byView[view]
	if mode := sc.Capture.Mode(m.Map); mode == mapwatch.ModeScan && until > m.awaited {
		m.awaited = until
		if m.outdated(sc.host.Now()) {
			sc.start(context.Background(), m) // The scan needs no cancellation: it stops when the event loop stops.
		}
	}
}

// Start starts a regular scan of a live map, unless one is running. It follows a running
// extra scan.
func (sc *Scanner) Start(ctx context.Context, view *feature.Map) {
	m := sc.byView[view]
	m.wanted = true
	sc.start(ctx, m)
}

func (m *Map) isLive() bool { return m.Kernel != nil && !m.Replaced && m.Stage == feature.Live }

// mayStart reports whether the map is live, and no regular or extra scan is running.
func (m *Map) mayStart() bool { return m.isLive() && !m.Scanning() }

// mayStartExtra reports whether the map is live, and no running scan excludes an extra one.
func (m *Map) mayStartExtra() bool {
	if m.running == restingScan && m.overlapsScans() {
		return m.isLive() && !m.runningExtra
	}
	return m.mayStart()
}

// startExtra starts an extra scan.
func (sc *Scanner) startExtra(ctx context.Context, m *Map) {
	m.runningExtra = true
	kind := sc.extraScan(m)
	sc.host.Loop.Go(func() {
		err := sc.scanChanges(ctx, m, kind, nil) // The next regular scan reports an unreadable map.
		_ = sc.host.Loop.Visit(ctx, func() {
			m.runningExtra = false
			if err == nil {
				m.LastScan = sc.Time()
			}
			if m.Lost {
				m.wanted = true
			}
			sc.startNext(ctx, m)
		})
	})
}

// start starts a regular or requested scan of a live map, unless a scan is running.
func (sc *Scanner) start(ctx context.Context, m *Map) {
	if !m.mayStart() {
		return
	}
	m.recovering = m.Lost
	m.Lost = false
	now := sc.host.Now()
	purpose := scanCompare
	request := m.requested
	m.requested = nil
	if request != nil && request.full {
		purpose = scanRequested
	}
	brought := purpose == scanCompare && (request != nil || m.awaited > m.scanBegan)
	m.Scans.Early = brought && now-m.regular < int64(m.ScansEvery())
	if !m.Scans.Early {
		m.regular = now
	}
	full := purpose == scanRequested || sc.needsFullScan(m, request != nil, now)
	m.running = exclusiveScan
	if full && purpose == scanCompare {
		m.running = restingScan
	}
	if full { // If this scan fails, Lost makes the next one a full scan, too.
		m.changes.DropHidden()
	}
	kind := reconcile.ChangeScan{Horizon: m.fullEvery()}
	m.reconfigured = false
	m.lag = 0
	sc.host.Loop.Go(func() {
		var err error
		if full {
			err = sc.scan(ctx, m, nil, purpose, request.report())
		} else {
			err = sc.scanChanges(ctx, m, kind, request.report())
		}
		wasEnded := ctx.Err() != nil || errors.Is(err, loop.ErrStopped) || errors.Is(err, feature.ErrReplaced)
		if err != nil && !wasEnded {
			sc.host.Log.Warn("cannot scan the map", "map", m.Name, "error", err)
		}
		var later []func(context.Context)
		_ = sc.reading(m).call(ctx, func() {
			m.running = noScan
			m.recovering = false
			m.wanted = false
			if err == nil {
				m.LastScan, m.took = sc.Time(), sc.host.Now()-m.scanBegan
				if !m.Scans.Early {
					m.Scans.Count = min(m.Scans.Count+1, advisor.SampledScans+1)
				}
				for _, f := range sc.on.Scanned {
					if work := f(m.Map); work != nil {
						later = append(later, work)
					}
				}
			} else {
				m.Lost = true
			}
			sc.startNext(ctx, m)
		})
		request.end(err)
		for _, work := range later {
			work(ctx)
		}
	})
}

// ImportMaps scans every kernel map for the first time, before the member joins the cluster. It blocks.
// reconcile.Map.Scanned decides for each element whether the element or the store's entry wins.
func (sc *Scanner) ImportMaps(ctx context.Context) error {
	var maps []*Map
	if err := sc.host.Loop.Call(ctx, func() { maps = sc.withKernel() }); err != nil {
		return err
	}
	for _, m := range maps {
		if err := sc.scan(ctx, m, nil, scanImport, nil); err != nil && !errors.Is(err, feature.ErrReplaced) {
			return err
		}
	}
	return nil
}

// StartImport starts the first scan of a kernel map that the Node has opened after its startup. It
// does not block.
func (sc *Scanner) StartImport(ctx context.Context, m *Map) {
	m.Stage = feature.Importing
	kernel := m.Kernel
	sc.host.Loop.Go(func() {
		err := sc.scan(ctx, m, kernel, scanImport, nil)
		if err == nil || errors.Is(err, feature.ErrReplaced) {
			return
		}
		if ctx.Err() == nil && !errors.Is(err, loop.ErrStopped) {
			sc.host.Log.Warn("cannot bind the map; the agent retries", "map", m.Name, "error", err)
		}
		_ = sc.host.Loop.Call(ctx, func() {
			if m.Kernel == kernel && m.Stage == feature.Importing {
				m.Stage = feature.Bound
			}
		})
	})
}
