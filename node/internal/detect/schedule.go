package detect

import (
	"context"
	"errors"
	"time"

	"github.com/mapgossip/mapgossip/internal/advisor"
	"github.com/mapgossip/mapgossip/internal/loop"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/internal/feature"
)

// hurryShare limits the CPU time of the scans that Hurry brings forward to about 1 %. The time from
// the start of the previous scan to the start of such a scan is at least about hurryShare times the
// duration of one scan.
const hurryShare = 100

// StartDue starts the scans that are due.
func (sc *Scanner) StartDue(ctx context.Context) {
	now := sc.host.Now()
	for _, m := range sc.maps {
		if m.Kernel != nil && (m.requested != nil || m.Lost || m.outdated(now)) {
			sc.start(ctx, m)
		}
		sc.startPolling(ctx, m)
	}
}

// outdated reports whether a scan is due. A scan is already due after nine tenths of its interval,
// so that a call of StartDue that comes a little early does not skip the scan.
func (m *Map) outdated(now int64) bool {
	interval := m.ScansEvery()
	if m.awaited > m.scanBegan {
		interval = min(interval, hurryShare*time.Duration(m.took))
	}
	return now-m.scanBegan >= int64(interval-interval/10)
}

// Hurry brings the next scan of a map forward, for a feature that must know what programs have
// inserted before the given boot time. It has an effect only if the map has no kernel hooks, and
// its scans are short (see hurryShare).
func (sc *Scanner) Hurry(view *feature.Map, until int64) {
	m := sc.byView[view]
	if mode := sc.Capture.Mode(m.Map); mode == mapwatch.ModeScan && until > m.awaited {
		if m.awaited = until; m.outdated(sc.host.Now()) {
			sc.start(context.Background(), m) // The scan needs no cancellation: it stops when the event loop stops.
		}
	}
}

// Start starts a regular scan of a live map, unless one is running.
func (sc *Scanner) Start(ctx context.Context, m *feature.Map) { sc.start(ctx, sc.byView[m]) }

// start starts a scan of a live map, unless one is running.
func (sc *Scanner) start(ctx context.Context, m *Map) {
	if m.running || m.Replaced || m.Stage != feature.Live {
		return
	}
	m.running, m.recovering, m.Lost = true, m.Lost, false
	purpose, request := scanCompare, m.requested
	if request != nil {
		purpose, m.requested = scanRequested, nil
	}
	now := sc.host.Now()
	if m.Scans.Early = request == nil && m.awaited > m.scanBegan && now-m.regular < int64(m.ScansEvery()); !m.Scans.Early {
		m.regular = now
	}
	shortcut := sc.unchanged
	if m.Refresh > 0 {
		shortcut = sc.scanUses
	}
	sc.host.Loop.Go(func() {
		done, err := false, error(nil)
		if purpose == scanCompare {
			done, err = shortcut(ctx, m)
		}
		if !done && err == nil {
			err = sc.scan(ctx, m, nil, purpose, request.report())
		}
		if err != nil && ctx.Err() == nil && !errors.Is(err, loop.ErrStopped) && !errors.Is(err, feature.ErrReplaced) {
			sc.host.Log.Warn("cannot scan the map", "map", m.Name, "error", err)
		}
		var later []func(context.Context)
		_ = sc.reading(m).call(ctx, func() {
			m.running, m.recovering = false, false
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
			if m.requested != nil || m.outdated(sc.host.Now()) {
				sc.start(ctx, m)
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
