package scan

import (
	"context"
	"time"

	"github.com/mapgossip/mapgossip/internal/sched/throttle"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// Map is the part of mapwatch.Map that a scan needs.
type Map = mapwatch.Scanner

// Chunk is the elements of one read. Its memory is valid until the consumer returns.
type Chunk struct {
	Keys, Values []byte
	Len          int
	ReadAt       int64 // Reader.Now before the read; 0 without a clock

	keyBytes, valueBytes int
}

// NewChunk returns n elements of a map with the given shape as a Chunk.
func NewChunk(shape mapwatch.Shape, keys, values []byte, n int) Chunk {
	return Chunk{Keys: keys, Values: values, Len: n, keyBytes: shape.KeyBytes, valueBytes: shape.ElementBytes()}
}

// Key returns the key of element i.
func (c *Chunk) Key(i int) []byte { return c.Keys[i*c.keyBytes:][:c.keyBytes] }

// Value returns the value of element i. In a per-CPU map, it holds the values of all CPUs.
func (c *Chunk) Value(i int) []byte { return c.Values[i*c.valueBytes:][:c.valueBytes] }

// Rest returns how long to pause after a piece of work: a chunk, or what follows the last chunk.
// from and to are the times at which that work began and ended.
type Rest func(from, to int64) time.Duration

// RestAfterEach pauses after each chunk, for t.Factor times as long as the chunk took (see
// Throttle.Cost).
func RestAfterEach(t throttle.Throttle) Rest {
	return func(from, to int64) time.Duration { return t.Cost(time.Duration(to - from)) }
}

// Reader reads maps. The zero Reader has no clock and never rests.
type Reader struct {
	Now  func() int64 // nanoseconds
	Rest Rest         // needs Now; nil: no rests
	Wait func() error // is called after each chunk and its rest, and does not count as work; may be nil
}

// Read passes all elements of m to consume. It returns the first error of consume or of the
// kernel, or the cause of the end of ctx.
func (r Reader) Read(ctx context.Context, m Map, consume func(Chunk) error) error {
	shape := m.Shape()
	c := Chunk{ReadAt: r.now(), keyBytes: shape.KeyBytes, valueBytes: shape.ElementBytes()}
	err := m.Scan(ctx, func(keys, values []byte, n int) error {
		c.Keys = keys
		c.Values = values
		c.Len = n
		if err := consume(c); err != nil {
			return err
		}
		err := r.rest(ctx, c.ReadAt)
		if err == nil && r.Wait != nil {
			err = r.Wait()
		}
		c.ReadAt = r.now()
		return err
	})
	if r.Rest != nil && err == nil { // Work can follow the last chunk, and an empty map has no chunk at all.
		return r.rest(ctx, c.ReadAt)
	} else if r.Rest != nil {
		r.Rest(c.ReadAt, r.Now()) // The work of a failed read counts, too, but the caller need not wait.
	}
	return err
}

func (r Reader) now() int64 {
	if r.Now == nil {
		return 0
	}
	return r.Now()
}

func (r Reader) rest(ctx context.Context, from int64) error {
	if r.Rest == nil {
		return nil
	}
	if d := r.Rest(from, r.Now()); d > 0 {
		return throttle.Sleep(ctx, d)
	}
	return context.Cause(ctx)
}

// Elements calls fn with each element of m, without rests. fn must not keep key or value.
func Elements(ctx context.Context, m Map, fn func(key, value []byte)) error {
	return Reader{}.Read(ctx, m, func(c Chunk) error {
		for i := range c.Len {
			fn(c.Key(i), c.Value(i))
		}
		return nil
	})
}
