package diff

import (
	"bytes"
	"context"
	"errors"
	"hash/maphash"

	"github.com/mapgossip/mapgossip/mapwatch"
)

// A piece of work ends after this many pages, or this many changes. Either takes a few milliseconds.
const piecePages, pieceChanges = 256, 2048

// memoryMap is a map whose memory can be read.
type memoryMap interface {
	mapwatch.MemoryScanner
	Lookup(key []byte) ([]byte, error)
}

// pages compares the memory of a preallocated hash map with the previous read. A copy does not show
// which elements are free, so the keys of each changed element are looked up.
type pages struct {
	all []page
	// displaced has the keys whose elements other keys have taken. An update moves a key to another
	// element, which the read may have passed. The key then has no mark that would show its delete.
	displaced map[string]struct{}
	// This is the page's latest lookup, with a nil value for a missing key. It serves a run of
	// elements that were never used, all of which have the key of zeros.
	key, value []byte
}

// page is what the previous read has left of one mapwatch.Page.
type page struct {
	sum   uint64 // sum is the hash of a memory that matches all marks, or 0.
	marks []mark // marks and keys are nil until an element of the page is in use.
	keys  []byte
}

func (s *pages) update(f filter, apply func(*mark)) {
	for i := range s.all {
		if f.update(s.all[i].marks, apply) {
			s.all[i].sum = 0
		}
	}
}

func (s *pages) read(ctx context.Context, p *pass) error {
	if p.All {
		p.elements = 0
	}
	next := 0
	flushedAt := 0
	if err := p.memory.ScanMemory(ctx, func(memory mapwatch.Page) error {
		if next == len(s.all) {
			s.all = append(s.all, page{})
		}
		if err := s.compare(p, &s.all[next], &memory); err != nil {
			return err
		}
		next++
		changes := p.changed + p.counted
		if next%piecePages != 0 && changes < flushedAt+pieceChanges {
			return nil
		}
		flushedAt = changes
		return p.flush()
	}); err != nil {
		return err
	}
	return s.lookUpDisplaced(p)
}

// lookUpDisplaced ends a read. A key that is present stays displaced until a read finds its element.
func (s *pages) lookUpDisplaced(p *pass) error {
	s.key = nil
	keys := s.displaced
	s.displaced = make(map[string]struct{}) // A Go map keeps the memory of its peak.
	for key := range keys {
		found, err := s.lookUp(p, []byte(key))
		if found != nil {
			p.count(new(mark), []byte(key), found)
		}
		if err == nil && p.changed%pieceChanges == 0 {
			err = p.flush()
		}
		if err != nil {
			return err
		}
		if found != nil {
			s.displaced[key] = struct{}{}
			p.Forget([]byte(key))
		}
	}
	return p.flush()
}

// compare passes the changed elements of one page, and updates its marks.
func (s *pages) compare(p *pass, was *page, memory *mapwatch.Page) error {
	if p.parts.Blank != nil {
		for i := range memory.Len() {
			p.parts.Blank(memory.Element(i)[memory.ValueAt:][:p.shape.ValueBytes])
		}
	}
	sum := maphash.Bytes(p.seed, memory.Bytes)
	if sum == was.sum {
		return nil
	}
	keyBytes := p.shape.KeyBytes
	known := was.marks != nil
	was.sum = sum
	if !known {
		was.marks = make([]mark, memory.Len())
		was.keys = make([]byte, memory.Len()*keyBytes)
	}
	s.key = nil // A lookup must be later than the copy that it confirms.
	used := known
	for i := range was.marks {
		element := memory.Element(i)
		m := &was.marks[i]
		oldKey := was.keys[i*keyBytes:][:keyBytes]
		key := element[memory.KeyAt:][:keyBytes]
		value := element[memory.ValueAt:][:p.shape.ValueBytes]
		link := uint32(maphash.Comparable(p.seed, memory.Link(element)))
		switch {
		case !known:
		case !bytes.Equal(key, oldKey):
			s.displaced[string(oldKey)] = struct{}{}
		case !p.mustPass(m, key, value, link):
			if m.state&(markHidden|markDoubted) != 0 {
				was.sum = 0
			}
			continue
		}
		found, err := s.lookUp(p, key)
		if err != nil {
			return err
		}
		delete(s.displaced, string(key))
		if found != nil {
			found = p.blanked(found)
		}
		if found != nil && !bytes.Equal(found, value) && !(isZero(key) && isZero(value)) {
			// Either the element is free and has an earlier value of its key, or it has just changed.
			// It may then return to the bytes in the copy, so its mark must be of what was passed.
			inUse, err := p.memory.InUse(memory.First + i)
			if err != nil {
				return err
			}
			if inUse {
				value = found
				was.sum = 0
				p.unconfirmed++
			}
		}
		*m = p.markOf(key, value, link)
		used = used || found != nil
		copy(oldKey, key)
		if found != nil {
			p.count(m, key, found)
		}
		if m.state&markDoubted != 0 {
			was.sum = 0
		}
	}
	if !used {
		was.marks = nil
		was.keys = nil
	}
	return nil
}

// lookUp passes the element with a key and returns its value, or lists the key as gone.
func (s *pages) lookUp(p *pass, key []byte) ([]byte, error) {
	if bytes.Equal(key, s.key) {
		return s.value, nil
	}
	value, err := p.memory.Lookup(key)
	switch {
	case errors.Is(err, mapwatch.ErrNotFound):
		p.Gone = append(p.Gone, key...)
	case err != nil:
		return nil, err
	default:
		p.add(key, value)
		if p.All {
			p.elements++
		}
	}
	p.changed++
	s.key, s.value = append(s.key[:0], key...), value
	return value, nil
}

func isZero(b []byte) bool { return bytes.Count(b, []byte{0}) == len(b) }
