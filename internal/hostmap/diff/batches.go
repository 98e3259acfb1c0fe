package diff

import (
	"bytes"
	"context"
)

// lookAhead is how far beyond its expected position a key is searched for. If more keys in a row
// were deleted, the rest of the map counts as new for one read.
const lookAhead = 64

// batches compares a batch read with the previous one. The kernel returns the elements in the same
// order each time, except within a bucket. So the marks form a queue: a read takes the previous
// marks from its front, and adds its own to the back. That is several times as fast as a Go map.
type batches struct {
	keyBytes  int
	marks     []mark // marks and keys are rings of the same length.
	keys      []byte
	head, len int
}

func (b *batches) update(f filter, apply func(*mark)) { f.update(b.marks, apply) }

func (b *batches) read(ctx context.Context, p *pass) error {
	// A skim that finds a difference is wasted, so only a quiet map gets one.
	if p.skimmer != nil && p.quiet {
		if unchanged, err := b.skim(ctx, p); unchanged || err != nil {
			return err
		}
	}
	p.quiet = true
	left, valueBytes := b.len, p.shape.ElementBytes() // left counts the previous read's marks.
	err := p.kernel.Scan(ctx, func(keys, values []byte, n int) error {
		for i := range n {
			key := keys[i*b.keyBytes:][:b.keyBytes]
			value := values[i*valueBytes:][:valueBytes]
			var m mark
			if skipped := b.find(p, key, left); skipped >= 0 {
				b.drop(p, skipped)
				m = b.pop()
				left = left - skipped - 1
			}
			if compared := p.blanked(value); p.mustPass(&m, key, compared, 0) {
				p.changed++
				m = p.markOf(key, compared, 0)
				p.add(key, value)
				p.count(&m, key, value)
			}
			b.push(key, m)
		}
		return p.flush()
	})
	b.drop(p, left)
	p.elements = b.len
	if b.wantedCapacity() < len(b.marks)/2 {
		b.resize()
	}
	return err
}

// find returns the position of a key among the first left ones of the queue, or -1.
func (b *batches) find(p *pass, key []byte, left int) int {
	if left > 0 && bytes.Equal(b.key(b.head), key) {
		return 0
	}
	hash := p.hash(key)
	for i := range min(left, lookAhead) {
		if at := b.index(i); b.marks[at].key == hash && bytes.Equal(b.key(at), key) {
			return i
		}
	}
	return -1
}

// drop removes the first n keys, and lists them as gone.
func (b *batches) drop(p *pass, n int) {
	for range n {
		p.Gone = append(p.Gone, b.key(b.head)...)
		b.pop()
	}
}

func (b *batches) pop() mark {
	m := b.marks[b.head]
	b.head = b.index(1)
	b.len--
	return m
}

func (b *batches) push(key []byte, m mark) {
	if b.len == len(b.marks) {
		b.resize()
	}
	at := b.index(b.len)
	b.marks[at] = m
	copy(b.key(at), key)
	b.len++
}

// index converts a position in the queue to an index of the rings.
func (b *batches) index(position int) int {
	if at := b.head + position; at < len(b.marks) {
		return at
	}
	return b.head + position - len(b.marks)
}

func (b *batches) key(index int) []byte { return b.keys[index*b.keyBytes:][:b.keyBytes] }

// wantedCapacity leaves room for the queue to grow by a quarter.
func (b *batches) wantedCapacity() int { return b.len + b.len/4 + lookAhead }

func (b *batches) resize() {
	marks := make([]mark, b.wantedCapacity())
	keys := make([]byte, b.wantedCapacity()*b.keyBytes)
	copy(marks[copy(marks, b.marks[b.head:]):], b.marks[:b.head])
	copy(keys[copy(keys, b.keys[b.head*b.keyBytes:]):], b.keys[:b.head*b.keyBytes])
	b.marks = marks
	b.keys = keys
	b.head = 0
}
