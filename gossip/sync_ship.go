package gossip

import (
	"context"
	"fmt"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip/wire"
)

// readEntries is about how many entries one Replica.Read may look at: some
// milliseconds of hashing.
const readEntries = 4096

// After each prefetchSlots entries, ship loads the memory of the next ones. The entries of a bucket
// lie far apart.
const prefetchSlots = 64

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
		if err := s.ship(slots); err != nil {
			return err
		}
	}
	return nil
}

// ship sends the entries in the slots, in as many frames as needed.
func (s *session) ship(slots []crdt.Slot) error {
	batch := s.ae.writers.Get().(*wire.BatchWriter)
	defer s.ae.writers.Put(batch)
	for len(slots) > 0 {
		weight := frameWeight(frameEstimate(s.ae.net.me().name, s.local, len(slots)), sessionWindow)
		if err := s.window.Acquire(s.ctx, weight); err != nil {
			return context.Cause(s.ctx)
		}
		batch.Reset(s.ae.net.me().name, s.local.spec())
		err := s.read("entries to ship", func(store *crdt.Store) {
			for i := 0; len(slots) > 0; i, slots = i+1, slots[1:] {
				if i%prefetchSlots == 0 {
					store.PrefetchSlots(slots[:min(len(slots), prefetchSlots)])
				}
				if !batch.AddSlot(store, slots[0], bulkBytes) {
					return
				}
			}
		})
		if err != nil || len(batch.Slots) == 0 {
			s.window.Release(weight)
			if err != nil {
				return err
			}
			continue
		}
		seq := s.ae.seq.Add(1)
		frame := batch.Encode(s.peer.Capabilities(), seq, true, s.id)
		s.peer.flights.begin(seq, &flight{sent: time.Now(), session: s, release: func() {
			s.window.Release(weight)
			s.progress()
		}})
		if err := s.peer.SendStream(frame); err != nil {
			s.peer.flights.end(seq, false, time.Now())
			return err
		}
		s.ae.counters.syncEntriesOut.Add(uint64(len(batch.Slots)))
	}
	return nil
}

// waitMerged waits until the other side has merged all that was shipped.
func (s *session) waitMerged() error {
	if err := s.window.Acquire(s.ctx, sessionWindow); err != nil || s.ctx.Err() != nil {
		return context.Cause(s.ctx)
	}
	s.window.Release(sessionWindow)
	return nil
}
