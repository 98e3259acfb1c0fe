package hostmap

import (
	"hash/maphash"

	"github.com/mapgossip/mapgossip/internal/scan"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// Changes finds the elements that programs have changed in place, from one read of a kernel map to
// the next.
type Changes struct {
	of     *Translated // nil if the map needs no translation
	last   contents
	shared sharedChunk
}

// NewChanges returns a change detector for one of the kernel maps that programs write. The detector
// ignores time and local fields, which can change with every packet. Its first read reports every
// element as changed.
func (m *Translated) NewChanges(watched mapwatch.Shape) *Changes {
	var state []byte
	return &Changes{of: m, last: contents{seed: maphash.MakeSeed(), counted: func(value []byte) []byte {
		state = state[:0]
		for cpu := range max(watched.CPUs, 1) {
			state = m.schema.Value.State(state, watched.Slot(value, cpu))
		}
		return state
	}}}
}

// NewUses returns a detector of the elements that packets use: it compares every byte, including
// time and local fields. After an element has changed, the detector also reports it in as many
// further reads as repeats says.
func (m *Translated) NewUses(repeats uint8) *Changes {
	return &Changes{of: m, last: contents{seed: maphash.MakeSeed(), counted: func(value []byte) []byte { return value }, repeats: repeats}}
}

// Begin starts a new pass over the map.
func (c *Changes) Begin() { c.last.begin() }

// In returns the changed elements of the next chunk, in shared form. They are valid until the next
// call.
func (c *Changes) In(chunk scan.Chunk) (keys, values []byte, n int) {
	s := &c.shared
	if c.of != nil {
		s.translate(c.of, chunk, c.last.changed)
		return s.keys, s.values, s.count
	}
	s.keys, s.values = s.keys[:0], s.values[:0]
	for i := range chunk.Len {
		if key, value := chunk.Key(i), chunk.Value(i); c.last.changed(key, value) {
			s.keys, s.values, n = append(s.keys, key...), append(s.values, value...), n+1
		}
	}
	return s.keys, s.values, n
}

// contents remembers hashes of the elements from the previous read of a map, in 32 bytes per
// element. If a hash collision hides a change, the next scan finds it.
//
// The kernel returns elements in the same order each time, except within a bucket. So the hashes
// are kept in a slice and searched in order, which is several times as fast as a Go map.
type contents struct {
	seed        maphash.Seed
	counted     func(value []byte) []byte // counted returns the bytes of a value to compare. If it is nil, only keys are compared.
	repeats     uint8                     // repeats is the number of further reads that report a change.
	before, now []content                 // the elements of the previous read and of the current read
	next        int                       // the index in before at which the next element is expected
}

// content has hashes of an element and of its key, and the number of reads that still report the
// element.
type content struct {
	element uint64
	key     uint32
	repeats uint8
}

// contentsNear is how far from its expected position an element is searched for. An element that is
// not found counts as changed and is compared with the store. That happens to many elements after a
// mass deletion.
const contentsNear = 32

// begin starts to read the map again.
func (c *contents) begin() {
	c.before, c.now, c.next = c.now, c.before[:0], 0
}

// changed reports whether the next element, given in host form, differs from the previous read.
func (c *contents) changed(key, value []byte) bool {
	hash := maphash.Bytes(c.seed, key)
	now, changed := content{key: uint32(hash), element: hash, repeats: c.repeats}, true
	if c.counted != nil {
		now.element += maphash.Bytes(c.seed, c.counted(value))
	}
	if was := c.find(now.key); was != nil && was.element == now.element {
		changed, now.repeats = was.repeats > 0, max(was.repeats, 1)-1
	}
	c.now = append(c.now, now)
	return changed
}

// find returns the previous read's record for a key hash, or nil if there is none near the expected
// position.
func (c *contents) find(key uint32) *content {
	for i := c.next; i < min(c.next+contentsNear, len(c.before)); i++ {
		if c.before[i].key == key {
			c.next = i + 1
			return &c.before[i]
		}
	}
	for i := c.next - 1; i >= max(0, c.next-contentsNear); i-- {
		if c.before[i].key == key {
			return &c.before[i]
		}
	}
	return nil
}
