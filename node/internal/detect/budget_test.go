package detect

import (
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/internal/hostmap/scan"
	"github.com/mapgossip/mapgossip/internal/sched/cputime"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/internal/feature"
	_ "github.com/mapgossip/mapgossip/test/raceproc"
	"github.com/mapgossip/mapgossip/test/seed"
)

// costlyMap is a kernel map whose reads take virtual time: each chunk takes some, and so does the
// empty rest of the map.
type costlyMap struct {
	maxEntries, chunks int
	chunk, rest        time.Duration
	spent              *atomic.Int64
}

func (m costlyMap) Shape() mapwatch.Shape { return mapwatch.Shape{MaxEntries: m.maxEntries} }

func (m costlyMap) Scan(_ context.Context, fn func(keys, values []byte, n int) error) error {
	work := func(d time.Duration) { time.Sleep(d); m.spent.Add(int64(d)) }
	for range m.chunks {
		work(m.chunk)
		if err := fn(nil, nil, 1); err != nil {
			return err
		}
	}
	work(m.rest)
	return nil
}

// newVirtualScanner returns a Scanner for which all elapsed time is work.
func newVirtualScanner() *Scanner {
	began := time.Now()
	now := func() int64 { return int64(time.Hour + time.Since(began)) }
	return NewScanner(feature.Host{Now: now, Stopwatch: cputime.Elapsed(now)}, new(feature.Hooks), Config{})
}

// readEachSecond scans the maps for ten minutes. It returns the share of a core that all have
// taken, and the longest scan of the first map.
func readEachSecond(t *testing.T, maps []costlyMap) (share float64, longest time.Duration) {
	const length = 10 * time.Minute
	synctest.Test(t, func(t *testing.T) {
		sc := newVirtualScanner()
		ctx, cancel := context.WithTimeout(t.Context(), length)
		defer cancel()
		var spent atomic.Int64
		var readers sync.WaitGroup
		for i, kernel := range maps {
			kernel.spent = &spent
			r := sc.reading(sc.Add(new(feature.Map)))
			readers.Go(func() {
				time.Sleep(time.Second) // All maps are added by then.
				for from := time.Now(); r.read(ctx, kernel, nil, func(scan.Chunk) error { return nil }) == nil; from = time.Now() {
					if i == 0 {
						longest = max(longest, time.Since(from))
					}
					time.Sleep(time.Second - time.Since(from))
				}
			})
		}
		readers.Wait()
		share = float64(spent.Load()) / float64(length)
	})
	return share, longest
}

// TestBudgetHoldsForAllMaps checks that large maps together get the budget and no more, and that
// they do not hold up a small map.
func TestBudgetHoldsForAllMaps(t *testing.T) {
	for seed := range seed.Range(10) {
		random := rand.New(rand.NewPCG(seed, 1))
		small := costlyMap{maxEntries: 1000, chunks: 1, chunk: time.Duration(1+random.IntN(100)) * time.Microsecond}
		maps := []costlyMap{small}
		var longestPiece time.Duration // The small map may wait for a turn, but only if two others are working.
		for i := range 1 + random.IntN(6) {
			large := costlyMap{maxEntries: 1 << 20, chunks: 50, chunk: time.Duration(6+random.IntN(20)) * time.Millisecond}
			if random.IntN(2) == 0 {
				large = costlyMap{maxEntries: 100 << 20, rest: time.Duration(500+random.IntN(500)) * time.Millisecond} // This map is empty.
			}
			if maps = append(maps, large); i > 0 {
				longestPiece = max(longestPiece, large.chunk, large.rest, maps[1].chunk, maps[1].rest)
			}
		}
		// If another reader reports during a piece of work, the time of that piece may not count
		// towards its rest.
		const least = readShare / (1 + readShare)
		if share, longest := readEachSecond(t, maps); share > readShare*1.03 || share < least || longest > small.chunk+longestPiece {
			t.Errorf("seed %d: %d maps take %.3f of a core, and a scan of %v takes up to %v", seed, len(maps), share, small.chunk, longest)
		}
	}
}

// TestReadersTakeTurns checks that many maps whose scans begin at once do not all work at once.
func TestReadersTakeTurns(t *testing.T) {
	const maps, takes = 50, time.Millisecond
	synctest.Test(t, func(t *testing.T) {
		sc := newVirtualScanner()
		var spent atomic.Int64
		var readers sync.WaitGroup
		for range maps {
			r := sc.reading(sc.Add(new(feature.Map)))
			readers.Go(func() { _ = r.read(t.Context(), costlyMap{rest: takes, spent: &spent}, nil, nil) })
		}
		time.Sleep(takes + takes/2)
		if got := time.Duration(spent.Load()); got != maxReaders*takes {
			t.Errorf("%d readers have worked at once", got/takes)
		}
		readers.Wait()
	})
}

// TestStallIsNoWork checks that a read during which the host has stalled is not followed by a rest
// of several times as long.
func TestStallIsNoWork(t *testing.T) {
	const stall = time.Minute
	if _, longest := readEachSecond(t, []costlyMap{{maxEntries: 1000, chunks: 1, chunk: stall}}); longest > stall+1001*time.Millisecond {
		t.Errorf("a scan with a stall of %v takes %v", stall, longest)
	}
}

// TestWaitForCPUIsNoWork lets a small map wait for a CPU, beside many other maps. Its reserved part
// of the budget is tiny, so a wait that counted as work would hold its next scan back.
func TestWaitForCPUIsNoWork(t *testing.T) {
	const wait, work = 300 * time.Millisecond, 50 * time.Microsecond
	synctest.Test(t, func(t *testing.T) {
		sc := newVirtualScanner()
		sc.host.Stopwatch = func() func() time.Duration { return func() time.Duration { return work } }
		sc.budget.addMaps(200)
		r := sc.reading(sc.Add(new(feature.Map)))
		began := time.Now()
		if err := r.read(t.Context(), costlyMap{rest: wait, spent: new(atomic.Int64)}, nil, nil); err != nil {
			t.Fatal(err)
		}
		if took := time.Since(began); took != wait || r.work != work {
			t.Errorf("a read that waits for %v and works for %v takes %v, and counts as %v", wait, work, took, r.work)
		}
	})
}
