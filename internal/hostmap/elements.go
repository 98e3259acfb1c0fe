package hostmap

import (
	"context"

	"github.com/mapgossip/mapgossip/internal/hostmap/scan"
)

// Elements reads all elements of a Map, in shared form. It is not safe for concurrent use.
type Elements struct {
	Map
	Counted Counted
}

// NewElements returns the Elements of m.
func NewElements(m Map) *Elements { return &Elements{Map: m} }

// Scan implements mapwatch.Scanner.
func (e *Elements) Scan(ctx context.Context, fn func(keys, values []byte, n int) error) error {
	t := e.Fields()
	if t.Numbers() == 0 {
		return e.Map.Scan(ctx, fn)
	}
	// A map with counters is a single kernel map, and has no Subset.
	var shared sharedChunk
	host := t.Map.Shape()
	return scan.Reader{}.Read(ctx, t.Map, func(c scan.Chunk) error {
		for i := range c.Len {
			if e.Counted.takes(c.Key(i)) {
				e.Counted.add(c.Key(i), c.Value(i))
			}
		}
		e.Counted.endChunk(host)
		shared.translate(t, c)
		return fn(shared.keys, shared.values, shared.count)
	})
}
