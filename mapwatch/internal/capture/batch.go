package capture

import (
	"bytes"
	"slices"
	"sync"

	"github.com/mapgossip/mapgossip/mapwatch/bpfmap"
)

// A Batch that reaches one of the first two bounds is sent.
const (
	batchChanges   = 1024 // with more, sending falls behind in a burst: it gets a turn between two batches
	batchDataBytes = 1 << 20
	slabBytes      = 64 << 10 // smallest allocation for keys and values
)

// batchMemory holds the changes of one batch. It moves from the builder to the
// receiver and back to the pool.
type batchMemory struct {
	recycle func() // recycle puts this memory back into the pool.
	changes []bpfmap.Change
	slab    []byte
}

// batchBuilder collects changes for the next Batch. It is not safe for
// concurrent use.
type batchBuilder struct {
	pool    sync.Pool // of *batchMemory
	least   int       // ring bytes of the shortest record with a value
	most    int       // bytes of the longest key and value together
	memory  *batchMemory
	changes []bpfmap.Change
	data    int    // bytes of keys and values in changes
	slab    []byte // free memory for keys and values of this batch
	rescan  []bool // by map
	rescans int    // number of maps in rescan
	drained []int  // maps, without duplicates
}

func newBatchBuilder(shapes []bpfmap.Shape) *batchBuilder {
	b := &batchBuilder{rescan: make([]bool, len(shapes))}
	for i, s := range shapes {
		if n := ringHeadBytes + recordHeadBytes + s.KeyBytes + s.ValueBytes; i == 0 || n < b.least {
			b.least = n
		}
		b.most = max(b.most, s.KeyBytes+s.ValueBytes)
	}
	return b
}

// expect allocates memory for about this many bytes of the ring, so that
// reading them takes few allocations, or none if earlier batches were released.
func (b *batchBuilder) expect(ringBytes int) {
	if ringBytes <= 0 || b.memory != nil {
		return
	}
	b.memory, _ = b.pool.Get().(*batchMemory)
	if b.memory == nil {
		memory := new(batchMemory)
		memory.recycle = func() { b.pool.Put(memory) }
		b.memory = memory
	}
	changes := min(ringBytes/b.least+1, batchChanges)
	bytes := min(max(ringBytes, 512), batchDataBytes, changes*b.most)
	if cap(b.memory.changes) < changes {
		b.memory.changes = make([]bpfmap.Change, 0, changes)
	}
	if len(b.memory.slab) < bytes {
		b.memory.slab = make([]byte, bytes)
	}
	if len(b.changes) == 0 {
		b.changes = b.memory.changes[:0]
	}
	if len(b.slab) == 0 {
		b.slab = b.memory.slab
	}
}

// add copies the key and value of a record. r.slot is the index of its map. add
// returns the copy of the key, or nil if the record has none.
func (b *batchBuilder) add(r record) []byte {
	if r.kind == recordDrained {
		b.addDrained(int(r.slot))
		return nil
	}
	b.changes = append(b.changes, bpfmap.Change{})
	change := &b.changes[len(b.changes)-1] // in place: to copy a Change takes longer than to fill it
	change.Map, change.Captured, change.CPU, change.Context = int(r.slot), r.captured, r.cpu, r.context
	change.PID, change.Source, change.Inherited = uint32(r.pidTgid>>32), r.source, r.inherited
	if r.comm != nil {
		// After the zero, there can be bytes of an earlier name (5.10).
		comm, _, _ := bytes.Cut(r.comm, []byte{0})
		copy(change.Comm[:], comm)
	}
	switch r.kind {
	case recordUpdated:
		change.Kind = bpfmap.Updated
	case recordDeleted:
		change.Kind = bpfmap.Deleted
	case recordTouched:
		change.Kind = bpfmap.Touched
	case recordEvicted:
		change.Kind = bpfmap.Evicted
	}
	n := len(r.key) + len(r.value)
	if len(b.slab) < n {
		b.slab = make([]byte, max(n, slabBytes))
	}
	data := b.slab[:n:n]
	b.slab = b.slab[n:]
	copy(data, r.key)
	change.Key = data[:len(r.key):len(r.key)]
	if change.Kind == bpfmap.Updated {
		copy(data[len(r.key):], r.value)
		change.Value = data[len(r.key):]
	}
	b.data += n
	return change.Key
}

// addRescan notes that a map lost records.
func (b *batchBuilder) addRescan(mapIndex int) {
	if !b.rescan[mapIndex] {
		b.rescan[mapIndex] = true
		b.rescans++
	}
}

// addDrained notes that many keys of a map were deleted at once.
func (b *batchBuilder) addDrained(mapIndex int) {
	b.addRescan(mapIndex)
	if !slices.Contains(b.drained, mapIndex) {
		b.drained = append(b.drained, mapIndex)
	}
}

// addRescanAll notes that every map lost records.
func (b *batchBuilder) addRescanAll() {
	for i := range b.rescan {
		b.addRescan(i)
	}
}

func (b *batchBuilder) full() bool {
	return len(b.changes) >= batchChanges || b.data >= batchDataBytes
}

func (b *batchBuilder) empty() bool { return len(b.changes) == 0 && b.rescans == 0 }

// take returns the collected batch and starts a new one.
func (b *batchBuilder) take(upto int64) bpfmap.Batch {
	var recycle func()
	if b.memory != nil {
		b.memory.changes = b.changes[:0] // The slice may have grown.
		recycle = b.memory.recycle
	}
	batch := bpfmap.PooledBatch(b.changes, recycle)
	batch.Upto, batch.Drained = upto, b.drained
	if b.rescans > 0 {
		batch.Rescan = make([]int, 0, b.rescans)
		for i, set := range b.rescan {
			if set {
				batch.Rescan = append(batch.Rescan, i)
			}
		}
		clear(b.rescan)
	}
	b.memory, b.changes, b.data, b.slab, b.rescans, b.drained = nil, nil, 0, nil, 0, nil
	return batch
}
