package disk

import (
	"time"
	"unsafe"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/node/state"
)

// recordKind names the method of state.Dir that writes a record.
type recordKind uint8

const (
	kindEntry recordKind = iota
	kindAllApplied
	// A record of this kind holds the agent's metadata in entry.Value.
	kindMeta
)

type record struct {
	mapName  string
	entry    crdt.Entry
	standing state.Standing
	kind     recordKind
}

// Batch holds copies of records, so that the store can change while the records are being written.
type Batch struct {
	records []record
	data    []byte // data backs the keys and values of records.

	queued time.Time
	done   chan struct{} // done is closed when the Batch is written or discarded.
}

// Add copies an entry into the Batch.
func (b *Batch) Add(mapName string, e crdt.Entry, standing state.Standing) {
	e.Key, e.Value = b.clone(e.Key), b.clone(e.Value)
	b.records = append(b.records, record{mapName, e, standing, kindEntry})
}

func (b *Batch) clone(p []byte) []byte {
	if p == nil {
		return nil
	}
	b.data = append(b.data, p...)
	return b.data[len(b.data)-len(p):]
}

func (b *Batch) reset() {
	clear(b.records)
	b.records, b.data = b.records[:0], b.data[:0]
}

// memoryBytes estimates the memory of the Batch. data counts twice, because records still refer
// to the arrays that it has outgrown.
func (b *Batch) memoryBytes() int {
	const fixedBytes = 256
	return fixedBytes + cap(b.records)*int(unsafe.Sizeof(record{})) + 2*cap(b.data)
}

// writeTo appends the records to the journal. It returns an error if the write fails or dir is broken.
func (b *Batch) writeTo(dir *state.Dir) error {
	for i := range b.records {
		switch r := &b.records[i]; r.kind {
		case kindEntry:
			dir.Append(r.mapName, r.entry, r.standing)
		case kindAllApplied:
			dir.AllApplied()
		case kindMeta:
			dir.Meta(r.entry.Value)
		}
	}
	if err := dir.Flush(); err != nil {
		return err
	}
	return dir.Broken()
}
