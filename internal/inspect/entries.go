package inspect

import (
	"context"
	"encoding/hex"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/node/reconcile"
	"github.com/mapgossip/mapgossip/node/status"
)

// One iteration of the event loop copies entries until it reaches either limit, which takes a few
// hundred microseconds. An entry that exceeds chunkBytes is copied alone.
const (
	ChunkSlots = 4096    // ChunkSlots limits the visited slots of the store, including empty slots.
	chunkBytes = 1 << 20 // chunkBytes limits the total size of keys and values.
)

// chunk holds the entries that one iteration of the event loop has copied. The next iteration
// reuses its memory.
type chunk struct {
	entries []reconcile.Copy
	memory  []byte // memory backs the keys and values of entries.
}

// Entries calls fn with all entries of a map, one chunk at a time and in no particular order. An
// entry that is added or removed during the call may or may not be passed. See also
// node.Node.Entries.
func Entries(ctx context.Context, from Source, tombstones bool, fn func([]status.Entry) error) error {
	p := printer{mapName: from.Name()}
	var kernel hostmap.Map
	pass := func(copies []reconcile.Copy) error {
		if len(copies) == 0 {
			return nil
		}
		p.use(kernel)
		entries := make([]status.Entry, len(copies))
		fields := p.fields.Fingerprint()
		for i := range copies {
			entries[i] = p.listed(copies[i])
			if e := &entries[i]; fields != "" && !e.Deleted {
				e.SharedKey = hex.EncodeToString(copies[i].Key)
				e.SharedValue = hex.EncodeToString(copies[i].Value)
				e.SharedFields = fields
			}
		}
		return fn(entries)
	}
	var c chunk
	var next, end crdt.Slot
	for begun := false; !begun || next < end; begun = true {
		if ctx.Err() != nil { // Read can succeed although ctx has ended.
			return context.Cause(ctx)
		}
		if err := from.Read(ctx, func(m Map) error {
			if !begun { // A fixed end stops the loop even if the map grows faster than fn reads.
				end = m.State.Store.Slots()
			}
			kernel, p.declared, p.expire, next = m.Kernel, m.Declared, m.Expire, c.fill(m, next, end, tombstones)
			return nil
		}); err != nil {
			return err
		}
		if err := pass(c.entries); err != nil {
			return err
		}
	}
	var counted []reconcile.Copy
	if err := from.Read(ctx, func(m Map) error {
		kernel, counted = m.Kernel, m.Counts.Entryless()
		return nil
	}); err != nil {
		return err
	}
	return pass(counted)
}

// fill copies the entries from slot next up to slot end, within ChunkSlots and chunkBytes. It returns
// the slot at which to continue.
func (c *chunk) fill(m Map, next, end crdt.Slot, tombstones bool) crdt.Slot {
	if c.memory == nil {
		most := m.Shape.KeyBytes + m.Shape.ValueBytes
		c.memory = make([]byte, 0, max(most, min(chunkBytes, ChunkSlots*most)))
	}
	c.entries = c.entries[:0]
	memory := c.memory
	floor := m.State.Store.Progress().Floor()
	for end = min(end, next+ChunkSlots); next < end; next++ {
		e, known := m.State.Store.At(next)
		if !known || e.Deleted && (!tombstones || e.Version.Time.Wall <= floor) {
			continue
		}
		size := len(e.Key) + len(e.Value)
		if len(memory)+size > cap(memory) {
			break
		}
		copied := m.State.Backlog.AppendCopy(memory, next, e)
		m.Counts.AddSum(&copied)
		c.entries = append(c.entries, copied)
		memory = memory[:len(memory)+size]
	}
	return next
}
