package state

import (
	"bytes"
	"hash/maphash"
	"iter"
	"maps"
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
)

// maxPriors limits SavedEntry.Priors to the latest ones.
const maxPriors = 4

// Saved is what a state directory held when Open read it. It is not safe for
// concurrent use. It holds one entry for each key, which takes some 35 bytes
// beside key and value, and the priors. Drop it after use.
type Saved struct {
	Meta []byte // the latest one; nil if there is none

	maps map[string]*savedMap
}

// SavedEntry is the saved entry of a key that counts, see the package documentation.
// Key, Value and Priors lie in the Saved; do not write to them.
type SavedEntry struct {
	crdt.Entry
	Standing Standing
	Note     Note
	Priors   []Content // what the kernel may hold instead, oldest first
}

// Content is what a map holds for a key.
//
// The priors of a key are the contents of older entries that were replaced
// since the last Dir.AllApplied or snapshot. If the agent was stopped during a
// write to the kernel, the kernel still holds one of them. The prior of an
// Outlived entry is the entry that was appended right after it. Priors of a key
// differ from each other and from its greatest entry.
type Content struct {
	Value  []byte
	Absent bool
}

func newSaved() *Saved {
	return &Saved{maps: map[string]*savedMap{}}
}

// Maps returns the names of all maps with entries, sorted.
func (s *Saved) Maps() []string { return slices.Sorted(maps.Keys(s.maps)) }

// Len returns the number of keys of a map.
func (s *Saved) Len(mapName string) int {
	if m := s.maps[mapName]; m != nil {
		return m.keys.count
	}
	return 0
}

// Entries yields one entry for each key of a map, in no defined order.
func (s *Saved) Entries(mapName string) iter.Seq[SavedEntry] {
	return func(yield func(SavedEntry) bool) {
		m := s.maps[mapName]
		if m == nil {
			return
		}
		for number := range m.keys.count {
			if !yield(m.entry(number)) {
				return
			}
		}
	}
}

// Drain is Entries, but removes the map from s and releases its memory step by step. A caller
// that copies the entries thus never holds them twice.
func (s *Saved) Drain(mapName string) iter.Seq[SavedEntry] {
	return func(yield func(SavedEntry) bool) {
		m := s.maps[mapName]
		if m == nil {
			return
		}
		delete(s.maps, mapName)
		m.index = nil
		for number := range m.keys.count {
			m.keys.releaseBefore(number)
			if !yield(m.entry(number)) {
				return
			}
		}
	}
}

// savedMap is an open hash table with linear probing. A cell of index is 0 or 1
// + a position in keys. index has at least twice as many cells as there are
// keys.
type savedMap struct {
	index   []uint32
	seed    maphash.Seed
	keys    records
	applied int               // the first keys of this number had an entry when the kernel last held all
	priors  map[int][]Content // by position in keys, oldest first: entries that were replaced since then
}

// markApplied notes that the kernel held everything that was written so far,
// except Outlived entries.
func (m *savedMap) markApplied() {
	for number := range m.priors {
		if m.keys.standing(number) != Outlived {
			delete(m.priors, number)
		}
	}
	m.applied = m.keys.count
}

// find returns the position of key in m.keys. If it is not there, find returns
// the cell for it.
func (m *savedMap) find(key []byte) (number int, cell uint64, ok bool) {
	mask := uint64(len(m.index) - 1)
	for cell = maphash.Bytes(m.seed, key) & mask; ; cell = (cell + 1) & mask {
		n := m.index[cell]
		if n == 0 {
			return 0, cell, false
		}
		if bytes.Equal(m.keys.entry(int(n-1)).Key, key) {
			return int(n - 1), cell, true
		}
	}
}

// add merges a copy of e. Add the entries of the snapshot first.
func (s *Saved) add(mapName string, e crdt.Entry, standing Standing, note Note, journaled bool) {
	m := s.maps[mapName]
	if m == nil {
		m = &savedMap{index: make([]uint32, 16), seed: maphash.MakeSeed(), keys: records{numbers: map[string]int{}}, priors: map[int][]Content{}}
		s.maps[mapName] = m
	}
	number, cell, known := m.find(e.Key)
	if !known {
		m.keys.set(m.keys.count, e, standing.With(note))
		m.index[cell] = uint32(m.keys.count)
		if 2*m.keys.count > len(m.index) {
			m.grow()
		}
		return
	}
	before := m.keys.entry(number)
	order := e.Compare(before)
	if journaled && before.Deleted && !e.Deleted && e.Version.Time != (crdt.Timestamp{}) {
		// A journal has only entries that won, and priors, which have no time. So if e is the older one, the store
		// had collected the tombstone. If the tombstone is the snapshot's and came later, the journal repeats it.
		order = 1
	}
	switch {
	case order < 0:
		if journaled || m.keys.standing(number) == Outlived {
			m.replaced(number, e)
		}
		return
	case standing == Outlived, // The priors of an Outlived entry follow it.
		order == 0 && standing != m.keys.standing(number):
		delete(m.priors, number)
	case order > 0 && journaled:
		m.replaced(number, before)
	}
	m.keys.set(number, e, standing.With(note))
}

// replaced notes that loser is not the greatest entry of its key.
func (m *savedMap) replaced(number int, loser crdt.Entry) {
	others := slices.DeleteFunc(m.priors[number], func(c Content) bool { return c.matches(loser) })
	// Keep one more than maxPriors: one of them may equal the greatest entry.
	m.priors[number] = append(others[max(0, len(others)-maxPriors):], Content{Value: bytes.Clone(loser.Value), Absent: loser.Deleted})
}

func (c Content) matches(e crdt.Entry) bool {
	return c.Absent == e.Deleted && bytes.Equal(c.Value, e.Value)
}

// grow doubles the index. All keys differ, so it compares none.
func (m *savedMap) grow() {
	m.index = make([]uint32, 2*len(m.index))
	mask := uint64(len(m.index) - 1)
	for number := range m.keys.count {
		cell := maphash.Bytes(m.seed, m.keys.entry(number).Key) & mask
		for m.index[cell] != 0 {
			cell = (cell + 1) & mask
		}
		m.index[cell] = uint32(number + 1)
	}
}

// entry returns the entry of a key with its priors.
func (m *savedMap) entry(number int) SavedEntry {
	e := SavedEntry{Entry: m.keys.entry(number), Standing: m.keys.standing(number), Note: m.keys.note(number)}
	priors := m.priors[number]
	absent := func(c Content) bool { return c.Absent }
	if number >= m.applied && !e.Deleted && e.Standing != Outlived && !slices.ContainsFunc(priors, absent) {
		e.Priors = append(e.Priors, Content{Absent: true})
	}
	for _, c := range priors {
		if !c.matches(e.Entry) {
			e.Priors = append(e.Priors, c)
		}
	}
	e.Priors = e.Priors[max(0, len(e.Priors)-maxPriors):]
	return e
}

// markApplied notes that the kernel held everything that was written so far.
func (s *Saved) markApplied() {
	for _, m := range s.maps {
		m.markApplied()
	}
}
