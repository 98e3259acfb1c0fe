package hostmap

import (
	"github.com/mapgossip/mapgossip/internal/hostmap/scan"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// Counted collects, during a read of a map with counters, the elements whose counters may have
// changed. They are in host form.
type Counted struct {
	// Takes selects the keys, in host form, whose elements the read collects. A later read of Changes
	// collects the others. If Takes is nil, the read collects none.
	Takes func(key []byte) bool
	// Chunk has the elements that were collected for the present chunk of the read.
	Chunk scan.Chunk

	keys, values []byte // These elements wait for the next Chunk.
}

func (c *Counted) takes(key []byte) bool { return c.Takes != nil && c.Takes(key) }

func (c *Counted) add(key, value []byte) {
	c.keys = append(c.keys, key...)
	c.values = append(c.values, value...)
}

// endChunk makes Chunk of the elements that have waited for it.
func (c *Counted) endChunk(host mapwatch.Shape) {
	c.Chunk = scan.NewChunk(host, c.keys, c.values, len(c.keys)/host.KeyBytes)
	c.keys = c.keys[:0]
	c.values = c.values[:0]
}
