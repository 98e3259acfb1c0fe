package state

import (
	"encoding/binary"
	"unsafe"

	"github.com/mapgossip/mapgossip/crdt"
)

// Batch collects records without a Dir, whose lock a stalled disk can hold. It keeps them encoded, so
// the store can change while they wait. The zero Batch is empty. It is not safe for concurrent use.
type Batch struct {
	records []batched
	names   []string // names has the map of each run of entries.
	data    []byte   // data has the contents of the records, one after the other.
}

// batched describes a record. It has no pointers, so the garbage collector skips it.
type batched struct {
	kind  byte
	note  Note
	name  uint32 // An entry's map has this position in Batch.names.
	bytes uint32
}

// Add copies an entry into the Batch; see Dir.Append.
func (b *Batch) Add(mapName string, e crdt.Entry, standing Standing) {
	if len(b.names) == 0 || b.names[len(b.names)-1] != mapName {
		b.names = append(b.names, mapName)
	}
	start := len(b.data)
	b.data = e.AppendBinary(b.data)
	standing, note := standing.split()
	b.records = append(b.records, batched{standing.kind(), note, uint32(len(b.names) - 1), uint32(len(b.data) - start)})
}

// AllApplied adds the record of Dir.AllApplied.
func (b *Batch) AllApplied() { b.records = append(b.records, batched{kind: kindAllApplied}) }

// Meta copies data of the caller into the Batch; see Dir.Meta.
func (b *Batch) Meta(text []byte) {
	b.data = append(b.data, text...)
	b.records = append(b.records, batched{kind: kindMeta, bytes: uint32(len(text))})
}

// Reset empties the Batch, and keeps its memory.
func (b *Batch) Reset() {
	b.records = b.records[:0]
	b.names = b.names[:0]
	b.data = b.data[:0]
}

// ContentBytes returns the size of the encoded entries and metadata.
func (b *Batch) ContentBytes() int { return len(b.data) }

// MemoryBytes returns how much memory the Batch refers to.
func (b *Batch) MemoryBytes() int {
	return cap(b.records)*int(unsafe.Sizeof(batched{})) + cap(b.names)*int(unsafe.Sizeof("")) + cap(b.data)
}

// AppendBatch adds the records of b to the journal, in memory until Flush. It does not keep b.
func (d *Dir) AppendBatch(b *Batch) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.appendBatchLocked(b)
}

func (d *Dir) appendBatchLocked(b *Batch) {
	data := b.data
	for _, r := range b.records {
		if r.kind == kindMeta {
			d.meta = append(d.meta[:0], data[:r.bytes]...)
		}
		data = data[r.bytes:]
	}
	if len(d.journals) > 0 {
		d.out.batch(b)
		d.writeSomeLocked()
	}
}

// AddBatch is Add for each entry of b, which must have no other records.
func (s *Snapshot) AddBatch(b *Batch) {
	if s.err != nil {
		return
	}
	s.entries += uint64(len(b.records))
	s.out.batch(b)
	if len(s.out.bytes) >= flushBytes {
		s.write()
	}
}

// batch appends a frame for each record.
func (w *writer) batch(b *Batch) {
	data := b.data
	name := -1
	var note Note
	number := uint64(0)
	for _, r := range b.records {
		isEntry := r.kind != kindMeta && r.kind != kindAllApplied
		if isEntry && (int(r.name) != name || r.note != note) {
			name, note = int(r.name), r.note
			number = w.number(b.names[r.name], note)
		}
		start := w.open(r.kind)
		if isEntry {
			w.bytes = binary.AppendUvarint(w.bytes, number)
		}
		w.bytes = append(w.bytes, data[:r.bytes]...)
		data = data[r.bytes:]
		w.seal(start)
	}
}
