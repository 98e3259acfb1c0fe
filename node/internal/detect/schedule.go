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

// Early scans take at most one part in hurryShare of the time.
const hurryShare = 100

// StartDue starts the scans that are due.
func (sc *Scanner) StartDue(ctx context.Context) {
	now := sc.host.Now()
	for _, b := range sc.maps {
		if b.Kernel != nil && (b.requested != nil || b.Lost || b.outdated(now)) {
			sc.start(ctx, b)
		}
		sc.startPolling(ctx, b)
	}
}

// outdated reports whether the latest scan began a scan interval ago, or earlier. A tenth
// less will do: else a tick of StartDue that comes a little early would be left out.
func (b *Map) outdated(now int64) bool {
	interval := b.ScansEvery()
	if b.awaited > b.scanBegan {
		interval = min(interval, hurryShare*time.Duration(b.took))
	}
	return now-b.scanBegan >= int64(interval-interval/10)
}

// hurry scans a map early if only a scan shows what programs have inserted until some time (boot), and its scans are short.
func (sc *Scanner) Hurry(m *feature.Map, until int64) {
	b := sc.byView[m]
	if mode := sc.Capture.Mode(b.Map); mode == mapwatch.ModeScan && until > b.awaited {
		if b.awaited = until; b.outdated(sc.host.Now()) {
			sc.start(context.Background(), b) // the end of the event loop ends the scan
		}
	}
}

// Start starts a regular scan of a live map, unless one is running.
func (sc *Scanner) Start(ctx context.Context, m *feature.Map) { sc.start(ctx, sc.byView[m]) }

// start starts a scan of a live map, unless one is running.
func (sc *Scanner) start(ctx context.Context, b *Map) {
	if b.running || b.Replaced || b.Stage != feature.Live {
		return
	}
	b.running, b.recovering, b.Lost = true, b.Lost, false
	purpose, request := scanCompare, b.requested
	if request != nil {
		purpose, b.requested = scanRequested, nil
	}
	now := sc.host.Now()
	if b.Scans.Early = request == nil && b.awaited > b.scanBegan && now-b.regular < int64(b.ScansEvery()); !b.Scans.Early {
		b.regular = now
	}
	shortcut := sc.unchanged
	if b.Refresh > 0 {
		shortcut = sc.scanUses
	}
	sc.host.Loop.Go(func() {
		done, err := false, error(nil)
		if purpose == scanCompare {
			done, err = shortcut(ctx, b)
		}
		if !done && err == nil {
			err = sc.scan(ctx, b, nil, purpose, request.report())
		}
		if err != nil && ctx.Err() == nil && !errors.Is(err, loop.ErrStopped) && !errors.Is(err, feature.ErrReplaced) {
			sc.host.Log.Warn("cannot scan the map", "map", b.Name, "error", err)
		}
		var later []func(context.Context)
		_ = sc.host.Loop.Call(ctx, func() {
			b.running, b.recovering = false, false
			if err == nil {
				b.LastScan, b.took = sc.Time(), sc.host.Now()-b.scanBegan
				if !b.Scans.Early {
					b.Scans.Count = min(b.Scans.Count+1, advisor.SampledScans+1)
				}
				for _, f := range sc.on.Scanned {
					if work := f(b.Map); work != nil {
						later = append(later, work)
					}
				}
			} else {
				b.Lost = true
			}
			if b.requested != nil || b.outdated(sc.host.Now()) {
				sc.start(ctx, b)
			}
		})
		request.end(err)
		for _, work := range later {
			work(ctx)
		}
	})
}

// ImportMaps scans every kernel map for the first time, before the cluster runs. See
// reconcile.Map.Scanned for what becomes of their contents.
func (sc *Scanner) ImportMaps(ctx context.Context) error {
	var maps []*Map
	if err := sc.host.Loop.Call(ctx, func() { maps = sc.withKernel() }); err != nil {
		return err
	}
	for _, b := range maps {
		if err := sc.scan(ctx, b, nil, scanImport, nil); err != nil && !errors.Is(err, feature.ErrReplaced) {
			return err
		}
	}
	return nil
}

// StartImport starts the first scan of a kernel map that was bound after the start.
func (sc *Scanner) StartImport(ctx context.Context, b *Map) {
	b.Stage = feature.Importing
	kernel := b.Kernel
	sc.host.Loop.Go(func() {
		err := sc.scan(ctx, b, kernel, scanImport, nil)
		if err == nil || errors.Is(err, feature.ErrReplaced) {
			return
		}
		if ctx.Err() == nil && !errors.Is(err, loop.ErrStopped) {
			sc.host.Log.Warn("cannot bind the map; the agent retries", "map", b.Name, "error", err)
		}
		_ = sc.host.Loop.Call(ctx, func() {
			if b.Kernel == kernel && b.Stage == feature.Importing {
				b.Stage = feature.Bound
			}
		})
	})
}
