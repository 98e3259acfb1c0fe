package state

import (
	"bytes"
	"encoding/binary"
	"hash/maphash"
	"iter"
	"maps"
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
)

// maxPriors limits SavedEntry.Priors to the latest ones.
const maxPriors = 4

// Saved is what a state directory held when Open read it. It is not safe for
// concurrent use. It keeps the files in memory: beside keys and values some 30
// bytes an entry, 12 to 24 bytes a key and 16 bytes a prior. Drop it after use.
type Saved struct {
	Meta []byte // the latest one; nil if there is none

	maps    map[string]*savedMap
	files   [][]byte
	members map[string]string // one string for each member, however many entries it has
	seed    maphash.Seed
}

// SavedEntry is the saved entry of a key that counts, see the package documentation.
// Key, Value and Priors lie in the Saved; do not write to them.
type SavedEntry struct {
	crdt.Entry
	Standing Standing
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
	return &Saved{maps: map[string]*savedMap{}, members: map[string]string{}, seed: maphash.MakeSeed()}
}

// Maps returns the names of all maps with entries, sorted.
func (s *Saved) Maps() []string { return slices.Sorted(maps.Keys(s.maps)) }

// Len returns the number of keys of a map.
func (s *Saved) Len(mapName string) int {
	if m := s.maps[mapName]; m != nil {
		return len(m.keys)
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
		for i, k := range m.keys {
			e := SavedEntry{Entry: s.at(k), Standing: k.standing()}
			e.Priors = s.contents(m, i, e.Entry)
			if !yield(e) {
				return
			}
		}
	}
}

// place says where the encoding of an entry lies. From the top, 20 bits are the
// file, 42 the offset in it, and 2 are flags.
type place uint64

// The flags give the standing of an entry. Without a flag it is Applied.
const (
	flagWaiting  place = 1
	flagOutlived place = 2
	allFlags           = flagWaiting | flagOutlived
)

func (p place) standing() Standing {
	switch {
	case p&flagWaiting != 0:
		return Waiting
	case p&flagOutlived != 0:
		return Outlived
	}
	return Applied
}

func placeOf(file, offset int) place { return place(file)<<44 | place(offset)<<2 }

func (s *Saved) encoded(p place) []byte { return s.files[p>>44][p<<20>>22:] }

// at returns the entry at a place. The loader has parsed it before, so there is
// no error.
func (s *Saved) at(p place) crdt.Entry {
	e, _, _ := crdt.ParseEntry(s.encoded(p))
	member, ok := s.members[e.Version.Member]
	if !ok {
		member = e.Version.Member
		s.members[member] = member
	}
	e.Version.Member = member
	return e
}

// keyAt returns the key of the entry at a place, without decoding the rest.
func (s *Saved) keyAt(p place) []byte {
	b := s.encoded(p)[crdt.TimestampBytes+1:]
	n, k := binary.Uvarint(b)
	b = b[k+int(n):]
	n, k = binary.Uvarint(b)
	return b[k : k+int(n)]
}

// savedMap is an open hash table with linear probing. A cell of index is 0 or 1
// + a position in keys. index has at least twice as many cells as there are
// keys.
type savedMap struct {
	index   []uint32
	keys    []place
	applied int             // the first keys of this number had an entry when the kernel last held all
	priors  map[int][]place // by position in keys, oldest first: entries that were replaced since then
}

// markApplied notes that the kernel held everything that was written so far,
// except Outlived entries.
func (m *savedMap) markApplied() {
	for number := range m.priors {
		if m.keys[number]&flagOutlived == 0 {
			delete(m.priors, number)
		}
	}
	m.applied = len(m.keys)
}

// find returns the position of key in m.keys. If it is not there, find returns
// the cell for it.
func (s *Saved) find(m *savedMap, key []byte) (number int, cell uint64, ok bool) {
	mask := uint64(len(m.index) - 1)
	for cell = maphash.Bytes(s.seed, key) & mask; ; cell = (cell + 1) & mask {
		n := m.index[cell]
		if n == 0 {
			return 0, cell, false
		}
		if bytes.Equal(s.keyAt(m.keys[n-1]), key) {
			return int(n - 1), cell, true
		}
	}
}

// add merges the entry e, which lies at p. Add the entries of the snapshot
// first.
func (s *Saved) add(mapName string, e crdt.Entry, p place, journaled bool) {
	m := s.maps[mapName]
	if m == nil {
		m = &savedMap{index: make([]uint32, 16), priors: make(map[int][]place)}
		s.maps[mapName] = m
	}
	number, cell, known := s.find(m, e.Key)
	if !known {
		m.keys = append(m.keys, p)
		m.index[cell] = uint32(len(m.keys))
		if 2*len(m.keys) > len(m.index) {
			s.grow(m)
		}
		return
	}
	old := m.keys[number]
	loser := old &^ allFlags
	before := s.at(old)
	order := e.Compare(before)
	if journaled && before.Deleted && !e.Deleted && e.Version.Time != (crdt.Timestamp{}) {
		// A journal has only entries that won, and priors, which have no time. So if e is the older one, the store
		// had collected the tombstone. If the tombstone is the snapshot's and came later, the journal repeats it.
		order = 1
	}
	switch order {
	case 0: // only the standing is new; the priors of an Outlived entry follow it again
		if old.standing() != p.standing() || p.standing() == Outlived {
			delete(m.priors, number)
		}
		m.keys[number] = p
		return
	case 1:
		m.keys[number] = p
		if p.standing() == Outlived { // what the kernel holds instead follows
			delete(m.priors, number)
			return
		}
	default:
		loser = p &^ allFlags
	}
	if journaled || m.keys[number].standing() == Outlived {
		s.replaced(m, number, loser)
	}
}

// replaced notes that the entry at loser is not the greatest one of its key.
func (s *Saved) replaced(m *savedMap, number int, loser place) {
	content := s.at(loser)
	others := slices.DeleteFunc(m.priors[number], func(p place) bool { return s.at(p).SameContent(content) })
	// Keep one more than maxPriors: one of them may equal the greatest entry.
	m.priors[number] = append(others[max(0, len(others)-maxPriors):], loser)
}

func (s *Saved) grow(m *savedMap) {
	m.index = make([]uint32, 2*len(m.index))
	for i, p := range m.keys {
		_, cell, _ := s.find(m, s.keyAt(p))
		m.index[cell] = uint32(i + 1)
	}
}

// contents returns the priors of a key.
func (s *Saved) contents(m *savedMap, number int, winner crdt.Entry) (all []Content) {
	places := m.priors[number]
	absent := func(p place) bool { return s.at(p).Deleted }
	if number >= m.applied && !winner.Deleted && m.keys[number].standing() != Outlived && !slices.ContainsFunc(places, absent) {
		all = append(all, Content{Absent: true})
	}
	for _, p := range places {
		if e := s.at(p); !e.SameContent(winner) {
			all = append(all, Content{Value: e.Value, Absent: e.Deleted})
		}
	}
	return all[max(0, len(all)-maxPriors):]
}

// markApplied notes that the kernel held everything that was written so far.
func (s *Saved) markApplied() {
	for _, m := range s.maps {
		m.markApplied()
	}
}
