package node_test

import (
	"context"
	"encoding/binary"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/status"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// timedKernel counts the scans and exchanges of its only map, and lets them take virtual time.
type timedKernel struct {
	mapwatch.Kernel
	scans, exchanges       atomic.Int64
	scanTime, exchangeTime atomic.Int64 // Each scan and each exchanged element take this many nanoseconds.
}

type timedMap struct {
	mapwatch.Map
	kernel *timedKernel
}

type timedTally struct {
	mapwatch.Tally
	kernel *timedKernel
}

func (k *timedKernel) Open(target string) (mapwatch.Map, error) {
	m, err := k.Kernel.Open(target)
	if err != nil {
		return nil, err
	}
	return timedMap{m, k}, nil
}

func (k *timedKernel) Reopen(old mapwatch.Map) (mapwatch.Map, error) {
	m, err := k.Kernel.Reopen(old.(timedMap).Map)
	if err != nil {
		return nil, err
	}
	return timedMap{m, k}, nil
}

func (k *timedKernel) Watch(maps []mapwatch.Map, o mapwatch.Options) (mapwatch.Watch, error) {
	return k.Kernel.Watch([]mapwatch.Map{maps[0].(timedMap).Map}, o)
}

func (m timedMap) Scan(ctx context.Context, fn func(keys, values []byte, n int) error) error {
	m.kernel.scans.Add(1)
	time.Sleep(time.Duration(m.kernel.scanTime.Load()))
	return m.Map.Scan(ctx, fn)
}

func (m timedMap) Tally(counters []mapwatch.Counter, value layout.Layout) (mapwatch.Tally, error) {
	tally, err := m.Map.Tally(counters, value)
	return timedTally{tally, m.kernel}, err
}

func (t timedTally) Exchange(ops []mapwatch.TallyOp) {
	t.kernel.exchanges.Add(int64(len(ops)))
	time.Sleep(time.Duration(int64(len(ops)) * t.kernel.exchangeTime.Load()))
	t.Tally.Exchange(ops)
}

// timedHost is a host whose map has timedElements counters.
type timedHost struct {
	*nodetest.Host
	meter *timedKernel
}

const timedElements = 60

// withTimedHosts runs a story with default intervals, on each kind of map and with each kind of
// capture. Each counter has the sum 1 when the story begins.
func withTimedHosts(t *testing.T, number int, change func(int, *node.Config), story func(*testing.T, []timedHost)) {
	for _, mode := range []mapwatch.Mode{mapwatch.ModeFexit, mapwatch.ModeScan} {
		for _, mapType := range []string{mapwatch.TypeHash, mapwatch.TypeLRUHash, mapwatch.TypePerCPUHash, mapwatch.TypeArray} {
			t.Run(string(mode)+"/"+mapType, func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
					var hosts []timedHost
					for i := range number {
						l := prepareCounting(r, i, mapType)
						meter := &timedKernel{Kernel: l.Config.Kernel}
						l.Config.Kernel = meter
						l.Config.Capture = mode
						l.Config.ScanInterval = 0
						l.Config.Maps[0].Fields = quotaFields
						change(i, &l.Config)
						l.Up()
						hosts = append(hosts, timedHost{l, meter})
					}
					nodetest.Pass(5 * time.Second)
					for key := range timedElements {
						hosts[0].set(t, key, 0)
						hosts[0].add(t, key, 1)
					}
					nodetest.Pass(2 * time.Minute) // The advisor has taken its samples by then.
					story(t, hosts)
				})
			})
		}
	}
}

func withDefaults(int, *node.Config) {}

// set writes a counter. A per-CPU map gets the number on each CPU.
func (h timedHost) set(t *testing.T, key int, n uint64) {
	shape := h.Map.Shape()
	if err := h.Map.Write(countedKey(key), slices.Repeat(counted(n, 0, 0), max(shape.CPUs, 1)), 0); err != nil {
		t.Fatal(err)
	}
}

func (h timedHost) add(t *testing.T, key int, n uint64) {
	if err := h.Map.Add(countedKey(key), 0, 8, n, 0); err != nil {
		t.Fatal(err)
	}
}

func (h timedHost) sum(key int) uint64 {
	value := readCounted(h.Host, key)
	if value == nil {
		return 0
	}
	return binary.NativeEndian.Uint64(value)
}

// TestWorkFollowsChangedCounters checks that one read a second serves a map with counters, and that
// only the changed counters are exchanged.
func TestWorkFollowsChangedCounters(t *testing.T) {
	const seconds = 20
	withTimedHosts(t, 2, withDefaults, func(t *testing.T, hosts []timedHost) {
		for _, h := range hosts {
			h.meter.scans.Store(0)
			h.meter.exchanges.Store(0)
		}
		for key := range seconds / 2 {
			hosts[0].add(t, key, 1)
			nodetest.Pass(2 * time.Second)
			if got := hosts[1].sum(key); got != 2 {
				t.Fatalf("after 2 s, the other host has the sum %d, want 2", got)
			}
		}
		for _, h := range hosts {
			scans, exchanges := h.meter.scans.Load(), h.meter.exchanges.Load()
			// The safety net and the advisor add a few reads.
			if scans > seconds+seconds/4 || exchanges != seconds/2 {
				t.Errorf("%s has made %d scans and %d exchanges, for %d changes in %d s", h.Config.Node, scans, exchanges, seconds/2, seconds)
			}
		}
	})
}

// TestCountersWithDirectionRest covers counters that differ from their sums by design.
func TestCountersWithDirectionRest(t *testing.T) {
	directions := []node.Direction{node.DirectionBoth, node.DirectionSend, node.DirectionReceive}
	direct := func(i int, c *node.Config) {
		isRefused := c.Maps[0].PerCPU != "" && directions[i] == node.DirectionSend
		if !isRefused {
			c.Maps[0].Direction = directions[i]
		}
	}
	withTimedHosts(t, len(directions), direct, func(t *testing.T, hosts []timedHost) {
		for key := range timedElements {
			hosts[1].set(t, key, 0)
			hosts[1].add(t, key, 1)
			hosts[2].add(t, key, 1)
		}
		nodetest.Pass(10 * time.Second)
		for _, h := range hosts {
			h.meter.exchanges.Store(0)
		}
		nodetest.Pass(20 * time.Second)
		for _, h := range hosts {
			// A full scan exchanges the counters in which a receiver has counted for itself.
			var fullScans int64
			if h.Config.Maps[0].Direction == node.DirectionReceive {
				fullScans = 1
			}
			if h.Map.Shape().Evicts() && h.Config.Capture == mapwatch.ModeScan {
				fullScans *= 20 // Only a count of all elements tells a delete from an eviction.
			}
			if got := h.meter.exchanges.Load(); got > fullScans*timedElements {
				t.Errorf("%s has made %d exchanges of %d idle counters", h.Config.Node, got, timedElements)
			}
		}
	})
}

// TestResetBetweenTwoScans lets a program undo the agent's addition, so that two scans read the same
// element. The next full scan would be too late.
func TestResetBetweenTwoScans(t *testing.T) {
	withTimedHosts(t, 2, withDefaults, func(t *testing.T, hosts []timedHost) {
		want := uint64(1)
		if hosts[0].Map.Shape().Evicts() {
			want = 6 // A counter that falls in an LRU map gets its sum back.
		}
		for key := range 5 {
			nodetest.Pass(300 * time.Millisecond)
			hosts[0].add(t, key, 5)
			for hosts[1].sum(key) != 6 {
				nodetest.Pass(time.Millisecond)
			}
			hosts[1].add(t, key, 1<<64-5)
			nodetest.Pass(3 * time.Second)
			for _, h := range hosts {
				if got := h.sum(key); got != want {
					t.Fatalf("3 s after a reset to 1, %s has the sum %d, want %d", h.Config.Node, got, want)
				}
			}
		}
	})
}

// TestExchangesKeepTheBudget lets three hosts count in all elements, with a slow kernel on one of them.
// All add the same, so a counter often equals its sum by chance while counts of both kinds are pending.
func TestExchangesKeepTheBudget(t *testing.T) {
	const seconds, exchangeTime = 120, 5 * time.Millisecond
	withTimedHosts(t, 3, withDefaults, func(t *testing.T, hosts []timedHost) {
		slow := hosts[0].meter
		slow.exchangeTime.Store(int64(exchangeTime))
		slow.exchanges.Store(0)
		for range seconds {
			for key := range timedElements {
				for _, h := range hosts {
					h.add(t, key, 1)
				}
			}
			nodetest.Pass(time.Second)
		}
		if share := (time.Duration(slow.exchanges.Load()) * exchangeTime).Seconds() / seconds; share > 0.25 {
			t.Errorf("the exchanges take %.2f of a core", share)
		}
		nodetest.Pass(10 * time.Second)
		for key := range timedElements {
			for _, h := range hosts {
				if got, want := h.sum(key), uint64(1+seconds*len(hosts)); got != want {
					t.Fatalf("%s has the sum %d, want %d", h.Config.Node, got, want)
				}
			}
		}
	})
}

// TestScanPublishesCountsOfNewElement covers an LRU map, whose element needs its entry before its
// counts. A caller that has waited for the scan must not have to wait for the next one.
func TestScanPublishesCountsOfNewElement(t *testing.T) {
	withTimedHosts(t, 2, withDefaults, func(t *testing.T, hosts []timedHost) {
		nodetest.Pass(100 * time.Millisecond)
		hosts[0].set(t, timedElements, 0)
		hosts[0].add(t, timedElements, 7)
		if _, err := hosts[0].Scan(t.Context(), hosts[0].Config.Maps[0].Name); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(100 * time.Millisecond)
		if got := hosts[1].sum(timedElements); got != 7 {
			t.Errorf("after the scan, the other host has the sum %d, want 7", got)
		}
	})
}

// TestCountersHoldUpNoScan lets more counters change than the budget covers. The same scans must
// still find other changes soon, and each counter must get its turn.
func TestCountersHoldUpNoScan(t *testing.T) {
	withTimedHosts(t, 2, withDefaults, func(t *testing.T, hosts []timedHost) {
		busy := hosts[0]
		busy.meter.exchangeTime.Store(int64(30 * time.Millisecond))
		countFor := func(seconds int) {
			for range seconds {
				for key := range timedElements {
					busy.add(t, key, 1)
				}
				nodetest.Pass(time.Second)
			}
		}
		countFor(60)
		before := busy.sum(0)
		busy.meter.scans.Store(0)
		countFor(60)
		if scans := busy.meter.scans.Load(); scans < 30 {
			t.Errorf("the busy map has had %d scans in a minute", scans)
		}
		for key := range timedElements {
			if got := hosts[1].sum(key); got <= before {
				t.Fatalf("key %d has had no turn in a minute: its sum is %d", key, got)
			}
		}
		if late := busy.MapStatus(t).Lateness; late < 5 {
			t.Errorf("the status shows a lateness of %v s", late)
		}
		nodetest.Pass(time.Minute)
		for key := range timedElements {
			if got, want := hosts[1].sum(key), busy.sum(key); got != want {
				t.Fatalf("after the traffic, key %d has the sum %d, want %d", key, got, want)
			}
		}
	})
}

// TestScansRegainTheirBeat lets one scan overrun in a map whose counters take most of the budget.
func TestScansRegainTheirBeat(t *testing.T) {
	withTimedHosts(t, 1, withDefaults, func(t *testing.T, hosts []timedHost) {
		h := hosts[0]
		h.meter.exchangeTime.Store(int64(19 * time.Millisecond))
		next := 0
		countFor := func(seconds int) {
			for range 6 * seconds {
				h.add(t, next%timedElements, 1)
				next++
				nodetest.Pass(time.Second / 6)
			}
		}
		for delay := 100 * time.Millisecond; delay <= 300*time.Millisecond; delay += 25 * time.Millisecond {
			h.meter.scanTime.Store(int64(delay))
			countFor(1)
			h.meter.scanTime.Store(0)
			countFor(10)
			h.meter.scans.Store(0)
			countFor(20)
			if scans := h.meter.scans.Load(); scans < 19 {
				t.Errorf("after a scan of %v, the map has had %d scans in 20 s", delay, scans)
			}
		}
	})
}

func TestLateCountsAreShown(t *testing.T) {
	withTimedHosts(t, 1, withDefaults, func(t *testing.T, hosts []timedHost) {
		h := hosts[0]
		check := func(when string, isLate, hasFinding bool) {
			t.Helper()
			s, err := h.Status(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			found := slices.ContainsFunc(h.Posted(), func(f status.Finding) bool {
				return f.Code == status.CodeLateScans && strings.Contains(f.Evidence, "counts")
			})
			if late := s.Maps[0].Lateness; (late > 0) != isLate || found != hasFinding || !s.InSync {
				t.Errorf("%s: lateness %v s, finding %t, in sync %t", when, late, found, s.InSync)
			}
		}
		check("at rest", false, false)
		h.meter.scanTime.Store(int64(3 * time.Second))
		nodetest.Pass(15 * time.Second)
		check("soon after scans became slow", true, false)
		nodetest.Pass(time.Minute)
		check("a minute later", true, true)
		h.meter.scanTime.Store(0)
		nodetest.Pass(3 * time.Minute)
		check("with quick scans again", false, false)
	})
}
