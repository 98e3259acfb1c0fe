//go:build linux

package mapwatch

import (
	"encoding/binary"
	"errors"
	"math"
	"math/bits"

	"golang.org/x/sys/unix"
)

// A sample covers this many buckets of a hash map. The small one settles the question for a map that
// is less than about 60 % full, and the large one takes a few milliseconds.
const smallSample, largeSample = 1 << 10, 1 << 16

// MayEvict reports whether an LRU map may have Shape.EvictsFrom elements at present, or has just had
// them. It returns true if the map cannot be read.
//
// The kernel spreads keys over the buckets by a hash with a random seed, so a part of the buckets
// shows how full the map is, and the cost does not grow with the map. The result is exact up to
// largeSample buckets. A larger map counts as full some percent early.
func (m *hostMap) MayEvict() bool {
	s := m.shape
	if !s.Evicts() {
		return false
	}
	limit := s.EvictsFrom
	if s.ListEntries > 0 && s.ListEntries < s.MaxEntries {
		limit -= evictedAtOnce // An eviction takes such a list below the limit again.
	}
	buckets := 1 << bits.Len(uint(s.MaxEntries-1)) // See htab_map_alloc in kernel/bpf/hashtab.c.
	for sample := smallSample; sample <= largeSample; sample *= 8 {
		elements, err := m.countFrom(max(0, buckets-sample))
		if err != nil {
			return true
		}
		if sample >= buckets {
			return elements >= limit
		}
		if largestMean(elements)*float64(buckets/sample) < float64(limit) {
			return false
		}
	}
	return true
}

// largestMean returns an upper bound of the mean of a Poisson distribution that has yielded n. The
// root of n has a standard deviation of 1/2, so the bound fails in about one of 10^9 cases.
func largestMean(n int) float64 {
	root := math.Sqrt(float64(n+1)) + 3
	return root * root
}

// countFrom returns how many elements a hash map has in the given bucket and all later ones.
func (m *hostMap) countFrom(bucket int) (int, error) {
	c := newChunk(m.shape, m.chunkSize())
	defer c.release()
	cursor := make([]byte, max(4, m.shape.KeyBytes))
	binary.NativeEndian.PutUint32(cursor, uint32(bucket))
	elements := 0
	for want := c.size; ; {
		keys, values, _ := c.reserve(want, nil) // The chunk stays empty, so nothing is passed on.
		n, err := m.lookupBatch(cursor, cursor, keys, values, want)
		elements += n
		switch {
		case errors.Is(err, unix.ENOENT):
			return elements, nil
		case errors.Is(err, unix.ENOSPC): // One bucket has more elements than the call has asked for.
			want *= 2
		case err != nil:
			return 0, err
		}
	}
}
