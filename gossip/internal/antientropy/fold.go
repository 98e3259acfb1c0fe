package antientropy

import (
	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/wire"
)

// While hosts write, most sessions find only the few entries that are in flight, and 32 KB of
// bucket digests would be nearly all of their cost. A folded session sends one sum for each group
// of adjacent buckets instead. Both sides treat that sum as the digest of each bucket in the group,
// and the sums of the parts then find the entries.

// foldedLength returns how many groups the buckets of a store with size entries are folded into.
// Each group that differs then costs 16 part sums. From about half a million entries on, each
// bucket is its own group.
func foldedLength(size int) int { return min(wire.MinFoldedDigests*crdt.PartsFor(size), crdt.Buckets) }

// fold returns the sums of n equal groups of adjacent bucket digests.
func fold(digests []uint64, n int) []uint64 {
	sums := make([]uint64, n)
	for b, digest := range digests {
		sums[b*n/crdt.Buckets] += digest
	}
	return sums
}

// unfold expands the group sums to one digest per bucket: each bucket gets the sum of its group.
func unfold(sums []uint64) []uint64 {
	digests := make([]uint64, crdt.Buckets)
	for b := range digests {
		digests[b] = sums[b*len(sums)/crdt.Buckets]
	}
	return digests
}
