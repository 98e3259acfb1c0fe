package hostmap

import (
	"hash/maphash"
	"sync"

	"github.com/mapgossip/mapgossip/internal/option"
)

// These values give the Bloom filter two bytes per element, and about 0.5% false positives when the
// map is full.
const keysPerWord, bitsPerKey = 4, 5

// sightings remembers in which watched maps a key has been seen, by a change record or a scan. A
// connection is usually in the map of one core, and a lookup in each other map would cost a system
// call. A BPF program could search faster, but the kernel would then mark the element as used. Each
// map has a Bloom filter, which a scan rebuilds after many inserts.
//
// HAZARD: an entry does not overwrite a copy that has not been seen yet. The copy's change record
// corrects that. Without a record, the copy counts as written when a scan finds it, and wins.
//
// sightings is safe for concurrent use. A nil *sightings remembers nothing.
type sightings struct {
	seed       maphash.Seed
	maps, rows int

	mu      sync.Mutex
	filters []uint64 // filters has one word per map in each row. It is nil until a scan has read all maps.
	next    []uint64 // next holds the filters that a running scan is rebuilding, or nil.
	added   int      // added counts the keys since the filters were renewed.
}

// newSightings returns the record of which kernel maps may have a key, or nil if each lookup must
// visit all maps:
//
//   - Without fallback maps, every kernel map has every key.
//   - With translated keys, the bytes of a key can change their meaning.
//   - With expiry, the agent must find even a just inserted element before it deletes a connection
//     as idle.
func newSightings(c option.Parsed, m *Copies) *sightings {
	t := m.Fields()
	maps := len(m.shared)
	if c.Into == "" || maps == 1 || t != nil && t.schema.Key.Has() || c.IdleTimeout > 0 || c.Expire > 0 {
		return nil
	}
	return &sightings{seed: maphash.MakeSeed(), maps: maps, rows: (m.shape.MaxEntries-m.fallback)/maps/keysPerWord + 1}
}

// Sighted records that n concatenated keys were seen in m.Watched()[index]. Call it before passing
// the keys to package reconcile. Map.Scan does so by itself. m may be nil.
func Sighted(m Map, index int, keys []byte, n int) {
	if copies, several := m.(*Copies); several {
		copies.sightings.add(index, keys, n)
	}
}

// place returns the offset of a key's row in the filters, and the key's bit mask.
func (s *sightings) place(key []byte) (row int, bits uint64) {
	hash := maphash.Bytes(s.seed, key)
	for i := range bitsPerKey {
		bits |= 1 << (hash >> (6 * i) % 64)
	}
	return int((hash>>32)*uint64(s.rows)>>32) * s.maps, bits
}

func (s *sightings) add(index int, keys []byte, n int) {
	if s == nil || n == 0 || index >= s.maps { // A change record can come from a map that has been replaced.
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	size := len(keys) / n
	for i := range n {
		row, bits := s.place(keys[i*size:][:size])
		if s.filters != nil && s.filters[row+index]&bits != bits {
			s.filters[row+index] |= bits
			s.added++
		}
		if s.next != nil {
			s.next[row+index] |= bits
		}
	}
}

// narrow returns the indexes of the maps that may have a key. all has every index, and is the
// result if nothing is known.
func (s *sightings) narrow(all []int, key []byte) (some []int) {
	if s == nil {
		return all
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.filters == nil {
		return all
	}
	row, bits := s.place(key)
	for index, word := range s.filters[row:][:s.maps] {
		if word&bits == bits {
			some = append(some, index)
		}
	}
	return some
}

// beginRenewal reports whether the starting scan should rebuild the filters. If so, the scan must
// call endRenewal.
func (s *sightings) beginRenewal() bool {
	if s == nil {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.next != nil || s.filters != nil && s.added < len(s.filters)*keysPerWord/4 {
		return false
	}
	s.next = make([]uint64, s.rows*s.maps)
	return true
}

// endRenewal forgets the keys that were not added since beginRenewal, if the scan is complete.
func (s *sightings) endRenewal(complete bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if complete {
		s.filters = s.next
		s.added = 0
	}
	s.next = nil
}
