//go:build linux

package mapwatch

import (
	"encoding/binary"
	"slices"
	"sync"
)

// callBuckets is about how many buckets of a hash map one system call may cover. A bucket takes
// some 5 ns even if it is empty, and before Linux 6.12.117 and 7.2.13 the kernel does not
// reschedule during the call.
const callBuckets = 100_000

// A call asks for at most callGrowth times the elements read so far, because a few elements say
// little about how full the map is.
const callGrowth = 4

// elementsPerCall returns how many elements the next call of a scan should ask for, at most limit.
// The scan has read the given number of elements before the cursor, which is nil at the start.
//
// A call runs until it has that many elements, however many empty buckets lie between them. Keys
// are spread evenly over the buckets, so the part of the map that was read shows how many elements
// callBuckets buckets have.
func elementsPerCall(s Shape, read int, cursor []byte, limit int) int {
	if s.IsArray() || s.MaxEntries <= callBuckets {
		return limit
	}
	if read == 0 {
		return 1
	}
	buckets := max(1, int(binary.NativeEndian.Uint32(cursor)))
	return max(1, min(limit, read*callGrowth, read*callBuckets/buckets))
}

// scanChunk collects the elements of one or more calls, until a scan passes them on.
type scanChunk struct {
	keys, values         []byte
	keyBytes, valueBytes int
	n, size              int // The chunk has n elements, and is full with size.
}

// scanChunks keeps the memory of chunks. Clearing new memory would take a large part of the time of
// a small map's scan.
var scanChunks = sync.Pool{New: func() any { return new(scanChunk) }}

// newChunk returns an empty chunk. Call release after its last use.
func newChunk(s Shape, size int) *scanChunk {
	c := scanChunks.Get().(*scanChunk)
	c.keyBytes = s.KeyBytes
	c.valueBytes = s.ElementBytes()
	c.n = 0
	c.size = size
	return c
}

func (c *scanChunk) release() { scanChunks.Put(c) }

// reserve returns memory for the next n elements. If they would overfill the chunk, it first passes
// the chunk to fn.
func (c *scanChunk) reserve(n int, fn func(keys, values []byte, n int) error) (keys, values []byte, err error) {
	if c.n+n > c.size {
		err = c.pass(fn)
	}
	k, v := c.n*c.keyBytes, c.n*c.valueBytes
	c.keys, c.values = slices.Grow(c.keys[:k], n*c.keyBytes), slices.Grow(c.values[:v], n*c.valueBytes)
	return c.keys[k : k+n*c.keyBytes], c.values[v : v+n*c.valueBytes], err
}

// pass passes the elements to fn, if there are any, and empties the chunk.
func (c *scanChunk) pass(fn func(keys, values []byte, n int) error) error {
	n := c.n
	c.n = 0
	if n == 0 {
		return nil
	}
	return fn(c.keys[:n*c.keyBytes], c.values[:n*c.valueBytes], n)
}
