package node_test

import (
	"context"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/internal/feature"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

// meter is a kernel with one map. It counts the calls that are system calls on a real host, and
// drops all writes, so that it allocates nothing itself.
type meter struct {
	mapwatch.Kernel
	calls   atomic.Int64
	writing func() // writing runs during each write, unless it is nil.
}

type meteredMap struct {
	mapwatch.Map
	by *meter
}

func (k *meter) Now() int64 {
	k.calls.Add(1)
	return k.Kernel.Now()
}

func (k *meter) Open(target string) (mapwatch.Map, error) {
	m, err := k.Kernel.Open(target)
	return meteredMap{m, k}, err
}

func (k *meter) Watch(maps []mapwatch.Map, o mapwatch.Options) (mapwatch.Watch, error) {
	return k.Kernel.Watch([]mapwatch.Map{maps[0].(meteredMap).Map}, o)
}

func (m meteredMap) Lookup(key []byte) ([]byte, error) {
	m.by.calls.Add(1)
	return m.Map.Lookup(key)
}

func (m meteredMap) Apply([]mapwatch.Op) {
	if m.by.calls.Add(1); m.by.writing != nil {
		m.by.writing()
	}
}

// startMetered starts a member with a plain map. It adds the calls of the event loop into features
// to the second result.
func startMetered(t *testing.T, entries int) (*nodetest.Member, *meter, *atomic.Int64) {
	r := nodetest.New(t, 1, nodetest.LAN)
	c, kernel, m := r.Prepare(0, mapwatch.Shape{MaxEntries: entries})
	k, featureCalls := &meter{Kernel: kernel}, new(atomic.Int64)
	c.Kernel, c.StateDir, c.StateFS, c.ScanInterval = k, "", nil, time.Hour
	n := r.Open(c)
	on := n.Hooks()
	count := func(subscribers int) { featureCalls.Add(int64(subscribers - 1)) } // This function is a subscriber, too.
	on.Handled.Add(func(*feature.Map) { count(len(on.Handled)) })
	on.Saved.Add(func(*feature.Map, reconcile.Ready) { count(len(on.Saved)) })
	on.Writing.Add(func(*feature.Map, reconcile.Ready) { count(len(on.Writing)) })
	on.Executed.Add(func(*feature.Map, reconcile.Ready) { count(len(on.Executed)) })
	on.Flushed.Add(func(*feature.Map) { count(len(on.Flushed)) })
	on.Finished.Add(func() bool { count(len(on.Finished)); return false })
	on.LookingUp.Add(func(*feature.Map, []string) { count(len(on.LookingUp)) })
	member := r.RunNode(n, c, kernel, m)
	nodetest.Pass(3 * time.Second)
	return member, k, featureCalls
}

// TestCostOfPlainEntries holds the costs of an entry in a plain map that do not depend on the machine's
// speed. Each limit is far below one for each entry: all such work must be done once for a batch.
func TestCostOfPlainEntries(t *testing.T) {
	const (
		entries = 64 << 10
		// These limits are for each 1,000 entries. New keys make the 4,096 tables of the store's
		// index grow.
		newKeyAllocations, allocations, systemCalls, featureCalls = 450, 15, 10, 45
	)
	paths := map[string]func(n *node.Node, k *meter) func(){
		"received": func(n *node.Node, _ *meter) func() {
			batch, wall := make([]crdt.Entry, entries), time.Now().UnixNano()
			for i := range batch {
				batch[i] = nodetest.OtherEntry(i, wall)
				batch[i].Value = nodetest.Number(int(wall))
			}
			return func() { _, _ = n.Replica().Merge(context.Background(), "flows", gossip.Sender{Node: "other"}, batch) }
		},
		"recorded": func(n *node.Node, k *meter) func() {
			changes, now := make([]mapwatch.Change, entries), k.Now()
			for i := range changes {
				changes[i] = mapwatch.Change{Kind: mapwatch.Updated, Key: nodetest.Number(i), Value: nodetest.Number(int(now)), Captured: now, Context: 1}
			}
			return func() {
				for ; len(changes) > 0; changes = changes[1024:] {
					_ = n.Call(context.Background(), func() { n.TakeBatch(mapwatch.Batch{Changes: changes[:1024], Upto: now}) })
				}
			}
		},
	}
	for name, prepare := range paths {
		synctest.Test(t, func(t *testing.T) {
			n, k, features := startMetered(t, entries)
			for round, most := range []int{newKeyAllocations, allocations} {
				time.Sleep(time.Millisecond)
				pass := prepare(n.Node, k)
				var before, after runtime.MemStats
				k.calls.Store(0)
				features.Store(0)
				runtime.ReadMemStats(&before)
				pass()
				synctest.Wait()
				runtime.ReadMemStats(&after)
				allocated, called, hooked := int(after.Mallocs-before.Mallocs)*1000/entries, k.calls.Load()*1000/entries, features.Load()*1000/entries
				t.Logf("1,000 %s entries, round %d: %d allocations, %d system calls, %d calls into features", name, round, allocated, called, hooked)
				if allocated > most || called > systemCalls || hooked > featureCalls {
					t.Errorf("want at most %d, %d and %d", most, systemCalls, featureCalls)
				}
				if c := n.MapStatus(t).Counters; c.Local+c.Applied != uint64(round+1)*entries {
					t.Errorf("only some entries have passed: %+v", c)
				}
			}
			_ = n.Call(t.Context(), func() {
				if !n.IsPlain("flows") {
					t.Error("a feature wants to see single keys, or the map does not count as plain")
				}
			})
		})
	}
}

// TestMergeOverlapsWrite checks that the next entries are merged while the kernel takes a batch,
// but only up to a key of that batch.
func TestMergeOverlapsWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const batch, again = feature.MergeLimit, 100
		n, k, _ := startMetered(t, 4*batch)
		entries, wall := make([]crdt.Entry, 3*batch), time.Now().UnixNano()
		for i := range entries {
			entries[i] = nodetest.OtherEntry(i, wall)
		}
		entries[2*batch+again] = nodetest.OtherEntry(batch, wall+1)
		var store *crdt.Store
		_ = n.Call(t.Context(), func() { store = n.Binding("flows").State.Store })
		var merged []int
		k.writing = func() {
			synctest.Wait()
			stored, _ := store.Len()
			merged = append(merged, stored)
		}
		if _, err := n.Replica().Merge(t.Context(), "flows", gossip.Sender{Node: "other"}, entries); err != nil {
			t.Fatal(err)
		}
		if len(merged) < 2 || merged[0] != 2*batch || merged[1] != 2*batch+again || n.MapStatus(t).Counters.Remote != 3*batch {
			t.Errorf("during the writes, the store had %v entries", merged)
		}
	})
}
