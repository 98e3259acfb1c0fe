package detect

import (
	"context"
	"time"

	"github.com/mapgossip/mapgossip/internal/advisor"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/scan"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/internal/feature"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

// MapOptions.Refresh needs frequent scans only to find the elements that packets have used. A use
// scan therefore reads the whole kernel map, but translates and compares only the elements whose
// bytes have changed lately. Full scans still come as often as the other options need them: they
// find missing keys and expire idle entries.

// useRepeats is how many further use scans compare an element after its last change. The agent
// tells other members that a packet has used an element only once the entry is older than
// MapOptions.Refresh. That is at most two scans after the change. The third repeat allows for scans
// that come a little early.
const useRepeats = 3

// useScanSuffices reports whether the scan that is due at now can be a use scan.
func (sc *Scanner) useScanSuffices(m *Map, now int64) bool {
	t := m.Translation()
	switch mode := sc.Capture.Mode(m.Map); {
	case !t.HasTimes(), t.ManagedTimers() != nil, len(m.Kernel.Watched()) != 1, m.Into != "":
		return false // In a map of such a kind, a packet may use a key without changing the bytes that a use scan reads.
	case mode != mapwatch.ModeFexit && mode != mapwatch.ModeFentry, m.recovering, m.Drained, !m.State.Standby.TrustsRemovals():
		return false // Keys may have been deleted without a kernel hook's record, and only a full scan finds missing keys.
	case m.Scans.Count < advisor.SampledScans:
		return false // The advisor, which suggests missing options, samples the elements of the first full scans.
	}
	// Scans start at intervals of ScansEvery, so a full scan cannot run exactly when it is due. The
	// scan that starts nearest to the due time becomes the full scan.
	return time.Duration(now-m.fullFrom)+m.ScansEvery()/2 < min(m.Scans.Interval, m.ExpiryScanLimit())
}

// scanUses runs a use scan, and reports false if the map needs a full scan instead.
func (sc *Scanner) scanUses(ctx context.Context, m *Map) (scanned bool, err error) {
	var s *reconcile.Scan
	var lease feature.Lease
	var uses *hostmap.Changes
	r, began := sc.reading(m), sc.host.Now()
	if err := r.call(ctx, func() {
		if m.Stage != feature.Live || !sc.useScanSuffices(m, began) {
			return
		}
		// m.uses stays nil until this read is complete, so that a partial read is forgotten.
		if uses, m.uses = m.uses, nil; uses == nil {
			uses = m.Translation().NewUses(useRepeats)
		}
		s, lease, m.scanBegan = m.State.BeginScan(began, nil, false), r.lease(), began
	}); err != nil || s == nil {
		return false, err
	}
	err = r.read(ctx, scan.Reader{}, lease.Kernel.Watched()[0], onlyChanged(uses, func(e elements) error {
		return lease.Call(ctx, func() {
			sc.compare(m, s, e, false, sc.host.Now())
			sc.settleSoon(m)
		})
	}))
	if err != nil {
		return false, ctx.Err() // The full scan that follows reports the cause.
	}
	return true, lease.Call(ctx, func() {
		m.uses = uses
		m.noteScanned(began, sc.host.Now())
	})
}
