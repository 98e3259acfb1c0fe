//go:build linux

package mapwatch

import (
	"context"
	"errors"
	"slices"

	"golang.org/x/sys/unix"
)

// This file searches a preallocated hash map for new keys. A search reads all of the map's
// elements, used or free, in the order of their memory, and looks up the keys of those that have
// changed since the last search.

// A Scan takes about ten times as long for an element as a search does, and also walks the empty
// buckets. So a search is worthwhile if at least one in searchFill elements is in use.
const searchFill = 16

// A search copies free elements, too, so it is not worthwhile for elements of more than searchBytes.
const searchBytes = 512

// A lookup takes about as long as a Scan of lookupWorth elements. If more keys may be new, a Scan
// is faster than their lookups.
const lookupWorth = 4

// SearchesInserts implements InsertSearcher.
func (m *hostMap) SearchesInserts() bool {
	s := m.shape
	preallocated := s.Evicts() || (s.Type == TypeHash || s.Type == TypePerCPUHash) && m.m.Flags()&unix.BPF_F_NO_PREALLOC == 0
	worthwhile := int(m.scanned.Load()) >= max(chunkElements, s.MaxEntries/searchFill)
	return preallocated && worthwhile && s.KeyBytes+s.ValueBytes <= searchBytes && !m.host.slices.refused.Load()
}

// Inserts implements InsertSearcher.
func (m *hostMap) Inserts() Scanner { return &inserts{m: m} }

// inserts is the result of hostMap.Inserts.
type inserts struct {
	m     *hostMap
	marks []mark // marks has the marks of all elements as of the last search. It is nil before the first one.
}

func (r *inserts) Shape() Shape { return r.m.shape }

func (r *inserts) Scan(ctx context.Context, fn func(keys, values []byte, n int) error) error {
	m := r.m
	if !m.SearchesInserts() {
		r.marks = nil
		return m.Scan(ctx, fn)
	}
	first := r.marks == nil
	if first {
		r.marks = make([]mark, allocatedElements(m.m.Type(), m.shape.MaxEntries))
	}
	keys, complete, err := r.search(ctx, int(m.scanned.Load())/lookupWorth)
	switch {
	case errors.Is(err, ErrGone) || ctx.Err() != nil:
		return errors.Join(err, ctx.Err())
	case err != nil:
		return m.Scan(ctx, fn)
	case first:
		return nil
	case !complete:
		return m.Scan(ctx, fn)
	}
	return r.lookUp(keys, fn)
}

// search updates all marks, and returns the keys of the elements whose marks have changed. If those
// are more than limit, complete is false, and keys is useless.
func (r *inserts) search(ctx context.Context, limit int) (keys []byte, complete bool, err error) {
	complete = true
	marks := r.marks
	keyBytes := r.m.shape.KeyBytes
	err = r.m.ScanMemory(ctx, func(p Page) error {
		for i := range p.Len() {
			element := p.Element(i)
			if now := markOf(element, p.LinkAt, p.KeyAt, keyBytes); now != marks[i] {
				marks[i] = now
				keys = append(keys, element[p.KeyAt:][:keyBytes]...)
			}
		}
		marks = marks[p.Len():]
		if len(keys) > limit*keyBytes {
			keys = keys[:0]
			complete = false
		}
		return nil
	})
	return keys, complete, err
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
