package detect

import (
	"context"
	"time"

	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/scan"
	"github.com/mapgossip/mapgossip/internal/throttle"
	"github.com/mapgossip/mapgossip/node/internal/feature"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

// scanPurpose says why a map is scanned.
type scanPurpose uint8

const (
	scanCompare   scanPurpose = iota // at each interval, and after records were lost
	scanImport                       // the first scan of a kernel map
	scanFinal                        // before the member leaves
	scanRequested                    // for Node.Scan: without rests
)

const (
	// After each chunk, a scanCompare rests this many times as long as the chunk took. So it
	// uses a quarter of one CPU.
	scanRest = 3
	// It rests for maxScanRest at most. A chunk that took longer was not work: the host or
	// the event loop was stalled.
	maxScanRest = time.Second
)

// restBetweenChunks lets other work have the CPU during a scanCompare.
func restBetweenChunks() scan.Rest {
	return scan.RestAfterEach(throttle.Throttle{Factor: scanRest, MaxWork: maxScanRest / scanRest})
}

// scan passes a kernel map to the event loop, one chunk at a time, and then makes it find what
// the kernel map lacks. It returns errReplaced if the map was bound anew meanwhile. kernel
// nil means the present one. report may be nil.
func (sc *Scanner) scan(ctx context.Context, m *Map, kernel hostmap.Map, purpose scanPurpose, report *reconcile.Findings) (err error) {
	var s *reconcile.Scan
	drained := false // this scan takes over b.Drained
	vouched := true
	var features []feature.ScanHooks
	var lease feature.Lease
	var began int64
	var is equality
	if err := sc.host.Loop.Call(ctx, func() {
		if kernel == nil {
			kernel = m.Kernel
		} else if kernel != m.Kernel {
			kernel = nil
			return
		}
		if purpose != scanImport && (m.Stage == feature.Bound || m.Stage == feature.Importing) {
			kernel = nil // bound since this scan was due: only its first scan can tell whose the contents are
			return
		}
		drained, m.Drained, lease, vouched = m.Drained, false, m.Lease(sc.host.Loop.Call), m.State.Standby.TrustsRemovals()
		m.scanBegan, m.equal, is.store = sc.host.Now(), nil, m.State.Store.Digest()
		began = m.scanBegan
		s = m.State.BeginScan(began, report, drained)
		s.DeletesFirst = purpose == scanCompare || purpose == scanRequested // the last scan may be cut short before Unseen
		for _, f := range sc.on.Scanning {
			features = append(features, f(m.Map))
		}
	}); err != nil {
		return err
	}
	defer func() {
		if err != nil && drained {
			_ = sc.host.Loop.Call(ctx, func() { m.Drained = m.Drained || m.Kernel == kernel })
		}
	}()
	if kernel == nil {
		return feature.ErrReplaced
	}
	still := func(f func()) error { return lease.Call(ctx, f) }
	wait := func() error {
		if !s.Ahead() {
			return nil
		}
		return sc.host.Loop.WaitUntil(ctx, func() bool { return s.CaughtUp(m.State) })
	}
	var work, waited time.Duration
	reader, read := scan.Reader{Now: sc.host.Now, Wait: wait, Work: &work}, 0
	if purpose == scanCompare {
		reader.Rest = restBetweenChunks()
	}
	err = reader.Read(ctx, kernel, func(c scan.Chunk) error {
		for _, f := range features {
			if f.Read != nil {
				f.Read(ctx, c)
			}
		}
		is.chunks = append(is.chunks, sc.hashChunk(c))
		read += c.Len
		return lease.CallTimed(ctx, sc.host.Now, &waited, func(now int64) {
			sc.compare(m, s, elements{c.Keys, c.Values, c.Len, c.ReadAt}, purpose == scanImport, now)
			for _, f := range features {
				if f.Compared != nil {
					f.Compared(c)
				}
			}
			sc.settleSoon(m)
		})
	})
	if err != nil {
		if replaced := still(func() {}); replaced != nil { // it was closed then, hence err
			return replaced
		}
		return err
	}
	for done := false; !done; {
		if err := still(func() { done = m.State.Unseen(s, sc.host.Now()) }); err != nil {
			return err
		}
		if err := wait(); err != nil {
			return err
		}
	}
	for done := false; !done; {
		if err := still(func() { now := sc.host.Now(); done = m.State.Conns.AgeUnseen(s, sc.host.Wall(now), now) }); err != nil {
			return err
		}
	}
	return still(func() {
		m.fullFrom = began
		m.work.Add(work - waited)
		m.noteScanned(began, sc.host.Now())
		entries, _ := m.State.Store.Len()
		// After an import, some of what was read is overwritten now. Of several kernel maps, one can have
		// twice what another lacks.
		settled := purpose != scanImport && len(kernel.Watched()) == 1
		if settled && s.Equal() == entries && read == entries && is.store == m.State.Store.Digest() {
			m.equal = &is
		}
		if !vouched && m.State.Standby.TrustsRemovals() {
			sc.SaveState() // the next run can believe the kernel map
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

// compare compares some elements with the store, and lets the map refresh or expire their entries.
func (sc *Scanner) compare(m *Map, s *reconcile.Scan, e elements, importing bool, now int64) {
	m.State.Scanned(s, e.keys, e.values, e.n, importing, e.readAt, now)
	sc.SyncClocks()
	m.State.Conns.Age(e.keys, e.values, e.n, e.readAt, sc.host.Wall(e.readAt), now)
}

// settleSoon asks for the records that a map needs in order to settle the keys that it has looked up.
func (sc *Scanner) settleSoon(m *Map) {
	if m.State.Unsettled.Settling() {
		sc.Capture.Barrier()
	}
}
