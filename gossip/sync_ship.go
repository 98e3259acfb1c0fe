package gossip

import (
	"fmt"

	"github.com/mapgossip/mapgossip/crdt"
)

// readEntries is about how many entries one Replica.Read may look at: some
// milliseconds of hashing.
const readEntries = 4096

// read is Replica.Read of the session's map.
func (s *session) read(what string, fn func(*crdt.Store)) error {
	if err := s.local.use(func() error { return s.ae.replica.Read(s.ctx, s.local.Name, fn) }); err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	return nil
}

// bucketDigests returns a digest of each bucket, the Progress at that moment,
// and the number of entries.
func (s *session) bucketDigests() (digests []uint64, progress crdt.Report, total int, err error) {
	err = s.read("bucket digests", func(store *crdt.Store) {
		digests, progress = store.BucketDigests(), store.Progress().Report()
		entries, tombstones := store.Len()
		total = entries + tombstones
	})
	if err == nil && len(digests) != crdt.Buckets {
		err = fmt.Errorf("bucket digests: have %d, want %d", len(digests), crdt.Buckets)
	}
	return digests, s.ae.reports.abridge(s.peer, s.local.Name, progress), total, err
}

// bucketsPerRead is how many buckets hold about readEntries of total.
func bucketsPerRead(total int) int {
	return max(1, min(crdt.Buckets, readEntries*crdt.Buckets/max(total, 1)))
}

// shipBuckets sends all entries of whole buckets. total is how many entries
// the map has.
func (s *session) shipBuckets(buckets []int, total int) error {
	group := bucketsPerRead(total)
	for len(buckets) > 0 {
		n := min(group, len(buckets))
		var slots []crdt.Slot
		err := s.read("slots of buckets", func(store *crdt.Store) {
			for _, b := range buckets[:n] {
				for slot := range store.BucketSlots(b) {
					slots = append(slots, slot)
				}
			}
		})
		if err != nil {
			return err
		}
		buckets = buckets[n:]
		if err := s.transfer.Send(slots); err != nil {
			return err
		}
	}
	return nil
}
