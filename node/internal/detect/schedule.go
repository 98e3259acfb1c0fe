package detect

import (
	"context"
	"errors"

	"github.com/mapgossip/mapgossip/internal/advisor"
	"github.com/mapgossip/mapgossip/internal/loop"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/internal/feature"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

// StartDue starts the scans that are due.
func (sc *Scanner) StartDue(ctx context.Context) {
	now := sc.host.Now()
	for _, m := range sc.maps {
		switch {
		case !m.mayStart():
		case m.requested != nil || m.Lost || m.outdated(m.dueBy(now)):
			sc.start(ctx, m)
		case sc.extraDue(m, m.dueBy(now)):
			sc.startExtra(ctx, m)
		}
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

// mayStart reports whether the map is live, and no regular or extra scan is running.
func (m *Map) mayStart() bool {
	isLive := m.Kernel != nil && !m.Replaced && m.Stage == feature.Live
	return isLive && !m.running
}

// startExtra starts an extra scan.
func (sc *Scanner) startExtra(ctx context.Context, m *Map) {
	m.running = true
	m.offBeat = false
	kind := sc.extraScan(m)
	sc.host.Loop.Go(func() {
		err := sc.scanChanges(ctx, m, kind, nil) // The next regular scan reports an unreadable map.
		_ = sc.host.Loop.Visit(ctx, func() {
			m.running = false
			if err == nil {
				m.LastScan = sc.Time()
			}
			isAskedFor := m.wanted || m.requested != nil
			if isAskedFor || m.Lost || m.outdated(sc.host.Now()) {
				sc.start(ctx, m)
			}
			if err == nil {
				sc.startOverdueCounts(ctx, m)
			}
		})
	})
}

// startOverdueCounts starts an extra scan of a map with counters, if the scan that has just ended
// has made it miss its beat.
func (sc *Scanner) startOverdueCounts(ctx context.Context, m *Map) {
	if m.mayStart() && m.hasCounters() && sc.extraDue(m, sc.host.Now()) {
		sc.startExtra(ctx, m)
		m.offBeat = true
	}
}

// start starts a regular or requested scan of a live map, unless a scan is running.
func (sc *Scanner) start(ctx context.Context, m *Map) {
	if !m.mayStart() {
		return
	}
	m.running = true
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
	kind := reconcile.ChangeScan{Horizon: m.fullEvery()}
	m.reconfigured = false
	m.offBeat = false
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
			m.running = false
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
			hasOverrun := m.outdated(sc.host.Now())
			if m.requested != nil || hasOverrun {
				sc.start(ctx, m)
				m.offBeat = hasOverrun
			}
			if err == nil {
				sc.startOverdueCounts(ctx, m)
			}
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
