//go:build linux

package mapwatch

import (
	"cmp"
	"context"
	"errors"
	"runtime"
	"slices"

	"github.com/cilium/ebpf"
)

// This file searches a preallocated hash map for new keys. A search reads the map's elements, used
// or free, in the order of their memory, and looks up the keys of those that have changed since the
// last search.
//
// The kernel hands out the element that was freed last, and takes elements that were never used from
// the end of its array downwards. So a map with few keys never uses most of its elements. A search
// therefore watches only the blocks that were ever used, and the block below each of them.

// An LRU map hands 128 elements at a time to a CPU (LOCAL_FREE_TARGET), so a new key lies at most one
// block below a used one.
const blockElements = 128

// Each search also reads one in sweepShare of all blocks, in case a kernel uses them in another order.
const sweepShare = 512

// A search lets other goroutines run after yieldElements, which take about a third of a millisecond.
// Its calls are raw, so no other thread may be polling the network.
const yieldElements = 16 << 10

// A Scan takes about ten times as long for an element as a search does, and also walks the empty
// buckets. So a search of all elements is worthwhile if at least one in searchFill is in use.
const searchFill = 16

// A search copies free elements, too, so it is not worthwhile for elements of more than searchBytes.
const searchBytes = 512

// A lookup takes about as long as a Scan of lookupWorth elements. If more keys may be new, a Scan
// is faster than their lookups.
const lookupWorth = 4

// SearchesInserts implements InsertSearcher.
func (m *hostMap) SearchesInserts() bool {
	most := m.shape.MaxEntries
	isFilled := int(m.scanned.Load()) >= max(chunkElements, most/searchFill)
	// A Scan walks an empty bucket in half the time that a search needs for an element.
	isMostlyUnused := most >= chunkElements && int(m.watched.Load()) < most/2
	return (isFilled || isMostlyUnused) && m.hasReadableMemory()
}

// Inserts implements InsertSearcher.
func (m *hostMap) Inserts() Scanner { return &inserts{m: m} }

// inserts is the result of hostMap.Inserts.
type inserts struct {
	m *hostMap
	// blocks has the marks of the elements as of the last search, and nil for each block that is not
	// watched. It is empty before the first search.
	blocks  []*[blockElements]mark
	watched int // This many blocks are watched.
	sweep   int // The next search sweeps the blocks from this one on.
	buffer  []byte
	keys    []byte // The elements with these keys have changed.
}

func (r *inserts) Shape() Shape { return r.m.shape }

func (r *inserts) Scan(ctx context.Context, fn func(keys, values []byte, n int) error) error {
	m := r.m
	if !m.SearchesInserts() {
		*r = inserts{m: m}
		return m.Scan(ctx, fn)
	}
	isFirst := r.blocks == nil
	swept := len(r.blocks)/sweepShare + 1
	if isFirst {
		r.begin()
		swept = len(r.blocks)
	}
	elements := int(m.scanned.Load())
	complete, err := r.search(ctx, swept, max(elements, chunkElements)/lookupWorth)
	switch {
	case errors.Is(err, ErrGone) || ctx.Err() != nil:
		return errors.Join(err, ctx.Err())
	case err != nil:
		return m.Scan(ctx, fn)
	case isFirst && elements >= chunkElements:
		return nil
	case isFirst, !complete:
		return m.Scan(ctx, fn)
	}
	return r.lookUp(r.keys, fn)
}

// begin watches the places where each CPU takes its first elements: the end of its equal part of
// the array. The kernel rounds the parts up by at most one element each.
func (r *inserts) begin() {
	total := r.elements()
	r.blocks = make([]*[blockElements]mark, (total+blockElements-1)/blockElements)
	r.buffer = make([]byte, sliceHeadBytes+sliceBytes)
	cpus, _ := ebpf.PossibleCPU() // If the number is unknown, the sweep finds those places.
	for cpu := range cpus {
		end := min((cpu+1)*(total/cpus+1), total)
		r.watch((end - 1) / blockElements)
	}
}

func (r *inserts) elements() int { return allocatedElements(r.m.m.Type(), r.m.shape.MaxEntries) }

// watch makes searches read a block that is in use, and the block below it.
func (r *inserts) watch(block int) {
	for _, b := range [...]int{block, max(block-1, 0)} {
		if r.blocks[b] == nil {
			r.blocks[b] = new([blockElements]mark)
			r.watched++
		}
	}
}

// search reads the watched blocks and sweeps some others. It sets r.keys, unless more than limit
// elements have changed: then complete is false.
func (r *inserts) search(ctx context.Context, swept, limit int) (complete bool, err error) {
	sweepFrom, sweepEnd := r.sweep, r.sweep+swept
	r.sweep = sweepEnd % max(sweepEnd, len(r.blocks)) // It wraps around to 0.
	isWanted := func(block int) bool { return r.blocks[block] != nil || (sweepFrom <= block && block < sweepEnd) }
	complete = true
	r.keys = r.keys[:0]
	sinceYield := 0
	// The search goes downwards, so that it also reads the blocks that it begins to watch.
	for end := len(r.blocks); end > 0; {
		from := end
		for from > 0 && isWanted(from-1) {
			from--
		}
		for at, last := from*blockElements, min(end*blockElements, r.elements()); at < last; {
			page, err := r.m.readPage(at, last-at, r.buffer)
			if err = cmp.Or(err, ctx.Err()); err != nil {
				return false, err
			}
			r.compare(&page)
			if len(r.keys) > limit*r.m.shape.KeyBytes {
				r.keys = r.keys[:0]
				complete = false
			}
			at += page.Len()
			sinceYield += page.Len()
			if sinceYield >= yieldElements {
				sinceYield = 0
				runtime.Gosched()
			}
		}
		end = min(from, end-1)
	}
	r.m.watched.Store(int64(r.watched * blockElements))
	return complete, nil
}

// compare updates the marks of a page's elements, and adds the keys of the changed ones to r.keys.
func (r *inserts) compare(p *Page) {
	keyBytes := r.m.shape.KeyBytes
	for i := range p.Len() {
		element := p.Element(i)
		block, place := (p.First+i)/blockElements, (p.First+i)%blockElements
		var was mark
		if marks := r.blocks[block]; marks != nil {
			was = marks[place]
		}
		now := markOf(element, p.LinkAt, p.KeyAt, keyBytes)
		if now == was {
			continue
		}
		key := element[p.KeyAt:][:keyBytes]
		wasNeverUsed := was == 0 && slices.Max(key) == 0
		if !wasNeverUsed {
			r.watch(block)
			r.keys = append(r.keys, key...)
		}
		if marks := r.blocks[block]; marks != nil {
			marks[place] = now
		}
	}
}

// lookUp passes the elements with the given keys to fn, as far as the map has them.
func (r *inserts) lookUp(keys []byte, fn func(keys, values []byte, n int) error) error {
	keyBytes := r.m.shape.KeyBytes
	for some := range slices.Chunk(keys, r.m.chunkSize()*keyBytes) {
		var found, values []byte
		for key := range slices.Chunk(some, keyBytes) {
			value, err := r.m.Lookup(key)
			if errors.Is(err, ErrNotFound) {
				continue
			} else if err != nil {
				return err
			}
			found, values = append(found, key...), append(values, value...)
		}
		if len(found) == 0 {
			continue
		}
		if err := fn(found, values, len(found)/keyBytes); err != nil {
			return err
		}
	}
	return nil
}
