package capture

import (
	"bytes"
	"slices"
	"sync"

	"github.com/mapgossip/mapgossip/internal/bpf/bpfmap"
)

// The reader sends a Batch when it reaches batchChanges or batchDataBytes.
const (
	batchChanges   = 1024 // Larger batches delay gossip during a burst, because gossip runs between batches.
	batchDataBytes = 1 << 20
	slabBytes      = 64 << 10 // slabBytes is the smallest allocation for keys and values.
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
	pool            sync.Pool // pool holds the *batchMemory of released batches.
	minRecordBytes  int       // minRecordBytes is the ring space of the shortest update record.
	maxElementBytes int       // maxElementBytes is the largest sum of key size and value size.
	memory          *batchMemory
	changes         []bpfmap.Change
	dataBytes       int    // dataBytes is the total size of the collected keys and values.
	slab            []byte // slab is unused memory for further keys and values.
	rescan          []bool // rescan marks the slots whose maps need a rescan.
	rescans         int    // rescans counts the marked slots.
	drained         []int  // drained lists, once each, the slots that lookup_and_delete_batch deleted from.
}

func newBatchBuilder(shapes []bpfmap.Shape) *batchBuilder {
	b := &batchBuilder{rescan: make([]bool, len(shapes))}
	for i, s := range shapes {
		if n := ringHeadBytes + recordHeadBytes + s.KeyBytes + s.ValueBytes; i == 0 || n < b.minRecordBytes {
			b.minRecordBytes = n
		}
		b.maxElementBytes = max(b.maxElementBytes, s.KeyBytes+s.ValueBytes)
	}
	return b
}

// reserve prepares memory for the changes in ringBytes of records. It reuses the memory of a released batch
// if possible.
func (b *batchBuilder) reserve(ringBytes int) {
	if ringBytes <= 0 || b.memory != nil {
		return
	}
	b.memory, _ = b.pool.Get().(*batchMemory)
	if b.memory == nil {
		memory := new(batchMemory)
		memory.recycle = func() { b.pool.Put(memory) }
		b.memory = memory
	}
	changes := min(ringBytes/b.minRecordBytes+1, batchChanges)
	bytes := min(max(ringBytes, 512), batchDataBytes, changes*b.maxElementBytes)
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

// add appends a record to the batch, copying its key and value. It returns the copied key, or nil if the
// record has no key.
func (b *batchBuilder) add(r record) []byte {
	if r.kind == recordDrained {
		b.addDrained(int(r.slot))
		return nil
	}
	b.changes = append(b.changes, bpfmap.Change{})
	change := &b.changes[len(b.changes)-1] // Filling a Change in place is faster than copying one.
	change.Map, change.Captured, change.CPU, change.Context = int(r.slot), r.captured, r.cpu, r.context
	change.PID, change.Source, change.Inherited = uint32(r.pidTgid>>32), r.source, r.inherited
	if r.comm != nil {
		// Linux 5.10 can leave bytes of an earlier process name after the terminating NUL.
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
	copy(data[len(r.key):], r.value)
	if change.Kind == bpfmap.Updated {
		change.Value = data[len(r.key):]
	} else if len(r.value) > 0 {
		change.LastValue = data[len(r.key):]
	}
	b.dataBytes += n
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
	return len(b.changes) >= batchChanges || b.dataBytes >= batchDataBytes
}

func (b *batchBuilder) empty() bool { return len(b.changes) == 0 && b.rescans == 0 }

// take returns the collected batch and starts a new one.
func (b *batchBuilder) take(watermark int64) bpfmap.Batch {
	var recycle func()
	if b.memory != nil {
		b.memory.changes = b.changes[:0] // The slice may have grown.
		recycle = b.memory.recycle
	}
	batch := bpfmap.PooledBatch(b.changes, recycle)
	batch.Upto, batch.Drained = watermark, b.drained
	if b.rescans > 0 {
		batch.Rescan = make([]int, 0, b.rescans)
		for i, set := range b.rescan {
			if set {
				batch.Rescan = append(batch.Rescan, i)
			}
		}
		clear(b.rescan)
	}
	b.memory, b.changes, b.dataBytes, b.slab, b.rescans, b.drained = nil, nil, 0, nil, 0, nil
	return batch
}
