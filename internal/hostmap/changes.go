package hostmap

import (
	"context"
	"slices"

	"github.com/mapgossip/mapgossip/internal/diff"
	"github.com/mapgossip/mapgossip/internal/scan"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// Changes reads the elements of a Map that have changed since its previous read, in shared form. It
// is not safe for concurrent use, and is useless after an error.
type Changes struct {
	// StateOnly makes Scan ignore changes of time and local fields, which can come with every packet.
	StateOnly bool
	// Result belongs to the latest Scan. Its keys are in shared form.
	diff.Result

	of      Map
	readers []*diff.Reader // readers are in the order of Map.Watched.
}

// NewChanges returns a Changes whose first Scan passes all elements.
func NewChanges(m Map) *Changes {
	c := &Changes{of: m}
	for _, one := range m.Watched() {
		c.readers = append(c.readers, diff.NewReader(one, m.Fields().stateOf(one.Shape())))
	}
	return c
}

// stateOf returns the function that reduces a value in host form to the bytes outside its time and
// local fields. The result is nil if m is nil.
func (m *Translated) stateOf(watched mapwatch.Shape) func(value []byte) []byte {
	if m == nil {
		return nil
	}
	var state []byte
	return func(value []byte) []byte {
		state = state[:0]
		for cpu := range max(watched.CPUs, 1) {
			state = m.schema.Value.State(state, watched.Slot(value, cpu))
		}
		return state
	}
}

// Forget makes the next Scan pass the elements with these keys, which lie end to end.
func (c *Changes) Forget(keys []byte) {
	t := c.of.Fields()
	for key := range slices.Chunk(keys, c.Shape().KeyBytes) {
		if t != nil && t.schema.Key.Has() {
			key, _ = t.HostKey(key) // No element has a key without a host form.
		}
		for _, r := range c.readers {
			r.Forget(key)
		}
	}
}

// Shape implements mapwatch.Scanner.
func (c *Changes) Shape() mapwatch.Shape { return c.of.Shape() }

// Scan implements mapwatch.Scanner. It may call fn without elements.
func (c *Changes) Scan(ctx context.Context, fn func(keys, values []byte, n int) error) error {
	c.Result = diff.Result{All: true}
	t, host := c.of.Fields(), c.of.Watched()[0].Shape()
	var shared sharedChunk
	for index, r := range c.readers {
		result, err := r.Read(ctx, c.StateOnly, func(keys, values []byte, n int) error {
			if t != nil {
				if host.IsArray() { // An element with nothing but local fields counts as absent.
					c.addGone(keys, host.KeyBytes)
				}
				shared.translate(t, scan.NewChunk(host, keys, values, n))
				keys, values, n = shared.keys, shared.values, shared.count
			}
			Sighted(c.of, index, keys, n)
			return fn(keys, values, n)
		})
		if err != nil {
			return err
		}
		c.All = c.All && result.All
		c.addGone(result.Gone, host.KeyBytes)
	}
	return nil
}

// addGone adds keys in host form to Gone.
func (c *Changes) addGone(keys []byte, keyBytes int) {
	t := c.of.Fields()
	if t == nil {
		c.Gone = append(c.Gone, keys...)
		return
	}
	for key := range slices.Chunk(keys, keyBytes) {
		if longer, known := t.schema.Key.Shared(c.Gone, key, t.Host()); known {
			c.Gone = longer
		}
	}
}
