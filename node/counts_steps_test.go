package node_test

import (
	"encoding/binary"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// manyCounters is several times what one iteration may exchange.
const manyCounters = 20_000

// steppedHost is a host with room for manyCounters, which notes its most exchanges in one iteration.
type steppedHost struct {
	timedHost
	most *atomic.Int64
}

func prepareStepped(r *nodetest.Rig, i int, mapType string) steppedHost {
	l := r.PrepareHost(i)
	l.Map = l.Kernel.AddMap(mapwatch.Shape{Target: nodetest.Pin, Type: mapType, KeyBytes: 4, ValueBytes: 16, MaxEntries: manyCounters})
	l.Config.Maps[0].Fields = quotaFields
	meter := &timedKernel{Kernel: l.Config.Kernel}
	l.Config.Kernel = meter
	return steppedHost{timedHost{l, meter}, new(atomic.Int64)}
}

// up is nodetest.Host.Up, but observes all iterations.
func (h steppedHost) up(t *testing.T) {
	if h.Node != nil {
		transport, err := h.Rig.Net.Listen(h.Addr)
		if err != nil {
			t.Fatal(err)
		}
		h.Config.Transport = transport
	}
	h.Config.StateFS = h.Disk.Mount()
	n := h.Rig.Open(h.Config)
	n.Loop().Observe = func() func() {
		before := h.meter.exchanges.Load()
		return func() { h.most.Store(max(h.most.Load(), h.meter.exchanges.Load()-before)) }
	}
	h.Member = h.Rig.RunNode(n, h.Config, h.Kernel, h.Map)
}

// fill gives each counter the number n.
func (h steppedHost) fill(t *testing.T, n uint64) {
	for key := range manyCounters {
		h.set(t, key, n)
	}
}

// wantSums waits until the host is ready with its present kernel map. Each sum must then be n.
func (h steppedHost) wantSums(t *testing.T, when string, n uint64) {
	t.Helper()
	for begin := time.Now(); ; time.Sleep(time.Millisecond) {
		ready, why := h.Ready(t.Context())
		if ready {
			break
		}
		if time.Since(begin) > 5*time.Second {
			t.Fatalf("%s: not ready: %v", when, why)
		}
	}
	for key := range manyCounters {
		if value, there := h.Map.Get(countedKey(key)); !there || binary.NativeEndian.Uint64(value) != n {
			t.Fatalf("%s: the host is ready with %x at key %d, want the sum %d", when, value, key, n)
		}
	}
}

func (h steppedHost) wantSteps(t *testing.T, when string) {
	t.Helper()
	if most := h.most.Swap(0); most >= manyCounters {
		t.Errorf("%s: one iteration has made %d exchanges for %d elements", when, most, manyCounters)
	}
}

func TestSumsAreExchangedInSteps(t *testing.T) {
	t.Parallel()
	for _, mapType := range []string{mapwatch.TypeHash, mapwatch.TypeArray} {
		t.Run(mapType, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
				first := prepareStepped(r, 0, mapType)
				first.fill(t, 5)
				first.up(t)
				nodetest.Pass(3 * time.Second)
				first.wantSteps(t, "first start")

				first.Down(false)
				first.up(t)
				first.wantSums(t, "restart", 5)
				first.wantSteps(t, "restart")

				joiner := prepareStepped(r, 1, mapType)
				joiner.up(t)
				joiner.wantSums(t, "join", 5)
				joiner.wantSteps(t, "join")

				// The copies must not count, even though most have their exchange in a later iteration.
				joiner.Map = joiner.Kernel.AddMap(joiner.Map.Shape())
				joiner.fill(t, 5)
				nodetest.Pass(5 * time.Second)
				joiner.wantSums(t, "new kernel map", 5)
				joiner.wantSteps(t, "new kernel map")
				first.wantSums(t, "new kernel map of the other host", 5)
			})
		})
	}
}

// A scan leaves out the zeros of an array, so it finds these resets only at its end.
func TestResetsOfArrayAreReadInSteps(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		h := prepareStepped(r, 0, mapwatch.TypeArray)
		h.fill(t, 5)
		h.up(t)
		nodetest.Pass(3 * time.Second)
		h.fill(t, 0)
		if err := h.Flush(t.Context()); err != nil {
			t.Fatal(err)
		}
		h.wantSteps(t, "reset")
		h.Down(true)
		h.Map = h.Kernel.AddMap(h.Map.Shape())
		h.up(t)
		nodetest.Pass(3 * time.Second)
		for key := range manyCounters {
			if sum := h.sum(key); sum != 0 {
				t.Fatalf("key %d has the sum %d again", key, sum)
			}
		}
	})
}

// The write of an element with counters costs three exchanges, so few fit into one iteration.
func TestEmptyKernelMapGetsSumsInSteps(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		h := prepareStepped(r, 0, mapwatch.TypeHash)
		h.fill(t, 5)
		h.up(t)
		nodetest.Pass(3 * time.Second)
		h.most.Store(0)
		h.Map = h.Kernel.AddMap(h.Map.Shape())
		h.wantSums(t, "empty kernel map", 5)
		if most := h.most.Load(); most > 8<<10 {
			t.Errorf("one iteration has made %d exchanges", most)
		}
	})
}
