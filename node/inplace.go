package node

import (
	"context"
	"hash/maphash"

	"github.com/mapgossip/mapgossip/internal/scan"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/schema"
)

// Programs change elements in place, through the pointer that a lookup gave: a connection
// tracker notes so that a connection is established. No hook sees that. So each second the
// Node reads the maps with fields, and compares only what changed since the last time with
// the store. Times and local fields, which change with each packet, do not count.
//
// A BPF program could compare the elements inside the kernel. That would not be faster: most
// of the time goes into cache misses at the elements (200 ns an element in both ways, on
// Linux 6.18, with a program that changes all of them).

// inPlace is the feature that finds these changes.
type inPlace struct{ now func() int64 }

func (p inPlace) subscribe(on *hooks) { on.polling.add(p.poll) }

// poll passes the elements whose contents have changed to the map, like a scan, unless scans come as
// often. It does not look for keys that are missing.
func (p inPlace) poll(ctx context.Context, m lease) poller {
	b, t := m.b, m.kernel.fields()
	if b.capture.scanInterval <= pollInterval {
		return nil
	}
	var last []contents
	for _, one := range m.kernel.watched() {
		last = append(last, contents{seed: maphash.MakeSeed(), part: &t.schema.Value, shape: one.Shape()})
	}
	return func(index int) pollHooks {
		s, before := b.state.BeginScan(p.now(), nil, false), &last[index]
		before.begin()
		var shared sharedChunk
		return pollHooks{read: func(c scan.Chunk) error {
			if shared.translate(t, c, before.changed); shared.count == 0 {
				return nil
			}
			return m.call(ctx, func() { b.state.Scanned(s, shared.keys, shared.values, shared.count, false, c.ReadAt, p.now()) })
		}}
	}
}

// contents remembers what each element held when the map was last read, in 32 bytes an
// element. If two hashes are equal by chance, the next scan finds the change.
//
// A map is read in the same order each time, but for the few elements of a bucket. So the
// memory is read in order, too, which is several times as fast as a Go map.
type contents struct {
	seed        maphash.Seed
	part        *schema.Part
	shape       mapwatch.Shape
	before, now []content // the last time, and this time
	next        int       // where in before the next element should be
	state       []byte    // memory for changed
}

// content has hashes of a key and its value.
type content struct{ key, value uint64 }

// contentsNear is how far from its place an element is searched for. One that is not found
// is compared with the store. That happens to many once many others were deleted.
const contentsNear = 32

// begin starts to read the map again.
func (c *contents) begin() {
	c.before, c.now, c.next = c.now, c.before[:0], 0
}

// changed reports whether the next element, in host form, holds something else than the last
// time.
func (c *contents) changed(key, value []byte) bool {
	c.state = c.state[:0]
	for cpu := range max(c.shape.CPUs, 1) {
		c.state = c.part.State(c.state, c.shape.Slot(value, cpu))
	}
	now := content{maphash.Bytes(c.seed, key), maphash.Bytes(c.seed, c.state)}
	c.now = append(c.now, now)
	for i := c.next; i < min(c.next+contentsNear, len(c.before)); i++ {
		if c.before[i].key == now.key {
			c.next = i + 1
			return c.before[i].value != now.value
		}
	}
	for i := c.next - 1; i >= max(0, c.next-contentsNear); i-- {
		if c.before[i].key == now.key {
			return c.before[i].value != now.value
		}
	}
	return true
}
