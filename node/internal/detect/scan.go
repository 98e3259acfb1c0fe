package detect

import (
	"context"

	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/scan"
	"github.com/mapgossip/mapgossip/node/internal/feature"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

// scanPurpose says why a map is scanned.
type scanPurpose uint8

const (
	scanCompare   scanPurpose = iota // This scan runs at each interval, and after records were lost.
	scanImport                       // This is the first scan of a kernel map.
	scanFinal                        // Flush and ScanNow run this scan, without rests.
	scanRequested                    // Node.Scan requests this scan, which has no rests.
)

// scan runs a full scan. It passes a kernel map to the event loop, one chunk at a time, and then
// finds the entries that the kernel map lacks. It returns feature.ErrReplaced if the kernel map was
// replaced or reopened meanwhile. If kernel is nil, it reads the kernel map that m has at present.
// It counts the differences in report, unless report is nil.
func (sc *Scanner) scan(ctx context.Context, m *Map, kernel hostmap.Map, purpose scanPurpose, report *reconcile.Findings) (err error) {
	var s *reconcile.Scan
	drained := false // The scan moves m.Drained into this variable, and puts it back if the scan fails.
	trustedAtStart := true
	var features []feature.ScanHooks
	var lease feature.Lease
	var began int64
	var snapshot equality
	r := sc.reading(m)
	if err := r.call(ctx, func() {
		if kernel == nil {
			kernel = m.Kernel
		} else if kernel != m.Kernel {
			kernel = nil
			return
		}
		if purpose != scanImport && (m.Stage == feature.Bound || m.Stage == feature.Importing) {
			// The kernel map was opened after this scan became due. It needs its first scan
			// (scanImport), which alone can decide whether its contents or the store's entries win.
			kernel = nil
			return
		}
		drained, m.Drained, lease, trustedAtStart = m.Drained, false, r.lease(), m.State.Standby.TrustsRemovals()
		m.scanBegan, m.equal, snapshot.store = sc.host.Now(), nil, m.State.Store.Digest()
		began = m.scanBegan
		s = m.State.BeginScan(began, report, drained)
		// With DeletesFirst, the new keys of a full map are held back until the scan ends and has
		// found the deleted keys. A scanFinal must not hold keys back, because it may be cut short.
		s.DeletesFirst = purpose == scanCompare || purpose == scanRequested
		for _, f := range sc.on.Scanning {
			features = append(features, f(m.Map))
		}
	}); err != nil {
		return err
	}
	defer func() {
		if err != nil && drained {
			_ = r.call(ctx, func() { m.Drained = m.Drained || m.Kernel == kernel })
		}
	}()
	if kernel == nil {
		return feature.ErrReplaced
	}
	callIfBound := func(f func()) error { return lease.Call(ctx, f) }
	wait := func() error {
		if !s.Ahead() {
			return nil
		}
		return sc.host.Loop.WaitUntil(ctx, func() bool { return s.CaughtUp(m.State) })
	}
	read := 0
	consume := func(c scan.Chunk) error {
		for _, f := range features {
			if f.Read != nil {
				f.Read(ctx, c)
			}
		}
		snapshot.chunks = append(snapshot.chunks, sc.hashChunk(c))
		read += c.Len
		return lease.Call(ctx, func() {
			sc.compare(m, s, elements{c.Keys, c.Values, c.Len, c.ReadAt}, purpose == scanImport, sc.host.Now())
			for _, f := range features {
				if f.Compared != nil {
					f.Compared(c)
				}
			}
			sc.settleSoon(m)
		})
	}
	if reader := (scan.Reader{Wait: wait}); purpose == scanCompare {
		err = r.read(ctx, reader, kernel, consume)
	} else {
		err = r.readAtOnce(ctx, reader, kernel, false, consume)
	}
	if err != nil {
		// Replacing a kernel map closes the old one, which makes the read fail. In that case,
		// report the replacement.
		if replaced := callIfBound(func() {}); replaced != nil {
			return replaced
		}
		return err
	}
	for done := false; !done; {
		if err := callIfBound(func() { done = m.State.Unseen(s, sc.host.Now()) }); err != nil {
			return err
		}
		if err := wait(); err != nil {
			return err
		}
	}
	for done := false; !done; {
		if err := callIfBound(func() { now := sc.host.Now(); done = m.State.Conns.AgeUnseen(s, sc.host.Wall(now), now) }); err != nil {
			return err
		}
	}
	return callIfBound(func() {
		m.fullFrom = began
		m.work.Add(r.work)
		m.noteScanned(began, sc.host.Now())
		entries, _ := m.State.Store.Len()
		// If the scan has read as many elements as the store has entries, and all were equal, the
		// map equals the store. That does not hold for a first scan, which overwrites some elements
		// after reading them. Nor does it hold for several kernel maps that are replicated as one,
		// where a key that is read twice can hide a missing key.
		countsProveEquality := purpose != scanImport && len(kernel.Watched()) == 1
		if countsProveEquality && s.Equal() == entries && read == entries && snapshot.store == m.State.Store.Digest() {
			m.equal = &snapshot
		}
		if !trustedAtStart && m.State.Standby.TrustsRemovals() {
			// The first scan after a takeover is over, so a missing element counts as deleted
			// again. The agent must still know that after a restart.
			sc.SaveState()
		}
		for _, f := range features {
			if f.Done != nil {
				f.Done()
			}
		}
		if purpose == scanImport && m.Stage != feature.Leaving {
			m.LastScan = sc.Time()
			sc.Imported(ctx, m.Map)
		}
	})
}

// compare compares some elements with the store. It also refreshes or expires their entries, if the
// map's options ask for that.
func (sc *Scanner) compare(m *Map, s *reconcile.Scan, e elements, importing bool, now int64) {
	m.State.Scanned(s, e.keys, e.values, e.n, importing, e.readAt, now)
	sc.SyncClocks()
	m.State.Conns.Age(e.keys, e.values, e.n, e.readAt, sc.host.Wall(e.readAt), now)
}

// settleSoon asks the kernel hooks for their records at once if m has looked up keys. The result of
// a lookup counts only when all records from before the lookup have arrived.
func (sc *Scanner) settleSoon(m *Map) {
	if m.State.Unsettled.Settling() {
		sc.Capture.Barrier()
	}
}
