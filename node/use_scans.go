package node

import (
	"context"
	"time"

	"github.com/mapgossip/mapgossip/internal/advisor"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/scan"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

// MapOptions.Refresh needs frequent scans only to find the elements that packets have used. A use scan therefore reads the
// whole kernel map, but translates and compares only the elements whose bytes have changed lately. Full scans still come as
// often as the other options need them: they find missing keys and expire idle entries.

// useRepeats is how many further use scans compare an element after its last change. A use gets its version only once the
// entry is one Refresh old, which is two scans later at most. The third scan allows for scans that come a little early.
const useRepeats = 3

// useScanSuffices reports whether the scan that is due at now (boot) can be a use scan.
func (sc *scanner) useScanSuffices(b *binding, now int64) bool {
	t := b.translation()
	switch mode, _ := sc.capture.modeOf(b); {
	case !t.HasTimes(), t.ManagedTimers() != nil, len(b.kernel.Watched()) != 1, b.Into != "":
		return false // The bytes of one element do not show each use.
	case mode != mapwatch.ModeFexit && mode != mapwatch.ModeFentry, b.scan.recovering, b.scan.drained, !b.state.Standby.Vouches():
		return false // Keys may be missing without a record.
	case b.scan.here < advisor.SampledScans:
		return false // The first scans provide the advisor's samples.
	}
	// The next full scan is the one that is nearest to its due time.
	return time.Duration(now-b.scan.fullFrom)+b.scansEvery()/2 < min(b.capture.scanInterval, b.ExpiryScanLimit())
}

// scanUses runs a use scan, and reports false if the map needs a full scan instead.
func (sc *scanner) scanUses(ctx context.Context, b *binding) (scanned bool, err error) {
	var s *reconcile.Scan
	var m lease
	var uses *hostmap.Changes
	began := sc.clock.now()
	if err := sc.loop.Call(ctx, func() {
		if b.stage != live || !sc.useScanSuffices(b, began) {
			return
		}
		if uses, b.scan.uses = b.scan.uses, nil; uses == nil { // Only a complete read is worth remembering.
			uses = b.translation().NewUses(useRepeats)
		}
		s, m, b.scan.scanBegan = b.state.BeginScan(began, nil, false), b.lease(sc.loop.Call), began
	}); err != nil || s == nil {
		return false, err
	}
	uses.Begin()
	err = scan.Reader{Now: sc.clock.now, Rest: restBetweenChunks()}.Read(ctx, m.kernel.Watched()[0], func(c scan.Chunk) error {
		keys, values, n := uses.In(c)
		if n == 0 {
			return nil
		}
		return m.call(ctx, func() {
			now := sc.clock.now()
			b.state.Scanned(s, keys, values, n, false, c.ReadAt, now)
			sc.clock.read()
			b.state.Age(keys, values, n, c.ReadAt, sc.clock.wall(c.ReadAt), now)
			if b.state.Unsettled.Settling() {
				sc.capture.barrier()
			}
		})
	})
	if err != nil {
		return false, ctx.Err() // The full scan that follows reports the cause.
	}
	return true, m.call(ctx, func() {
		b.scan.uses = uses
		b.noteScanned(began, sc.clock.now())
	})
}
