package node

import (
	"encoding/binary"
	"fmt"
	"hash/maphash"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/internal/operator/inspect"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/internal/sched/loop"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node/internal/clock"
	"github.com/mapgossip/mapgossip/node/internal/feature"
)

// newBinding returns a binding for a map of that shape, without a Node.
func newBinding(shape mapwatch.Shape) *binding {
	return &binding{Map: feature.Map{Shape: shape, State: reconcile.New(shape, policy.Options{}, "self", crdt.NewClock(time.Hour), maphash.MakeSeed())}}
}

const benchEntries = 1 << 20

func benchKey(i int) []byte { return binary.BigEndian.AppendUint64(nil, uint64(i)) }

// filledBinding returns a binding with a million entries of 8 + 64 bytes, written by another member.
func filledBinding(b *testing.B) *binding {
	b.Helper()
	m := newBinding(mapwatch.Shape{KeyBytes: 8, ValueBytes: 64})
	for i := range benchEntries {
		e := crdt.Entry{Key: benchKey(i), Value: make([]byte, 64), Version: crdt.Version{Time: crdt.Timestamp{Wall: 1}, Member: "other"}}
		if _, _, err := m.State.Receive(&e, "other", false, 1); err != nil {
			b.Fatal(err)
		}
	}
	for r, more := m.State.Ready(applyLimit); more; r, more = m.State.Ready(applyLimit) {
		if len(r.Write) > 0 {
			m.State.Written(1, 1, 1)
		}
	}
	return m
}

// BenchmarkFollowCaptured measures what a follower costs the event loop, against no follower. It
// processes batches of captured changes in a map with a million entries.
func BenchmarkFollowCaptured(b *testing.B) {
	for _, count := range []int{0, 1, 8} {
		b.Run(fmt.Sprintf("%d followers", count), func(b *testing.B) {
			bound := filledBinding(b)
			clocks := &clocks{kernel: fake.NewKernel(nil), time: time.Now, keeper: clock.NewTimekeeper(time.Hour)}
			clocks.read()
			var on feature.Hooks
			all := &followers{loop: loop.New(), now: clocks.now, wall: clocks.wall, nameWriters: func(bool) {}}
			all.Subscribe(&on)
			for range count {
				all.add(bound, inspect.NewFollower())
			}
			at, changes := 0, 0
			value := make([]byte, 64)
			var c mapwatch.Change // as in a batch, on the heap
			b.ReportAllocs()
			for b.Loop() {
				for range 512 {
					c = mapwatch.Change{Kind: mapwatch.Updated, Key: benchKey(at), Value: value, Captured: clocks.now()}
					if slot, won := bound.State.Record(&c, clocks.wall(c.Captured), c.Captured); won {
						for _, f := range bound.Hooks.Won {
							f(&bound.Map, slot, feature.Origin{Captured: &c})
						}
					}
					at = (at + 1) % benchEntries
					changes++
				}
				bound.State.Ready(0)
				on.Flushed[0](&bound.Map)
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(changes), "ns/change")
		})
	}
}
