package node

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/hostmap/scan"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/internal/feature"
)

// measure updates the capacity of a map, which changes when CPUs go offline or a cpuset changes. It
// returns what the other members get to know of the kernel map's size.
func (bd *binder) measure(b *binding) gossip.Room {
	capacity := hostmap.CapacityOf(b.Shape, bd.kernel).Within(b.Kernel)
	if b.Direction == DirectionSend { // the agent inserts nothing
		capacity.Writable = capacity.Elements
		capacity.Reason = ""
	}
	if capacity.Reason != b.capacity.Reason && capacity.Reason != "" {
		bd.log.Warn("map holds fewer entries than its max_entries", "map", b.Name, "why", capacity.Reason)
	}
	b.capacity = capacity
	b.State.Capacity.SetLimits(capacity.Elements, capacity.Writable)
	r := gossip.Room{MaxEntries: capacity.Elements}
	if _, reason := b.State.Backlog.Pending(); errors.Is(reason, mapwatch.ErrFull) {
		r.Waiting = b.State.Backlog.Refused()
	}
	return r
}

// discountEvicted corrects the report of a takeover into an LRU map. Such a map accepts every write
// and evicts another element for it, so only a read shows how many of the entries that waited on
// standby (held) it still has. b may be nil.
func (n *Node) discountEvicted(b *binding, held []crdt.Slot, report *RoleReport) error {
	ctx := context.Background()
	var m feature.Lease
	if err := n.loop.Call(ctx, func() {
		mayEvict := b != nil && b.Kernel != nil && b.Shape.Evicts()
		if !mayEvict || len(held) == 0 {
			return
		}
		if entries, _ := b.State.Store.Len(); entries >= b.Shape.EvictsFrom {
			m = b.Lease(n.loop.Call)
		}
	}); err != nil || m.Kernel == nil {
		return err
	}
	held = slices.Sorted(slices.Values(held))
	present := 0
	err := scan.Reader{}.Read(ctx, m.Kernel, func(c scan.Chunk) error {
		return m.Call(ctx, func() {
			for i := range c.Len {
				slot, known := b.State.Store.Find(c.Key(i))
				if _, waited := slices.BinarySearch(held, slot); known && waited {
					present++
				}
			}
		})
	})
	if err == nil {
		err = m.Call(ctx, func() {
			report.Written = min(report.Written, present)
			entries, _ := b.State.Store.Len()
			// Entries beyond the capacity of the largest map in the cluster are old and on no host,
			// so they are not needed.
			if needed := min(len(held), entries, b.State.LRU.Cache.Capacity()); needed > max(b.capacity.Writable, present) && report.Error == "" {
				report.Error = fmt.Sprintf("the kernel evicted %d of %d entries: %s", needed-present, needed, b.tooSmall())
			}
		})
	}
	if err != nil && !errors.Is(err, ErrStopped) {
		report.Error = fmt.Sprintf("cannot tell how many entries the kernel evicted: %v", err)
		err = nil
	}
	return err
}

// tooSmall says why a map holds no more entries, and the remedy.
func (b *binding) tooSmall() string {
	if b.capacity.Reason != "" {
		return b.capacity.Reason
	}
	return fmt.Sprintf("max_entries is %d; make the map larger", b.Shape.MaxEntries)
}
