package node

import (
	"context"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

// One iteration copies entries until it reaches either limit, which takes some
// hundred microseconds. A larger entry is copied alone.
const (
	chunkSlots = 4096    // slots of the store, used or not
	chunkBytes = 1 << 20 // of keys and values
)

// chunk is what one iteration copied. The next iteration uses its memory again.
type chunk struct {
	entries []reconcile.Copy
	memory  []byte // of their keys and values
}

// Entries calls fn with all entries of a map, some at a time: at most chunkSlots entries,
// and at most chunkBytes of keys and values unless a single entry has more. tombstones
// includes those. fn may keep the slice and may block: the event loop does not wait for it, and
// memory does not grow with the map. Entry.Kernel is nil.
//
// This is no snapshot of one moment. An entry that exists all the time is passed once, as
// it is at that moment. An entry that comes or goes during the call may be passed or not.
//
// Tombstones that all members have (MapStatus.Floor) are left out: some members still store
// them and others do not.
//
// Entries returns the error of fn, ErrUnknownMap, ErrStopped, or the cause of the end of
// ctx. Entries come in no particular order.
func (n *Node) Entries(ctx context.Context, mapName string, tombstones bool, fn func([]Entry) error) error {
	p := printer{mapName: mapName}
	var c chunk
	var next, end crdt.Slot
	for begun := false; !begun || next < end; begun = true {
		if ctx.Err() != nil { // call may still succeed then
			return context.Cause(ctx)
		}
		var kernel hostmap.Map
		if err := n.maps.withMap(ctx, mapName, func(b *binding) error {
			if !begun { // so that the loop ends even if the map grows faster than fn reads
				end = b.state.Store.Slots()
			}
			kernel = b.kernel
			next = b.copyChunk(&c, next, end, tombstones)
			return nil
		}); err != nil {
			return err
		}
		if len(c.entries) == 0 {
			continue
		}
		p.use(kernel)
		entries := make([]Entry, len(c.entries))
		for i := range c.entries {
			entries[i] = p.entry(c.entries[i])
		}
		if err := fn(entries); err != nil {
			return err
		}
	}
	return n.entriesCounted(ctx, &p, fn)
}

// entriesCounted is Entries for elements that have counts and no entry.
func (n *Node) entriesCounted(ctx context.Context, p *printer, fn func([]Entry) error) error {
	var copies []reconcile.Copy
	if err := n.maps.withMap(ctx, p.mapName, func(b *binding) error {
		if b.counts != nil {
			for element := range b.counts.sums.Elements() {
				if b.counts.hasNoEntry([]byte(element)) {
					copies = append(copies, b.counts.copyOf([]byte(element)))
				}
			}
		}
		p.use(b.kernel)
		return nil
	}); err != nil || len(copies) == 0 {
		return err
	}
	entries := make([]Entry, len(copies))
	for i, c := range copies {
		entries[i] = p.entry(c)
	}
	return fn(entries)
}

// Read calls fn with the store of a map. Nothing changes the store while fn runs; fn must
// not write to it, must keep nothing of it and must return within some milliseconds,
// because the Node waits for it. ErrUnknownMap, ErrStopped, or the cause of ctx's end.
func (n *Node) Read(ctx context.Context, mapName string, fn func(*crdt.Store)) error {
	return n.maps.withMap(ctx, mapName, func(b *binding) error {
		fn(b.state.Store)
		return nil
	})
}

// copyChunk copies entries from slot next on, until end or a limit of one iteration. It returns
// the slot at which to continue.
func (b *binding) copyChunk(c *chunk, next, end crdt.Slot, tombstones bool) crdt.Slot {
	if c.memory == nil {
		most := b.shape.KeyBytes + b.shape.ValueBytes
		c.memory = make([]byte, 0, max(most, min(chunkBytes, chunkSlots*most)))
	}
	c.entries = c.entries[:0]
	memory, floor := c.memory, b.state.Store.Progress().Floor()
	for end = min(end, next+chunkSlots); next < end; next++ {
		e, known := b.state.Store.At(next)
		if !known || e.Deleted && (!tombstones || e.Version.Time.Wall <= floor) {
			continue
		}
		size := len(e.Key) + len(e.Value)
		if len(memory)+size > cap(memory) {
			break
		}
		copied := b.state.Backlog.AppendCopy(memory, next, e)
		b.counts.addSum(&copied)
		c.entries = append(c.entries, copied)
		memory = memory[:len(memory)+size]
	}
	return next
}
