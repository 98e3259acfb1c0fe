package mapwatch

import (
	"context"
	"encoding/binary"
)

// MemoryScanner is a Map whose elements can be read in the order of their memory, which is several
// times as fast as a Scan.
type MemoryScanner interface {
	// ScansMemory reports whether that works and is worthwhile at present. It takes a preallocated
	// hash map that is not per-CPU, and in which the latest Scan has found thousands of elements.
	ScansMemory() bool
	// ScanMemory passes all of the map's memory to fn, cut into the same pages each time. A page is
	// valid until fn returns. The error wraps ErrUnsupported if the memory cannot be read.
	ScanMemory(ctx context.Context, fn func(Page) error) error
	// InUse reports whether the element with this index holds a key of the map, and is not free. It
	// may return false while a neighbour in the bucket changes, which also changes the element's Link.
	InUse(index int) (bool, error)
}

// Page is a copy of adjacent elements of a preallocated hash map. It was made without a lock, so an
// element may be free or half written: only a lookup shows what the map holds for its key.
type Page struct {
	Bytes                  []byte
	First                  int // First is the index of the first element in the map.
	ElementBytes           int
	LinkAt, KeyAt, ValueAt int // These are offsets within an element.

	firstInUse bool
}

// Len returns the number of elements.
func (p *Page) Len() int { return len(p.Bytes) / p.ElementBytes }

// Element returns the memory of the element with index i.
func (p *Page) Element(i int) []byte { return p.Bytes[i*p.ElementBytes:][:p.ElementBytes] }

// Link returns the pointer that links an element into its bucket. A delete changes this pointer,
// and leaves the key and the value as they are.
func (p *Page) Link(element []byte) uint64 { return binary.NativeEndian.Uint64(element[p.LinkAt:]) }
