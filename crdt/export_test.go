package crdt

import (
	"iter"
	"slices"
)

// SipHash and LanesOf let the tests compare the hash with its authors' vectors,
// and compute digests in a simple way.
var SipHash = sipHash

func LanesOf(encoded []byte) (a, b uint64) {
	l := lanesOf(encoded)
	return l.a, l.b
}

// FingerprintOf returns the result of Store.Fingerprint for an entry with this
// encoding.
func FingerprintOf(encoded []byte, salt uint64) uint64 { return lanesOf(encoded).fingerprint(salt) }

// PartPrint returns what Store.BucketParts sets for a part with this sum of first lanes.
func PartPrint(sum, salt uint64) uint64 { return lanes{sum, sum}.fingerprint(salt) }

// NewStoreOf lets the tests choose where short values lie.
var NewStoreOf = newStore

// Members returns how many member IDs a store remembers.
func (s *Store) Members() int { return len(s.members.numbers) }

// SlabBytes returns the memory of a store's rows and values.
func (s *Store) SlabBytes() (bytes int) {
	for _, chunk := range slices.Concat(s.rows.chunks, s.values.chunks) {
		bytes += len(chunk)
	}
	return bytes
}

// Bucket yields the entries of a bucket.
func (s *Store) Bucket(i int) iter.Seq[Entry] {
	return func(yield func(Entry) bool) {
		for slot := range s.BucketSlots(i) {
			if e, _ := s.At(slot); !yield(e) {
				return
			}
		}
	}
}

// SameContent reports whether both entries are deleted, or both have the same Value.
func (e Entry) SameContent(f Entry) bool {
	return e.Deleted == f.Deleted && slices.Equal(e.Value, f.Value)
}

// Uncollected returns how many obsolete tombstones were not removed yet.
func (s *Store) Uncollected() int { return len(s.uncollected) }
