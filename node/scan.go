package node

import (
	"context"
	"errors"
	"hash/maphash"
	"log/slog"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/loop"
	"github.com/mapgossip/mapgossip/internal/notice"
	"github.com/mapgossip/mapgossip/internal/scan"
	"github.com/mapgossip/mapgossip/internal/throttle"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

// scanner reads whole kernel maps, beside the event loop: at each interval, after records were lost, and each
// second for features that poll (poll.go). Each read serves the map's store and every feature that wants its elements.
type scanner struct {
	loop    *loop.Loop
	log     *slog.Logger
	clock   *clocks
	maps    *table
	on      *hooks
	seed    maphash.Seed
	disk    metaWriter
	capture interface {
		barrier()
		reached(at int64) bool
		reopening() bool
		modeOf(*binding) (mapwatch.Mode, string)
	}
	announce func(context.Context, *binding) // binder.announce
}

// metaWriter is the state directory, for the parts that change what stateMeta says.
type metaWriter interface{ writeMeta() }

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
	// Scans before their time take at most one part in so many of the time.
	hurryShare = 100
)

// scanState is about the scans of one binding.
type scanState struct {
	running    bool
	polled     bool         // poll is at work
	rebinds    uint64       // how often rebind was called; scans from before it end
	lost       bool         // records were lost: scan again as soon as no scan is running
	recovering bool         // the running scan is for lost records
	drained    bool         // many keys were deleted at once
	requested  *scanRequest // for the next scan; nil: no caller waits for one
	lastScan   time.Time    // when the latest scan ended
	scanBegan  int64        // boot: when the latest scan began; it may have missed later changes
	readFrom   int64        // boot: when the latest scan began that is over
	took       int64        // how long the latest scan ran that is over
	work       notice.Work  // how long the latest comparisons read, without their rests
	quickWork  notice.Work  // likewise for quick scans
	regular    int64        // boot: when the latest scan began that was not early
	early      bool         // only hurry has caused the latest scan, so it counts for no sample
	awaited    int64        // boot: a feature waits for a scan that begins after this, see hurry
	equal      *equality    // nil: no scan found the kernel map and the store equal
	here       int          // how many scans of this kernel map are over, see settled

	fullFrom int64            // fullFrom is when the latest complete full scan began (boot).
	uses     *hostmap.Changes // uses remembers what the latest use scan read. It may be nil.
}

// equality is what a scan read when the kernel map held exactly the entries of the store. While
// both are as they were then, no entries need to be compared.
type equality struct {
	store  crdt.Digest
	chunks []chunkHash
}

// chunkHash has hashes of the keys and of the values of one chunk.
type chunkHash struct{ keys, values uint64 }

func (sc *scanner) hashChunk(c scan.Chunk) chunkHash {
	return chunkHash{maphash.Bytes(sc.seed, c.Keys), maphash.Bytes(sc.seed, c.Values)}
}

// errChanged ends the reading of a kernel map that is no longer equal to the store.
var errChanged = errors.New("the kernel map has changed")

// unchanged reports whether the kernel map and the store are as a scan found them when they were
// equal. It reads the kernel map up to the first chunk that has changed. Most maps are idle at
// night: this takes them half the time of a scan.
func (sc *scanner) unchanged(ctx context.Context, b *binding) (bool, error) {
	var was *equality
	var m lease
	began := sc.clock.now()
	if err := sc.loop.Call(ctx, func() {
		_, ages := b.ScanLimit()
		more := b.scan.drained || !b.state.Standby.Vouches() || ages // to do than to compare
		if b.kernel != nil && b.scan.equal != nil && b.scan.equal.store == b.state.Store.Digest() && !more {
			was, m = b.scan.equal, b.lease(sc.loop.Call)
		}
	}); err != nil || was == nil {
		return false, err
	}
	left := was.chunks
	err := scan.Reader{Now: sc.clock.now, Rest: restBetweenChunks()}.Read(ctx, m.kernel, func(c scan.Chunk) error {
		if len(left) == 0 || left[0] != sc.hashChunk(c) {
			return errChanged
		}
		left = left[1:]
		return nil
	})
	if err != nil || len(left) > 0 {
		return false, ctx.Err() // the scan that follows finds the reason
	}
	return true, m.call(ctx, func() {
		b.scan.scanBegan = began
		b.noteScanned(began, sc.clock.now())
	})
}

// noteScanned notes that a scan of any kind has read the whole map between two boot times.
func (b *binding) noteScanned(began, ended int64) {
	b.scan.readFrom = began
	b.delays.compared(ended)
	b.state.Counters.Scans++
}

// restBetweenChunks lets other work have the CPU during a scanCompare.
func restBetweenChunks() scan.Rest {
	return scan.RestAfterEach(throttle.Throttle{Factor: scanRest, MaxWork: maxScanRest / scanRest})
}

// outdated reports whether the latest scan began a scan interval ago, or earlier. A tenth
// less will do: else a tick of startDue that comes a little early would be left out.
func (b *binding) outdated(now int64) bool {
	interval := b.scansEvery()
	if b.scan.awaited > b.scan.scanBegan {
		interval = min(interval, hurryShare*time.Duration(b.scan.took))
	}
	return now-b.scan.scanBegan >= int64(interval-interval/10)
}

// hurry scans a map early if only a scan shows what programs have inserted until some time (boot), and its scans are short.
func (sc *scanner) hurry(b *binding, until int64) {
	if mode, _ := sc.capture.modeOf(b); mode == mapwatch.ModeScan && until > b.scan.awaited {
		if b.scan.awaited = until; b.outdated(sc.clock.now()) {
			sc.start(context.Background(), b) // the end of the event loop ends the scan
		}
	}
}

// scansEvery returns the time between two scans.
func (b *binding) scansEvery() time.Duration {
	limit, _ := b.ScanLimit()
	return min(b.capture.scanInterval, limit)
}

// start starts a scan of a live map, unless one is running.
func (sc *scanner) start(ctx context.Context, b *binding) {
	if b.scan.running || b.capture.replaced || b.stage != live {
		return
	}
	b.scan.running, b.scan.recovering, b.scan.lost = true, b.scan.lost, false
	purpose, request := scanCompare, b.scan.requested
	if request != nil {
		purpose, b.scan.requested = scanRequested, nil
	}
	now := sc.clock.now()
	if b.scan.early = request == nil && b.scan.awaited > b.scan.scanBegan && now-b.scan.regular < int64(b.scansEvery()); !b.scan.early {
		b.scan.regular = now
	}
	shortcut := sc.unchanged
	if b.Refresh > 0 {
		shortcut = sc.scanUses
	}
	sc.loop.Go(func() {
		done, err := false, error(nil)
		if purpose == scanCompare {
			done, err = shortcut(ctx, b)
		}
		if !done && err == nil {
			err = sc.scan(ctx, b, nil, purpose, request.report())
		}
		if err != nil && ctx.Err() == nil && !errors.Is(err, ErrStopped) && !errors.Is(err, errReplaced) {
			sc.log.Warn("cannot scan the map", "map", b.Name, "error", err)
		}
		var later []func(context.Context)
		_ = sc.loop.Call(ctx, func() {
			b.scan.running, b.scan.recovering = false, false
			if err == nil {
				b.scan.lastScan, b.scan.took = sc.clock.time(), sc.clock.now()-b.scan.scanBegan
				for _, f := range sc.on.scanned {
					if work := f(b); work != nil {
						later = append(later, work)
					}
				}
			} else {
				b.scan.lost = true
			}
			if b.scan.requested != nil || b.outdated(sc.clock.now()) {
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
func (sc *scanner) scan(ctx context.Context, b *binding, kernel hostmap.Map, purpose scanPurpose, report *reconcile.Findings) (err error) {
	var s *reconcile.Scan
	drained := false // this scan takes over b.drained
	vouched := true
	var features []scanHooks
	var m lease
	var began int64
	var is equality
	if err := sc.loop.Call(ctx, func() {
		if kernel == nil {
			kernel = b.kernel
		} else if kernel != b.kernel {
			kernel = nil
			return
		}
		if purpose != scanImport && (b.stage == bound || b.stage == importing) {
			kernel = nil // bound since this scan was due: only its first scan can tell whose the contents are
			return
		}
		drained, b.scan.drained, m, vouched = b.scan.drained, false, b.lease(sc.loop.Call), b.state.Standby.Vouches()
		b.scan.scanBegan, b.scan.equal, is.store = sc.clock.now(), nil, b.state.Store.Digest()
		began = b.scan.scanBegan
		s = b.state.BeginScan(began, report, drained)
		s.DeletesFirst = purpose == scanCompare || purpose == scanRequested // the last scan may be cut short before Unseen
		for _, f := range sc.on.scanning {
			features = append(features, f(b))
		}
	}); err != nil {
		return err
	}
	defer func() {
		if err != nil && drained {
			_ = sc.loop.Call(ctx, func() { b.scan.drained = b.scan.drained || b.kernel == kernel })
		}
	}()
	if kernel == nil {
		return errReplaced
	}
	still := func(f func()) error { return m.call(ctx, f) }
	wait := func() error {
		if !s.Ahead() {
			return nil
		}
		return sc.loop.WaitUntil(ctx, func() bool { return s.CaughtUp(b.state) })
	}
	var work, waited time.Duration
	reader, elements := scan.Reader{Now: sc.clock.now, Wait: wait, Work: &work}, 0
	if purpose == scanCompare {
		reader.Rest = restBetweenChunks()
	}
	err = reader.Read(ctx, kernel, func(c scan.Chunk) error {
		for _, f := range features {
			if f.read != nil {
				f.read(ctx, c)
			}
		}
		is.chunks = append(is.chunks, sc.hashChunk(c))
		elements += c.Len
		return m.callTimed(ctx, sc.clock.now, &waited, func(now int64) {
			b.state.Scanned(s, c.Keys, c.Values, c.Len, purpose == scanImport, c.ReadAt, now)
			sc.clock.read()
			b.state.Age(c.Keys, c.Values, c.Len, c.ReadAt, sc.clock.wall(c.ReadAt), now)
			for _, f := range features {
				if f.compared != nil {
					f.compared(c)
				}
			}
			if b.state.Unsettled.Settling() {
				sc.capture.barrier()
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
		if err := still(func() { done = b.state.Unseen(s, sc.clock.now()) }); err != nil {
			return err
		}
		if err := wait(); err != nil {
			return err
		}
	}
	for done := false; !done; {
		if err := still(func() { now := sc.clock.now(); done = b.state.AgeUnseen(s, sc.clock.wall(now), now) }); err != nil {
			return err
		}
	}
	return still(func() {
		b.scan.fullFrom = began
		b.scan.work.Add(work - waited)
		b.noteScanned(began, sc.clock.now())
		entries, _ := b.state.Store.Len()
		// After an import, some of what was read is overwritten now. Of several kernel maps, one can have
		// twice what another lacks.
		settled := purpose != scanImport && len(kernel.Watched()) == 1
		if settled && s.Equal() == entries && elements == entries && is.store == b.state.Store.Digest() {
			b.scan.equal = &is
		}
		if !vouched && b.state.Standby.Vouches() {
			sc.disk.writeMeta() // the next run can believe the kernel map
		}
		for _, f := range features {
			if f.done != nil {
				f.done()
			}
		}
		if purpose == scanImport && b.stage != leaving {
			sc.finishImport(ctx, b)
		}
	})
}

// endScans ends the scans that are running. The first one of a kernel map will begin anew.
func (b *binding) endScans() {
	b.scan.rebinds++
	b.scan.equal, b.scan.uses = nil, nil
	if b.stage == importing {
		b.stage = bound
	}
}

// finishImport notes the end of the first scan of a kernel map.
func (sc *scanner) finishImport(ctx context.Context, b *binding) {
	b.stage, b.scan.lastScan = live, sc.clock.time()
	b.state.Imported()
	for _, f := range sc.on.imported {
		f(b)
	}
	if sc.maps.imported {
		sc.disk.writeMeta()
	}
	entries, _ := b.state.Store.Len()
	sc.log.Info("map bound", "map", b.Name, "target", b.Target, "id", b.shape.ID, "entries", entries)
	if b.announcement == unannounced {
		sc.announce(ctx, b)
	}
}

// importMaps scans every kernel map for the first time, before the cluster runs. See
// reconcile.Map.Scanned for what becomes of their contents.
func (sc *scanner) importMaps(ctx context.Context) error {
	var maps []*binding
	if err := sc.loop.Call(ctx, func() { maps = slices.Collect(sc.maps.withKernel()) }); err != nil {
		return err
	}
	for _, b := range maps {
		if err := sc.scan(ctx, b, nil, scanImport, nil); err != nil && !errors.Is(err, errReplaced) {
			return err
		}
	}
	return nil
}

// startImport starts the first scan of a kernel map that was bound after the start.
func (sc *scanner) startImport(ctx context.Context, b *binding) {
	b.stage = importing
	kernel := b.kernel
	sc.loop.Go(func() {
		err := sc.scan(ctx, b, kernel, scanImport, nil)
		if err == nil || errors.Is(err, errReplaced) {
			return
		}
		if ctx.Err() == nil && !errors.Is(err, ErrStopped) {
			sc.log.Warn("cannot bind the map; the agent retries", "map", b.Name, "error", err)
		}
		_ = sc.loop.Call(ctx, func() {
			if b.kernel == kernel && b.stage == importing {
				b.stage = bound
			}
		})
	})
}

// startDue starts the scans that are due.
func (sc *scanner) startDue(ctx context.Context) {
	now := sc.clock.now()
	for _, b := range sc.maps.all {
		if b.kernel != nil && (b.scan.requested != nil || b.scan.lost || b.outdated(now)) {
			sc.start(ctx, b)
		}
		sc.startPolling(ctx, b)
	}
}

// flush merges every change that programs have made so far to some maps, from records and,
// where changes may be missing, by a scan.
func (sc *scanner) flush(ctx context.Context, some func(*binding) bool) error {
	ctx, cancel := context.WithTimeout(ctx, flushTimeout)
	defer cancel()
	if err := sc.loop.WaitUntil(ctx, func() bool { return !sc.capture.reopening() }); err != nil {
		return err
	}
	var due []*binding
	if err := sc.loop.Call(ctx, func() {
		for b := range sc.maps.withKernel() {
			mode, _ := sc.capture.modeOf(b)
			if some(b) && (b.scan.lost || b.scan.recovering || mode != mapwatch.ModeFexit && mode != mapwatch.ModeFentry) {
				due = append(due, b)
			}
		}
	}); err != nil {
		return err
	}
	for _, b := range due {
		if err := sc.scan(ctx, b, nil, scanLast, nil); err != nil && !errors.Is(err, errReplaced) {
			return err
		}
	}
	for _, f := range sc.on.flushing {
		if err := f(ctx, some); err != nil {
			return err
		}
	}
	target := sc.clock.now()
	return sc.loop.WaitUntil(ctx, func() bool {
		sc.capture.barrier()
		return sc.capture.reached(target) && !sc.maps.unsettled(some)
	})
}
