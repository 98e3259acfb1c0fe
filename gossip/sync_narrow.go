package gossip

import (
	"errors"
	"fmt"
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip/wire"
)

// chunk is some buckets that differ. Each is divided into parts.
type chunk struct {
	buckets []int
	parts   int    // of each bucket
	differ  []bool // for each part: the two sides' sums differ
}

// note takes which parts differ.
func (ch *chunk) note(differ wire.Bits) {
	ch.differ = make([]bool, len(ch.buckets)*ch.parts)
	for i := range ch.differ {
		ch.differ[i] = differ.Has(i)
	}
}

// narrow makes buckets equal in which both sides have entries, a chunk at a time. First it
// compares sums of the parts, then fingerprints of the entries in those parts that differ.
// Then each side sends the entries that the other one lacks.
func (s *session) narrow(buckets []int, total int) error {
	parts := crdt.PartsFor(total)
	perBucket := max(1, total/crdt.Buckets)
	most := max(1, min(wire.MaxChunkBuckets, wire.MaxChunkParts/parts, wire.FramePrints*2/perBucket))
	for number := 0; len(buckets) > 0; number++ {
		n := min(most, len(buckets))
		if err := s.askChunk(number, chunk{buckets: buckets[:n], parts: parts}, total); err != nil {
			return fmt.Errorf("chunk %d: %w", number, err)
		}
		buckets = buckets[n:]
	}
	return nil
}

// askChunk handles one chunk on the side that began the session.
func (s *session) askChunk(number int, ch chunk, total int) error {
	sums, err := s.partSums(ch, total)
	if err != nil {
		return err
	}
	ask := wire.SyncParts{Session: s.id, Chunk: number, Buckets: wire.NewBits(crdt.Buckets), Parts: ch.parts}
	for _, b := range ch.buckets {
		ask.Buckets.Set(b)
	}
	for _, sum := range sums {
		ask.Sums = ask.Sums.Append(sum)
	}
	if err := s.peer.sendMessage(ask); err != nil {
		return err
	}
	prints, err := s.collectPrints(number, &ch)
	if err != nil {
		return err
	}
	theirs := make(map[uint64]bool, len(prints)) // true: we have it too
	for _, print := range prints {
		theirs[print] = false
	}
	lack := wire.SyncLack{Session: s.id, Chunk: number, Lacks: wire.NewBits(len(prints))}
	var slots []crdt.Slot // of entries that the other side does not have
	err = s.eachPrint(ch, total, func(store *crdt.Store, slot crdt.Slot, print uint64) {
		if _, ok := theirs[print]; ok {
			theirs[print] = true
			return
		}
		e, _ := store.At(slot)
		lack.AddNewer(e)
		slots = append(slots, slot)
	})
	if err != nil {
		return err
	}
	lacks := false
	for i, print := range prints {
		if !theirs[print] {
			lack.Lacks.Set(i)
			lacks = true
		}
	}
	if !lacks {
		lack.Newer = nil
	}
	if err := s.peer.sendMessage(lack); err != nil {
		return err
	}
	end, err := await[wire.SyncChunk](s, syncLacking)
	if err != nil {
		return err
	}
	if end.Chunk != number {
		return s.unexpected(end)
	}
	// What the other side sent is merged by now. Do not send back the entries that lost.
	slots, err = s.filter(slots, func(store *crdt.Store, slot crdt.Slot) bool {
		_, has := theirs[store.Fingerprint(slot, uint64(s.id))]
		return !has
	})
	if err != nil {
		return err
	}
	return s.transfer.Send(slots)
}

// collectPrints receives the fingerprints of a chunk and notes which parts differ. Their
// frames come in any order.
func (s *session) collectPrints(number int, ch *chunk) ([]uint64, error) {
	var prints []uint64
	seen := make(map[int]bool)
	for left := -1; left != 0; {
		m, err := await[wire.SyncPrints](s, syncAsked)
		if err != nil {
			return nil, err
		}
		if m.Chunk != number || len(m.Parts) != (len(ch.buckets)*ch.parts+7)/8 || seen[m.At] {
			return nil, s.unexpected(m)
		}
		if left < 0 {
			left = m.Total
			ch.note(m.Parts)
			prints = make([]uint64, m.Total)
		}
		if m.Total != len(prints) {
			return nil, errors.New("frames of fingerprints disagree")
		}
		seen[m.At] = true
		for i := range m.Prints.Len() {
			prints[m.At+i] = m.Prints.At(i)
			left--
		}
	}
	return prints, nil
}

// answerParts handles one chunk on the side that serves the session.
func (s *session) answerParts(ask wire.SyncParts, total int) error {
	ch := chunk{buckets: ask.Buckets.All(), parts: ask.Parts}
	sums, err := s.partSums(ch, total)
	if err != nil {
		return err
	}
	differ := wire.NewBits(len(sums))
	for i, sum := range sums {
		if sum != ask.Sums.At(i) {
			differ.Set(i)
		}
	}
	ch.note(differ)
	// Keep the slots, not the entries: what the other side lacks is sent as it is by then.
	var slots []crdt.Slot
	var prints wire.Prints
	err = s.eachPrint(ch, total, func(_ *crdt.Store, slot crdt.Slot, print uint64) {
		slots, prints = append(slots, slot), prints.Append(print)
	})
	if err != nil {
		return err
	}
	if len(slots) > wire.MaxPrints {
		return fmt.Errorf("%d entries in one chunk: at most %d can be told apart", len(slots), wire.MaxPrints)
	}
	for at := 0; at == 0 || at < len(slots); at += wire.FramePrints {
		n := min(wire.FramePrints, len(slots)-at)
		some := wire.SyncPrints{Session: s.id, Chunk: ask.Chunk, Parts: differ, Total: len(slots), At: at, Prints: prints.Slice(at, at+n)}
		if err := s.peer.sendMessage(some); err != nil {
			return err
		}
	}
	lack, err := await[wire.SyncLack](s, syncOffered)
	if err != nil {
		return err
	}
	if lack.Chunk != ask.Chunk || len(lack.Lacks) != (len(slots)+7)/8 {
		return s.unexpected(lack)
	}
	wanted := slots[:0]
	for i, slot := range slots {
		if lack.Lacks.Has(i) {
			wanted = append(wanted, slot)
		}
	}
	if wanted, err = s.withoutOlder(wanted, lack); err != nil {
		return err
	}
	if err := s.transfer.Send(wanted); err != nil {
		return err
	}
	if err := s.transfer.Wait(); err != nil {
		return err
	}
	return s.peer.sendMessage(wire.SyncChunk{Session: s.id, Chunk: ask.Chunk})
}

// withoutOlder removes the slots of entries that are older than those of the other side.
func (s *session) withoutOlder(slots []crdt.Slot, lack wire.SyncLack) ([]crdt.Slot, error) {
	if len(lack.Newer) == 0 {
		return slots, nil
	}
	older := lack.Older()
	return s.filter(slots, func(store *crdt.Store, slot crdt.Slot) bool {
		e, known := store.At(slot)
		return known && !older(e)
	})
}

// filter returns the slots that keep returns true for, in the memory of slots. keep runs in
// Replica.Read.
func (s *session) filter(slots []crdt.Slot, keep func(*crdt.Store, crdt.Slot) bool) ([]crdt.Slot, error) {
	kept := slots[:0]
	for some := range slices.Chunk(slots, readEntries) {
		err := s.read("entries that differ", func(store *crdt.Store) {
			for _, slot := range some {
				if keep(store, slot) {
					kept = append(kept, slot)
				}
			}
		})
		if err != nil {
			return nil, err
		}
	}
	return kept, nil
}

// partSums returns the sums of the chunk's parts, bucket by bucket.
func (s *session) partSums(ch chunk, total int) ([]uint64, error) {
	sums := make([]uint64, len(ch.buckets)*ch.parts)
	err := s.eachBucket(ch, total, "sums of parts", func(store *crdt.Store, i int) {
		store.BucketParts(ch.buckets[i], uint64(s.id), sums[i*ch.parts:(i+1)*ch.parts])
	})
	return sums, err
}

// eachPrint calls fn for each entry in the parts that differ, with its fingerprint. It runs in
// Replica.Read.
func (s *session) eachPrint(ch chunk, total int, fn func(*crdt.Store, crdt.Slot, uint64)) error {
	return s.eachBucket(ch, total, "fingerprints", func(store *crdt.Store, i int) {
		differ := ch.differ[i*ch.parts : (i+1)*ch.parts]
		if !slices.Contains(differ, true) {
			return
		}
		for slot := range store.PartSlots(ch.buckets[i], differ) {
			fn(store, slot, store.Fingerprint(slot, uint64(s.id)))
		}
	})
}

// eachBucket calls fn for each bucket of the chunk, by its number there. It runs in
// Replica.Read, some buckets at a time. total is how many entries the map has.
func (s *session) eachBucket(ch chunk, total int, what string, fn func(*crdt.Store, int)) error {
	group := bucketsPerRead(total)
	for from := 0; from < len(ch.buckets); from += group {
		err := s.read(what, func(store *crdt.Store) {
			for i := from; i < min(from+group, len(ch.buckets)); i++ {
				fn(store, i)
			}
		})
		if err != nil {
			return err
		}
	}
	return nil
}
