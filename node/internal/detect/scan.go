package detect

import (
	"context"
	"errors"
	"hash/maphash"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/advisor"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/loop"
	"github.com/mapgossip/mapgossip/internal/scan"
	"github.com/mapgossip/mapgossip/internal/throttle"
	"github.com/mapgossip/mapgossip/mapwatch"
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
	// Flush waits for flushTimeout at most.
	flushTimeout = 3 * time.Second
	// Scans before their time take at most one part in so many of the time.
	hurryShare = 100
)

// equality is what a scan read when the kernel map held exactly the entries of the store. While
// both are as they were then, no entries need to be compared.
type equality struct {
	store  crdt.Digest
	chunks []chunkHash
}

// chunkHash has hashes of the keys and of the values of one chunk.
type chunkHash struct{ keys, values uint64 }

func (sc *Scanner) hashChunk(c scan.Chunk) chunkHash {
	return chunkHash{maphash.Bytes(sc.Seed, c.Keys), maphash.Bytes(sc.Seed, c.Values)}
}

// errChanged ends the reading of a kernel map that is no longer equal to the store.
var errChanged = errors.New("the kernel map has changed")

// unchanged reports whether the kernel map and the store are as a scan found them when they were
// equal. It reads the kernel map up to the first chunk that has changed. Most maps are idle at
// night: this takes them half the time of a scan.
func (sc *Scanner) unchanged(ctx context.Context, b *Map) (bool, error) {
	var was *equality
	var m feature.Lease
	began := sc.host.Now()
	if err := sc.host.Loop.Call(ctx, func() {
		_, ages := b.ScanLimit()
		more := b.Drained || !b.State.Standby.Vouches() || ages // to do than to compare
		if b.Kernel != nil && b.equal != nil && b.equal.store == b.State.Store.Digest() && !more {
			was, m = b.equal, b.Lease(sc.host.Loop.Call)
		}
	}); err != nil || was == nil {
		return false, err
	}
	left := was.chunks
	err := scan.Reader{Now: sc.host.Now, Rest: restBetweenChunks()}.Read(ctx, m.Kernel, func(c scan.Chunk) error {
		if len(left) == 0 || left[0] != sc.hashChunk(c) {
			return errChanged
		}
		left = left[1:]
		return nil
	})
	if err != nil || len(left) > 0 {
		return false, ctx.Err() // the scan that follows finds the reason
	}
	return true, m.Call(ctx, func() {
		b.scanBegan = began
		b.noteScanned(began, sc.host.Now())
	})
}

// restBetweenChunks lets other work have the CPU during a scanCompare.
func restBetweenChunks() scan.Rest {
	return scan.RestAfterEach(throttle.Throttle{Factor: scanRest, MaxWork: maxScanRest / scanRest})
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

// flush merges every change that programs have made so far to some maps, from records and,
// where changes may be missing, by a scan.
func (sc *Scanner) Flush(ctx context.Context, some func(*feature.Map) bool) error {
	ctx, cancel := context.WithTimeout(ctx, flushTimeout)
	defer cancel()
	if err := sc.host.Loop.WaitUntil(ctx, func() bool { return !sc.Capture.Reopening() }); err != nil {
		return err
	}
	var due []*Map
	if err := sc.host.Loop.Call(ctx, func() {
		for _, b := range sc.withKernel() {
			mode := sc.Capture.Mode(b.Map)
			if some(b.Map) && (b.Lost || b.recovering || mode != mapwatch.ModeFexit && mode != mapwatch.ModeFentry) {
				due = append(due, b)
			}
		}
	}); err != nil {
		return err
	}
	for _, b := range due {
		if err := sc.scan(ctx, b, nil, scanLast, nil); err != nil && !errors.Is(err, feature.ErrReplaced) {
			return err
		}
	}
	for _, f := range sc.on.Flushing {
		if err := f(ctx, some); err != nil {
			return err
		}
	}
	target := sc.host.Now()
	return sc.host.Loop.WaitUntil(ctx, func() bool {
		sc.Capture.Barrier()
		return sc.Capture.Reached(target) && !sc.unsettled(some)
	})
}
