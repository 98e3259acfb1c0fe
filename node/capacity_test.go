package node_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

// interruptedKernel is a kernel without hooks, in which a program can run in the middle of a scan.
type interruptedKernel struct {
	mapwatch.Kernel
	program atomic.Pointer[func()] // The program runs once, after the next chunk that a scan reads.
}

type interruptedMap struct {
	mapwatch.Map
	kernel *interruptedKernel
}

func (k *interruptedKernel) Open(target string) (mapwatch.Map, error) {
	m, err := k.Kernel.Open(target)
	if err != nil {
		return nil, err
	}
	return interruptedMap{m, k}, nil
}

func (k *interruptedKernel) Watch(maps []mapwatch.Map, o mapwatch.Options) (mapwatch.Watch, error) {
	return k.Kernel.Watch([]mapwatch.Map{maps[0].(interruptedMap).Map}, o)
}

func (m interruptedMap) Scan(ctx context.Context, fn func(keys, values []byte, n int) error) error {
	return m.Map.Scan(ctx, func(keys, values []byte, n int) error {
		if program := m.kernel.program.Swap(nil); program != nil {
			(*program)()
		}
		return fn(keys, values, n)
	})
}

// floodedPair has two hosts with LRU maps. The quiet host has inserted all flows.
type floodedPair struct {
	*nodetest.Rig
	quiet, flooded *nodetest.Host
	kernel         *interruptedKernel
}

const floodedSlots, quietFlows = 2000, 200

func newFloodedPair(t *testing.T, evict node.Evict) floodedPair {
	p := floodedPair{Rig: nodetest.New(t, 1, nodetest.LAN)}
	start := func(i int) *nodetest.Host {
		h := p.HostOf(p.Prepare(i, mapwatch.Shape{Type: mapwatch.TypeLRUHash, MaxEntries: floodedSlots, EvictsFrom: floodedSlots}))
		p.kernel = &interruptedKernel{Kernel: h.Kernel}
		h.Config.Kernel, h.Config.Capture = p.kernel, mapwatch.ModeScan
		h.Config.Maps[0].Evict = evict
		h.Up()
		return h
	}
	p.quiet = start(0)
	p.flooded = start(1)
	writeKeys(t, p.quiet.Member, 0, quietFlows, 1)
	p.Converge(t, time.Minute)
	nodetest.Pass(10 * time.Second)
	return p
}

func writeKeys(t *testing.T, m *nodetest.Member, from, to, value int) {
	for key := from; key < to; key++ {
		m.Write(t, key, value)
	}
}

// duringNextScan lets program run on the flooded host, behind the position of its next scan.
func (p floodedPair) duringNextScan(program func()) { p.kernel.program.Store(&program) }

func (p floodedPair) flood(t *testing.T) {
	writeKeys(t, p.flooded.Member, 10_000, 10_000+floodedSlots, 1)
}

// TestFloodDeletesNothing floods a map that is nearly empty, at moments at which the running scan
// cannot count the flood's keys.
func TestFloodDeletesNothing(t *testing.T) {
	for name, story := range map[string]func(*testing.T, floodedPair){
		"during a scan": func(t *testing.T, p floodedPair) {
			p.duringNextScan(func() { p.flood(t) })
		},
		"during the first scan after a restart": func(t *testing.T, p floodedPair) {
			p.flooded.Down(false)
			stopped := p.flooded.Member // Up replaces the Member while the first scan runs.
			p.duringNextScan(func() { writeKeys(t, stopped, 10_000, 10_000+floodedSlots, 1) })
			p.flooded.Up()
		},
		"between a scan and its lookups": func(t *testing.T, p floodedPair) {
			p.flooded.Write(t, 7, 2)
			for p.flooded.MapStatus(t).Unsettled == 0 {
				nodetest.Pass(time.Millisecond)
			}
			p.flood(t)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := newFloodedPair(t, "")
				story(t, p)
				nodetest.Pass(20 * time.Second)
				p.WantNoDeletes(t)
				if evicted := p.flooded.MapStatus(t).Evicted; evicted < quietFlows {
					t.Errorf("%d entries count as evicted, want at least %d", evicted, quietFlows)
				}
			})
		})
	}
}

func TestFloodDeletesWithEvictDelete(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFloodedPair(t, node.EvictDelete)
		p.duringNextScan(func() { p.flood(t) })
		nodetest.Until(t, "the evictions are deletes", func() bool { return p.quiet.MapStatus(t).Tombstones >= quietFlows })
	})
}

func TestDeleteArrivesBesideManyInserts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newFloodedPair(t, "")
		p.duringNextScan(func() {
			writeKeys(t, p.flooded.Member, 10_000, 10_000+floodedSlots*3/4, 1)
			p.flooded.RemoveKeys(t, 0, quietFlows)
		})
		nodetest.Until(t, "the deletes arrive", func() bool { return p.quiet.MapStatus(t).Tombstones == quietFlows })
	})
}
