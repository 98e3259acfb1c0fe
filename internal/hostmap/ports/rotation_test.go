package ports

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/portlist"
)

const (
	manyPorts     = 30000
	callsPerPort  = 2 // a pop and a push
	rotationCalls = callsPerPort * manyPorts
)

// countingHost has a large queue, and counts the system calls on it.
type countingHost struct {
	*host
	list           portlist.List
	inUse          []uint32
	calls, longest int // longest: the most calls of one iteration
}

func newCountingHost(t testing.TB) *countingHost {
	h := &countingHost{host: newHost(t)}
	h.list = portlist.Add(t, h.kernel, mapwatch.TypeQueue, 4, manyPorts, manyPorts)
	m, err := h.kernel.Open(mapPin)
	h.must(err)
	h.Allocators, err = Open(busyKernel{h.kernel, func() { h.calls++ }}, m, config(t, portlist.Pin+"=key"))
	h.must(err)
	h.maintain()
	h.calls = 0
	return h
}

func (h *countingHost) Call(f func()) {
	h.host.Call(func() {
		before := h.calls
		f()
		h.longest = max(h.longest, h.calls-before)
	})
}

// write applies a batch of one remote connection.
func (h *countingHost) write(n uint32) {
	h.Call(func() {
		h.inUse = append(h.inUse, n)
		h.Apply([]mapwatch.Op{{Key: port(n), Value: port(n)}})
		h.Follow(h, nil, true)
	})
}

// No iteration of the event loop rotates more than one step, and many small batches share one rotation.
func TestCostOfLargeQueue(t *testing.T) {
	const batches, step = 500, callsPerPort*rotateStep + batchSize
	maintain := func(h *countingHost) { h.Call(func() { h.Maintain(h) }) }
	for name, test := range map[string]struct {
		event func(*countingHost)
		calls int
	}{
		"maintenance": {maintain, rotationCalls + step},
		"silence":     {func(*countingHost) { time.Sleep(2 * idleAfter) }, rotationCalls + step},
		"takeover": {func(h *countingHost) {
			for range 2 {
				h.Call(func() { h.Sweep(h) })
				synctest.Wait()
			}
		}, rotationCalls + step},
		"validation": {func(h *countingHost) {
			for n := range uint32(minSamples) {
				key, err := h.list.Pop()
				h.must(err)
				h.must(h.connections.Insert(key, key, 0))
				h.merge(crdt.Entry{Key: key, Value: key}, h.state.Self)
				h.inUse = append(h.inUse, n)
			}
			maintain(h)
		}, rotationCalls + 2*step}, // The validation begins after the first step.
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := newCountingHost(t)
				for n := range uint32(batches) {
					h.write(manyPorts/3 + n)
					time.Sleep(tick / batches)
				}
				if h.calls > batches {
					t.Errorf("%d batches took %d calls", batches, h.calls)
				}
				h.Call(func() { h.calls = 0 })
				test.event(h)
				synctest.Wait()
				if h.longest > step || h.calls > test.calls {
					t.Errorf("%d calls, %d in one iteration; want at most %d and %d", h.calls, h.longest, test.calls, step)
				}
				h.must(h.Problem())
				wantFree(t, h.list, manyPorts, h.inUse...)
			})
		})
	}
}

// BenchmarkLargeQueue compares a small batch, and the first iteration of a takeover, with a whole
// rotation.
func BenchmarkLargeQueue(b *testing.B) {
	const batches = 500
	var batch, iteration, rotation time.Duration
	measure := func(sum *time.Duration, f func()) {
		began := time.Now()
		f()
		*sum += time.Since(began)
	}
	for b.Loop() {
		h := newCountingHost(b)
		for n := range uint32(batches) {
			measure(&batch, func() { h.write(manyPorts - 1 - n) })
		}
		h.Call(func() {
			measure(&iteration, func() { h.Sweep(h) })
			measure(&rotation, func() { h.pools[0].rotateAll(ignorePort) })
		})
	}
	b.ReportMetric(float64(iteration)/float64(rotation), "iteration/rotation")
	b.ReportMetric(float64(batch)/batches/float64(rotation), "batch/rotation")
}
