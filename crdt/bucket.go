package crdt

import (
	"hash/maphash"
	"iter"
)

// bucket finds the rows of the keys in one of a store's Buckets. It is an open
// hash table. Each bucket grows on its own, which spreads the cost of growth
// over many merges; a single table would block its owner for tens of
// milliseconds at each doubling of a large map.
type bucket struct {
	// cells are 0 if empty. Otherwise the upper half is the tag of a key, and
	// the lower half is the number of its row plus one. At most 3/4 of the
	// cells are in use. A search starts at the place that the tag gives, so the
	// table can grow without reading rows or keys.
	cells []uint64
	used  uint32
}

// place returns the number of the bucket of key, and its tag there. The low bits of the tag
// tell the part of the key, so that parts are found without reading rows. The others are a
// hash that only this process knows.
func (s *Store) place(key []byte) (at int, tag uint32) {
	private := maphash.Bytes(s.seed, key)
	known := &s.hashes[private%hashedKeys]
	if known.private != private {
		known.private, known.public = private, keyHash(key)
	}
	return int(known.public % Buckets), uint32(private)*MaxParts | uint32(known.public/Buckets%MaxParts)
}

// place holds the two results of Store.place.
type place struct{ bucket, tag uint32 }

// hashedKeys is about how many keys pass between Prefetch of a key and its merge.
const hashedKeys = 256

// hashedKey has the hash that all members know of a key, and the one that only this process
// knows. The latter takes a fifth of the time, and stands for the key here: two keys have the
// same one with a probability of 2^-64.
type hashedKey struct{ private, public uint64 }

// first returns the place where the search for a tag begins.
func (b *bucket) first(tag uint32) int { return int(uint64(tag) * uint64(len(b.cells)) >> 32) }

// next returns the place after at, where the search continues.
func (b *bucket) next(at int) int {
	if at++; at < len(b.cells) {
		return at
	}
	return 0
}

// cell returns the cell at a place, 0 if the bucket has no cells yet.
func (b *bucket) cell(at int) uint64 {
	if at >= len(b.cells) {
		return 0
	}
	return b.cells[at]
}

// insert adds a row whose key is not in the bucket.
func (b *bucket) insert(tag, row uint32) {
	if int(b.used)*4 >= len(b.cells)*3 {
		old := b.cells
		b.cells = make([]uint64, grown(len(old)))
		for _, cell := range old {
			if cell != 0 {
				b.put(cell)
			}
		}
	}
	b.put(uint64(tag)<<32 | uint64(row+1))
	b.used++
}

// delete removes the cell of a row whose key has this tag. It closes the gap,
// because a search ends at an empty cell.
func (b *bucket) delete(tag, row uint32) {
	gap := b.first(tag)
	for b.cells[gap] != uint64(tag)<<32|uint64(row+1) {
		gap = b.next(gap)
	}
	for at := b.next(gap); b.cells[at] != 0; at = b.next(at) {
		// A cell may move into the gap unless its search begins after that.
		if first := b.first(uint32(b.cells[at] >> 32)); b.distance(first, at) >= b.distance(gap, at) {
			b.cells[gap], gap = b.cells[at], at
		}
	}
	b.cells[gap] = 0
	b.used--
}

// distance returns how many steps of next lead from one place to another.
func (b *bucket) distance(from, to int) int {
	if to < from {
		to += len(b.cells)
	}
	return to - from
}

// grown returns the size that follows n cells: 4, 6, 8, 12, 16, 24 and so on.
// In bytes these are size classes of the Go allocator, up to its largest.
func grown(n int) int {
	switch {
	case n == 0:
		return 4
	case n&(n-1) == 0:
		return n / 2 * 3
	}
	return n / 3 * 4
}

func (b *bucket) put(cell uint64) {
	at := b.first(uint32(cell >> 32))
	for b.cells[at] != 0 {
		at = b.next(at)
	}
	b.cells[at] = cell
}

// Digest returns the digest of all entries. Merge keeps it up to date, so
// Digest costs nothing.
func (s *Store) Digest() Digest { return s.sum.digest() }

// BucketDigests returns a digest of each of the Buckets. The caller owns the
// slice. Two members hold the same entries in bucket i if their digests at i
// are equal, except in a collision of 64 bits.
func (s *Store) BucketDigests() []uint64 {
	digests := make([]uint64, len(s.buckets))
	for i, sum := range s.partSums {
		digests[i/s.parts] += sum
	}
	return digests
}

// PartsFor returns how many parts each bucket should have if two stores of that many
// entries compare them: a few entries a part.
func PartsFor(entries int) int {
	parts := 1
	for parts < MaxParts && entries > parts*partEntries*Buckets {
		parts *= 2
	}
	return parts
}

// Expect prepares the store for that many entries: it keeps digests of PartsFor(entries) parts,
// which takes up to a byte for each of them. With more parts, BucketParts reads all entries.
func (s *Store) Expect(entries int) {
	s.parts = PartsFor(entries)
	s.partSums = make([]uint64, Buckets*s.parts)
	for i := range s.rows.next {
		r := s.row(i)
		at, tag := s.place(r.key(s.keyBytes))
		*s.part(at, tag) += r.lanes().a
	}
}

// count changes what a key adds to the digests.
func (s *Store) count(at int, tag uint32, is, was lanes) {
	*s.part(at, tag) += is.a - was.a
	s.sum = lanes{s.sum.a + is.a - was.a, s.sum.b + is.b - was.b}
}

// part returns the sum of the part that a key belongs to, see place.
func (s *Store) part(at int, tag uint32) *uint64 {
	return &s.partSums[at*s.parts+int(tag)&(s.parts-1)]
}

// BucketParts divides bucket i into len(sums) parts (PartOf) and sets sums to 48 bits for
// each part. Two stores hold the same entries in a part if these are equal, except in a
// collision. Each comparison uses another salt, so that a collision of 48 bits does not last.
// If there is no bucket i, BucketParts does nothing.
func (s *Store) BucketParts(i int, salt uint64, sums []uint64) {
	if i < 0 || i >= len(s.buckets) {
		return
	}
	clear(sums)
	if len(sums) <= s.parts {
		for part, sum := range s.partSums[i*s.parts : (i+1)*s.parts] {
			sums[part&(len(sums)-1)] += sum
		}
	} else {
		for slot := range s.BucketSlots(i) {
			r := s.row(uint32(slot))
			sums[PartOf(r.key(s.keyBytes), len(sums))] += r.lanes().a
		}
	}
	for part, sum := range sums {
		sums[part] = lanes{sum, sum}.fingerprint(salt)
	}
}

// Fingerprint returns 48 bits that identify the entry in a slot within one part,
// in one comparison of two stores; 0 if the slot holds no entry. Each comparison
// uses another salt, so that a collision does not last.
func (s *Store) Fingerprint(slot Slot, salt uint64) uint64 {
	if slot >= s.Slots() || s.row(uint32(slot)).unused() {
		return 0
	}
	return s.row(uint32(slot)).lanes().fingerprint(salt)
}

// BucketSlots yields the slots of the keys in bucket i, in no defined order,
// without obsolete tombstones. It yields nothing if there is no bucket i. The
// loop must not call Merge on this store.
func (s *Store) BucketSlots(i int) iter.Seq[Slot] {
	return s.PartSlots(i, []bool{true})
}

// PartSlots is BucketSlots for some parts of the bucket, if it is divided into
// len(wanted) parts (PartOf).
func (s *Store) PartSlots(i int, wanted []bool) iter.Seq[Slot] {
	return func(yield func(Slot) bool) {
		if i < 0 || i >= len(s.buckets) {
			return
		}
		var found [prefetchKeys]Slot
		n := 0
		for at, cell := range s.buckets[i].cells {
			if cell != 0 && wanted[int(cell>>32)&(len(wanted)-1)] {
				found[n] = Slot(uint32(cell) - 1)
				n++
			}
			if n < len(found) && at < len(s.buckets[i].cells)-1 {
				continue
			}
			s.PrefetchSlots(found[:n])
			for _, slot := range found[:n] {
				if !s.obsolete(s.row(uint32(slot))) && !yield(slot) {
					return
				}
			}
			n = 0
		}
	}
}
