package diff

import (
	"context"
	"errors"
	"hash/maphash"
	"math/bits"

	"github.com/mapgossip/mapgossip/mapwatch"
)

// Each change in a page costs a lookup. So a Reader turns to batches if more than one in busyShare
// elements changes between two reads, and back to pages at less than one in quietShare. The gap
// keeps it from alternating, because the first read of either kind passes all elements.
const busyShare, quietShare = 4, 16

// Reader reads the changes of one kernel map. It is not safe for concurrent use, and is useless
// after an error.
type Reader struct {
	kernel mapwatch.Scanner
	shape  mapwatch.Shape
	state  func(value []byte) []byte
	seed   maphash.Seed

	memory   memoryMap // memory is nil if the map's memory cannot serve.
	previous source    // previous is nil before the first read.
	elements int       // The latest read that passed all elements, or used batches, found this many.
	busy     bool

	forgotten []uint32 // forgotten has the hashes of the keys that Forget got since the last read.
	filter    filter   // filter is memory for applyForgotten.
}

// A source is one way to get the elements, together with their marks.
type source interface {
	read(context.Context, *pass) error
	// forget clears each mark whose hash of the key the filter has.
	forget(filter)
}

// NewReader returns a Reader whose first read passes all elements. The function state selects the
// bytes of a value that a read with stateOnly compares. It may be nil if those are all bytes.
func NewReader(kernel mapwatch.Scanner, state func(value []byte) []byte) *Reader {
	r := &Reader{kernel: kernel, shape: kernel.Shape(), state: state, seed: maphash.MakeSeed()}
	r.memory, _ = kernel.(memoryMap)
	return r
}

// Forget makes the next read pass the element with this key, even if it is unchanged.
func (r *Reader) Forget(key []byte) {
	if r.previous != nil {
		r.forgotten = append(r.forgotten, r.hash(key))
	}
}

// Result is what a read has found besides the changed elements.
type Result struct {
	// All means that the read has passed all elements. Gone is then incomplete.
	All bool
	// Gone has the keys that have left the map, end to end. It may also have keys that the read has
	// passed, and keys that left earlier.
	Gone []byte
}

// Read passes the new and changed elements to fn, in the form of mapwatch.Map.Scan, and perhaps a
// few others. It calls fn after each piece of work, so n may be 0. A change that stateOnly hides is
// passed by the next read without stateOnly.
func (r *Reader) Read(ctx context.Context, stateOnly bool, fn func(keys, values []byte, n int) error) (Result, error) {
	p := &pass{Reader: r, stateOnly: stateOnly, fn: fn}
	p.All = r.selectSource()
	r.applyForgotten()
	err := r.previous.read(ctx, p)
	if r.memory != nil && errors.Is(err, mapwatch.ErrUnsupported) {
		r.memory = nil
		return r.Read(ctx, stateOnly, fn)
	}
	if p.unconfirmed > r.elements/quietShare {
		r.memory = nil // Lookups hide a part of the values, such as a bpf_timer.
	}
	if !p.All {
		r.busy = p.changed > r.elements/busyShare || r.busy && p.changed > r.elements/quietShare
	}
	return p.Result, err
}

// selectSource chooses the source of the next read, and reports whether it is a new one.
func (r *Reader) selectSource() bool {
	r.busy = r.busy || len(r.forgotten) > r.elements/busyShare
	wantsPages := r.memory != nil && !r.busy && r.memory.ScansMemory()
	switch _, hasPages := r.previous.(*pages); {
	case r.previous != nil && hasPages == wantsPages:
		return false
	case wantsPages:
		r.previous = &pages{displaced: make(map[string]struct{})}
	default:
		r.previous = &batches{keyBytes: r.shape.KeyBytes}
	}
	return true
}

// applyForgotten clears the marks of the forgotten keys, and of one other key for every 16 of them.
func (r *Reader) applyForgotten() {
	if len(r.forgotten) == 0 {
		return
	}
	if words := 1 << bits.Len(uint(r.elements/4)); words != len(r.filter) {
		r.filter = make(filter, words)
	}
	clear(r.filter)
	for _, hash := range r.forgotten {
		r.filter.add(hash)
	}
	r.previous.forget(r.filter)
	r.forgotten = nil
}

func (r *Reader) hash(b []byte) uint32 { return uint32(maphash.Bytes(r.seed, b)) }

// filter is a Bloom filter with one bit for each hash. Its length is a power of two.
type filter []uint64

func (f filter) add(hash uint32)      { f[int(hash/64)&(len(f)-1)] |= 1 << (hash % 64) }
func (f filter) has(hash uint32) bool { return f[int(hash/64)&(len(f)-1)]&(1<<(hash%64)) != 0 }

// clearMarks makes the marks of the filter's keys match no value, and reports whether there were any.
func (f filter) clearMarks(marks []mark) (some bool) {
	for i := range marks {
		if f.has(marks[i].key) {
			marks[i].value, marks[i].state, some = 0, 0, true
		}
	}
	return some
}

// mark has the hashes of an element's key, of its value, and of the state in that value.
type mark struct{ key, value, state uint32 }

// pass is the state of one read.
type pass struct {
	*Reader
	Result
	stateOnly bool
	fn        func(keys, values []byte, n int) error

	keys, values []byte // These elements wait for flush.
	changed      int    // This many elements did not match their marks.
	unconfirmed  int    // For this many, a lookup has returned another value than the memory had.
}

// markOf returns the mark of an element. A change of salt counts as a change of the state.
func (p *pass) markOf(key, value []byte, salt uint32) mark {
	m := mark{key: p.hash(key), value: p.hash(value) + salt}
	if p.state != nil {
		m.state = p.hash(p.state(value)) + salt
	}
	return m
}

// hides reports whether this read ignores the difference between a value and its mark.
func (p *pass) hides(was mark, value []byte, salt uint32) bool {
	return p.stateOnly && p.state != nil && was.state != 0 && was.state == p.hash(p.state(value))+salt
}

func (p *pass) add(key, value []byte) {
	p.keys, p.values = append(p.keys, key...), append(p.values, value...)
}

// flush ends a piece of work.
func (p *pass) flush() error {
	keys, values := p.keys, p.values
	p.keys, p.values = keys[:0], values[:0]
	return p.fn(keys, values, len(keys)/p.shape.KeyBytes)
}
