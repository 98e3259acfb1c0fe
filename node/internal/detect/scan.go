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
	scanLast                         // before the member leaves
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
func (sc *Scanner) scan(ctx context.Context, b *Map, kernel hostmap.Map, purpose scanPurpose, report *reconcile.Findings) (err error) {
	var s *reconcile.Scan
	drained := false // this scan takes over b.Drained
	vouched := true
	var features []feature.ScanHooks
	var m feature.Lease
	var began int64
	var is equality
	if err := sc.host.Loop.Call(ctx, func() {
		if kernel == nil {
			kernel = b.Kernel
		} else if kernel != b.Kernel {
			kernel = nil
			return
		}
		if purpose != scanImport && (b.Stage == feature.Bound || b.Stage == feature.Importing) {
			kernel = nil // bound since this scan was due: only its first scan can tell whose the contents are
			return
		}
		drained, b.Drained, m, vouched = b.Drained, false, b.Lease(sc.host.Loop.Call), b.State.Standby.Vouches()
		b.scanBegan, b.equal, is.store = sc.host.Now(), nil, b.State.Store.Digest()
		began = b.scanBegan
		s = b.State.BeginScan(began, report, drained)
		s.DeletesFirst = purpose == scanCompare || purpose == scanRequested // the last scan may be cut short before Unseen
		for _, f := range sc.on.Scanning {
			features = append(features, f(b.Map))
		}
	}); err != nil {
		return err
	}
	defer func() {
		if err != nil && drained {
			_ = sc.host.Loop.Call(ctx, func() { b.Drained = b.Drained || b.Kernel == kernel })
		}
	}()
	if kernel == nil {
		return feature.ErrReplaced
	}
	still := func(f func()) error { return m.Call(ctx, f) }
	wait := func() error {
		if !s.Ahead() {
			return nil
		}
		return sc.host.Loop.WaitUntil(ctx, func() bool { return s.CaughtUp(b.State) })
	}
	var work, waited time.Duration
	reader, elements := scan.Reader{Now: sc.host.Now, Wait: wait, Work: &work}, 0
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
		elements += c.Len
		return m.CallTimed(ctx, sc.host.Now, &waited, func(now int64) {
			b.State.Scanned(s, c.Keys, c.Values, c.Len, purpose == scanImport, c.ReadAt, now)
			sc.SyncClocks()
			b.State.Age(c.Keys, c.Values, c.Len, c.ReadAt, sc.host.Wall(c.ReadAt), now)
			for _, f := range features {
				if f.Compared != nil {
					f.Compared(c)
				}
			}
			if b.State.Unsettled.Settling() {
				sc.Capture.Barrier()
			}
		})
	})
	if err != nil {
		if replaced := still(func() {}); replaced != nil { // it was closed then, hence err
			return replaced
		}
		return err
	}
	for done := false; !done; {
		if err := still(func() { done = b.State.Unseen(s, sc.host.Now()) }); err != nil {
			return err
		}
		if err := wait(); err != nil {
			return err
		}
	}
	for done := false; !done; {
		if err := still(func() { now := sc.host.Now(); done = b.State.AgeUnseen(s, sc.host.Wall(now), now) }); err != nil {
			return err
		}
	}
	return still(func() {
		b.fullFrom = began
		b.work.Add(work - waited)
		b.noteScanned(began, sc.host.Now())
		entries, _ := b.State.Store.Len()
		// After an import, some of what was read is overwritten now. Of several kernel maps, one can have
		// twice what another lacks.
		settled := purpose != scanImport && len(kernel.Watched()) == 1
		if settled && s.Equal() == entries && elements == entries && is.store == b.State.Store.Digest() {
			b.equal = &is
		}
		if !vouched && b.State.Standby.Vouches() {
			sc.Vouched() // the next run can believe the kernel map
		}
		for _, f := range features {
			if f.Done != nil {
				f.Done()
			}
		}
		if purpose == scanImport && b.Stage != feature.Leaving {
			b.LastScan = sc.Time()
			sc.Imported(ctx, b.Map)
		}
	})
}
