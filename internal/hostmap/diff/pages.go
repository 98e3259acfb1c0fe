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
	mapwatch.BulkReader
	Lookup(key []byte) ([]byte, error)
}

// pages compares the memory of a preallocated hash map with the previous read. A copy does not show
// which elements are free, so the keys of each changed element are looked up.
type pages struct {
	all []page
	// displaced has the keys whose elements other keys have taken. An update moves a key to another
	// element, which the read may have passed. The key then has no mark that would show its delete.
	displaced map[string]struct{}
	differing []int // These elements of the present page need a lookup.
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
	keys := s.displaced
	s.displaced = make(map[string]struct{}) // A Go map keeps the memory of its peak.
	for key := range keys {
		found, err := p.lookUp([]byte(key))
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
	was.sum = sum
	known := was.marks != nil
	if !known {
		was.marks = make([]mark, memory.Len())
		was.keys = make([]byte, memory.Len()*keyBytes)
	}
	s.differing = s.differing[:0]
	for i := range was.marks {
		m := &was.marks[i]
		key, value, link := p.split(memory, i)
		sameKey := known && bytes.Equal(key, was.keys[i*keyBytes:][:keyBytes])
		if !sameKey || p.mustPass(m, key, value, link) {
			s.differing = append(s.differing, i)
		} else if m.state&(markHidden|markDoubted) != 0 {
			was.sum = 0
		}
	}
	used, err := s.confirm(p, was, memory, known)
	if !known && !used {
		was.marks = nil
		was.keys = nil
	}
	return err
}

// confirm looks up the keys of s.differing, passes the results, and renews the marks. It reports
// whether the map has any of those keys. known says that the page has the keys of an earlier read.
func (s *pages) confirm(p *pass, was *page, memory *mapwatch.Page, known bool) (used bool, err error) {
	keyBytes := p.shape.KeyBytes
	keyOf := func(n int) []byte { return memory.Element(s.differing[n])[memory.KeyAt:][:keyBytes] }
	values := p.memory.LookupAll(len(s.differing), keyOf)
	var latest []byte // latest is the result of the latest lookup.
	for n, i := range s.differing {
		m := &was.marks[i]
		key, value, link := p.split(memory, i)
		oldKey := was.keys[i*keyBytes:][:keyBytes]
		if known && !bytes.Equal(key, oldKey) {
			s.displaced[string(oldKey)] = struct{}{}
		}
		switch {
		case n > 0 && bytes.Equal(key, keyOf(n-1)):
			// One lookup serves a run of elements that were never used, which have the key of zeros.
		case values != nil:
			latest = values[n]
			p.take(key, latest)
		default:
			if latest, err = p.lookUp(key); err != nil {
				return used, err
			}
		}
		delete(s.displaced, string(key))
		found := latest
		if found != nil {
			found = p.blanked(found)
		}
		if found != nil && !bytes.Equal(found, value) && !(isZero(key) && isZero(value)) {
			// Either the element is free and has an earlier value of its key, or it has just changed.
			// It may then return to the bytes in the copy, so its mark must be of what was passed.
			inUse, err := p.memory.InUse(memory.First + i)
			if err != nil {
				return used, err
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
	return used, nil
}

// split returns the key and the value of an element in a page, and a hash of its link.
func (p *pass) split(memory *mapwatch.Page, i int) (key, value []byte, link uint32) {
	const golden = 0x9e3779b97f4a7c15 // Fibonacci hashing suffices, because only the kernel chooses links.
	element := memory.Element(i)
	key = element[memory.KeyAt:][:p.shape.KeyBytes]
	value = element[memory.ValueAt:][:p.shape.ValueBytes]
	return key, value, uint32(memory.Link(element) * golden >> 32)
}

// lookUp looks a key up and takes the result. It returns nil for a missing key.
func (p *pass) lookUp(key []byte) ([]byte, error) {
	value, err := p.memory.Lookup(key)
	if err != nil && !errors.Is(err, mapwatch.ErrNotFound) {
		return nil, err
	}
	p.take(key, value)
	return value, nil
}

// take passes the value that a lookup has found. If the value is nil, it lists the key as gone.
func (p *pass) take(key, value []byte) {
	p.changed++
	if value == nil {
		p.Gone = append(p.Gone, key...)
		return
	}
	p.add(key, value)
	if p.All {
		p.elements++
	}
}

func isZero(b []byte) bool { return bytes.Count(b, []byte{0}) == len(b) }
