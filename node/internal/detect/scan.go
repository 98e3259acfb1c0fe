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
	scanCompare   scanPurpose = iota // This scan runs at each interval, and after records were lost.
	scanImport                       // This is the first scan of a kernel map.
	scanFinal                        // Flush and ScanNow run this scan, without rests.
	scanRequested                    // Node.Scan requests this scan, which has no rests.
)

const (
	// After each chunk, a scanCompare rests this many times as long as the chunk took. So it
	// uses a quarter of one CPU.
	scanRest = 3
	// A rest lasts maxScanRest at most. A chunk that would need a longer rest was not work: the host or the event loop was
	// stalled.
	maxScanRest = time.Second
)

// restBetweenChunks lets other work have the CPU during a scanCompare.
func restBetweenChunks() scan.Rest {
	return scan.RestAfterEach(throttle.Throttle{Factor: scanRest, MaxWork: maxScanRest / scanRest})
}

// scan passes a kernel map to the event loop, one chunk at a time, and then finds the entries that the kernel map lacks. It
// returns feature.ErrReplaced if the map was bound anew meanwhile. A nil kernel means the present kernel map. report may be nil.
func (sc *Scanner) scan(ctx context.Context, m *Map, kernel hostmap.Map, purpose scanPurpose, report *reconcile.Findings) (err error) {
	var s *reconcile.Scan
	drained := false // This scan takes over m.Drained.
	trustedAtStart := true
	var features []feature.ScanHooks
	var lease feature.Lease
	var began int64
	var snapshot equality
	if err := sc.host.Loop.Call(ctx, func() {
		if kernel == nil {
			kernel = m.Kernel
		} else if kernel != m.Kernel {
			kernel = nil
			return
		}
		if purpose != scanImport && (m.Stage == feature.Bound || m.Stage == feature.Importing) {
			kernel = nil // The map was bound after this scan became due. Only its first scan can tell who wrote the contents.
			return
		}
		drained, m.Drained, lease, trustedAtStart = m.Drained, false, m.Lease(sc.host.Loop.Call), m.State.Standby.TrustsRemovals()
		m.scanBegan, m.equal, snapshot.store = sc.host.Now(), nil, m.State.Store.Digest()
		began = m.scanBegan
		s = m.State.BeginScan(began, report, drained)
		s.DeletesFirst = purpose == scanCompare || purpose == scanRequested // A final scan may be cut short before Unseen.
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
	callIfBound := func(f func()) error { return lease.Call(ctx, f) }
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
		snapshot.chunks = append(snapshot.chunks, sc.hashChunk(c))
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
		if replaced := callIfBound(func() {}); replaced != nil { // A replaced kernel map is closed, which explains err.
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
		m.work.Add(work - waited)
		m.noteScanned(began, sc.host.Now())
		entries, _ := m.State.Store.Len()
		// An import overwrites some of the elements that it has read. With several kernel maps, duplicates in one can hide a key
		// that another lacks. In both cases, equal counts prove nothing.
		countsProveEquality := purpose != scanImport && len(kernel.Watched()) == 1
		if countsProveEquality && s.Equal() == entries && read == entries && snapshot.store == m.State.Store.Digest() {
			m.equal = &snapshot
		}
		if !trustedAtStart && m.State.Standby.TrustsRemovals() {
			sc.SaveState() // The next run can trust the kernel map.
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
