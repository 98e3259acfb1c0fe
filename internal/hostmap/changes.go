package hostmap

import (
	"context"
	"slices"

	"github.com/mapgossip/mapgossip/internal/hostmap/diff"
	"github.com/mapgossip/mapgossip/internal/hostmap/scan"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// Changes reads the elements of a Map that have changed since its previous read, in shared form. It
// is not safe for concurrent use, and is useless after an error.
type Changes struct {
	// StateOnly makes Scan ignore changes of time, local and count fields, which can come with every
	// packet. Without it, Scan ignores those changes that are neither replicated nor show a use.
	StateOnly bool
	// Result belongs to the latest Scan. Its keys are in shared form.
	diff.Result

	Counted Counted // Counted also gets the elements whose changes Scan ignores.

	of      Map
	readers []*diff.Reader // readers are in the order of Map.Watched.
}

// NewChanges returns a Changes whose first Scan passes all elements.
func NewChanges(m Map) *Changes {
	c := &Changes{of: m}
	for _, one := range m.Watched() {
		parts := m.Fields().partsOf(one.Shape())
		if m.Fields().Numbers() > 0 {
			parts.Takes = c.Counted.takes
			parts.Counted = c.Counted.add
		}
		c.readers = append(c.readers, diff.NewReader(one, parts))
	}
	return c
}

// partsOf says which changes of the elements in a kernel map matter. m may be nil.
func (m *Translated) partsOf(watched mapwatch.Shape) diff.Parts {
	if m == nil {
		return diff.Parts{}
	}
	fields := &m.schema.Value
	cpus := max(watched.CPUs, 1)
	// The first initial bytes make an element of an array present.
	seesInitial := watched.IsArray() && fields.HasInitial()
	var state []byte
	parts := diff.Parts{State: func(element []byte) []byte {
		state = state[:0]
		for cpu := range cpus {
			value := watched.Slot(element, cpu)
			state = fields.State(state, value)
			if seesInitial && fields.HasInitialBytes(value) {
				state = append(state, 1)
			}
		}
		return state
	}}
	if m.keptShowsUse {
		return parts
	}
	// Where the condition of a local field fails, its bytes are replicated. The state never has
	// them, so a comparison of the state alone would miss their changes.
	parts.StateOnly = !m.HasTimes() && !fields.LocalDepends()
	local := fields.LocalBits()
	switch {
	case len(local) == 0 || seesInitial:
	case watched.CPUs == 0:
		parts.Blank = local.Clear
	default:
		parts.Blank = func(element []byte) {
			for cpu := range cpus {
				local.Clear(watched.Slot(element, cpu))
			}
		}
	}
	return parts
}

// Recount makes a Scan put the elements with these keys into Counted. The keys are in host
// form, and lie end to end.
func (c *Changes) Recount(keys []byte) {
	for key := range slices.Chunk(keys, c.of.Watched()[0].Shape().KeyBytes) {
		c.readers[0].Doubt(key) // A map with counters is a single kernel map.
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

// HidesMany reports whether a Scan without StateOnly would cost about as much as a comparison of the
// whole map. c may be nil.
func (c *Changes) HidesMany() bool {
	return c != nil && slices.ContainsFunc(c.readers, (*diff.Reader).HidesMany)
}

// DropHidden makes later Scans omit the changes that StateOnly has ignored so far. The caller must
// then compare the whole map. c may be nil.
func (c *Changes) DropHidden() {
	if c == nil {
		return
	}
	for _, r := range c.readers {
		r.DropHidden()
	}
}

// Shape implements mapwatch.Scanner.
func (c *Changes) Shape() mapwatch.Shape { return c.of.Shape() }

// Scan implements mapwatch.Scanner. It may call fn without elements.
func (c *Changes) Scan(ctx context.Context, fn func(keys, values []byte, n int) error) error {
	c.Result = diff.Result{All: true}
	t := c.of.Fields()
	host := c.of.Watched()[0].Shape()
	var shared sharedChunk
	for index, r := range c.readers {
		result, err := r.Read(ctx, c.StateOnly, func(keys, values []byte, n int) error {
			if t.Numbers() > 0 {
				c.Counted.endChunk(host)
			}
			if t != nil {
				if host.IsArray() { // An element with nothing but local fields counts as absent.
					c.addGone(keys, host.KeyBytes)
				}
				shared.translate(t, scan.NewChunk(host, keys, values, n))
				keys = shared.keys
				values = shared.values
				n = shared.count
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
