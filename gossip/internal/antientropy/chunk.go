package antientropy

import (
	"errors"
	"fmt"
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/wire"
)

// chunk holds the state of one round of a session, which compares a group of buckets that have
// entries on both sides.
type chunk struct {
	number  int
	buckets []int
	parts   int    // parts is the number of parts into which each bucket is split, to narrow down a difference.
	differ  []bool // differ marks the parts whose sums differ, bucket by bucket.
	// candidates lists the local entries that the other side may be missing. They are kept as
	// slots, so that the newest version is sent.
	candidates []crdt.Slot

	// Only the initiator uses the remaining fields, for the responder's fingerprints.
	prints   []uint64
	frames   map[int]bool // frames has the offsets of the frames that have arrived.
	received int
	shared   map[uint64]bool // shared has every fingerprint of the responder, with true if the initiator has that entry too.
}

func (c *chunk) setDiffering(parts wire.Bits) {
	c.differ = make([]bool, len(c.buckets)*c.parts)
	for i := range c.differ {
		c.differ[i] = parts.Has(i)
	}
}

// startChunk selects the next buckets, and sends the sums of their parts. A chunk is sized for
// about two frames of fingerprints.
func (s *session) startChunk() (Ready, error) {
	parts := crdt.PartsFor(s.size)
	perBucket := max(1, s.size/crdt.Buckets)
	n := max(1, min(len(s.mixed), wire.MaxChunkParts/parts, wire.FramePrints*2/perBucket))
	if !s.folded {
		n = min(n, wire.MaxChunkBuckets)
	}
	s.chunk = chunk{number: s.nextChunk, buckets: s.mixed[:n], parts: parts, frames: make(map[int]bool)}
	s.mixed = s.mixed[n:]
	s.nextChunk++
	sums, err := s.partSums()
	if err != nil {
		return Ready{}, err
	}
	m := wire.SyncParts{Session: s.id, Chunk: s.chunk.number, Buckets: wire.NewBits(crdt.Buckets), Parts: parts}
	for _, b := range s.chunk.buckets {
		m.Buckets.Set(b)
	}
	for _, sum := range sums {
		m.Sums = m.Sums.Append(sum)
	}
	s.phase = awaitPrints
	return Ready{Messages: []Message{m}}, nil
}

// stepParts answers the initiator's sums with the fingerprints of the local entries in the parts
// that differ.
func (s *session) stepParts(m wire.SyncParts) (rd Ready, err error) {
	s.chunk = chunk{number: m.Chunk, buckets: m.Buckets.All(), parts: m.Parts}
	sums, err := s.partSums()
	if err != nil {
		return Ready{}, err
	}
	differ := wire.NewBits(len(sums))
	for i, sum := range sums {
		if sum != m.Sums.At(i) {
			differ.Set(i)
		}
	}
	s.chunk.setDiffering(differ)
	var prints wire.Prints
	total := 0
	err = s.eachFingerprint(func(_ *crdt.Store, slot crdt.Slot, print uint64) {
		total++
		if total <= wire.MaxPrints { // A chunk can cover the whole store.
			s.chunk.candidates = append(s.chunk.candidates, slot)
			prints = prints.Append(print)
		}
	})
	if err != nil {
		return Ready{}, err
	}
	if total > wire.MaxPrints {
		return Ready{}, fmt.Errorf("%d entries in one chunk: at most %d can be told apart", total, wire.MaxPrints)
	}
	for at := 0; at == 0 || at < total; at += wire.FramePrints {
		rd.Messages = append(rd.Messages, wire.SyncPrints{Session: s.id, Chunk: m.Chunk, Parts: differ, Total: total, At: at,
			Prints: prints.Slice(at, min(at+wire.FramePrints, total))})
	}
	s.phase = awaitMissing
	return rd, nil
}

// stepPrints collects the responder's fingerprints, whose frames arrive in any order. The last
// frame triggers the reply.
func (s *session) stepPrints(m wire.SyncPrints) (Ready, error) {
	c := &s.chunk
	if len(m.Parts) != (len(c.buckets)*c.parts+7)/8 || c.frames[m.At] {
		return Ready{}, s.unexpected(m)
	}
	if len(c.frames) == 0 {
		c.setDiffering(m.Parts)
		c.prints = make([]uint64, m.Total)
	}
	if m.Total != len(c.prints) {
		return Ready{}, errors.New("frames of fingerprints disagree")
	}
	c.frames[m.At] = true
	for i := range m.Prints.Len() {
		c.prints[m.At+i] = m.Prints.At(i)
	}
	c.received += m.Prints.Len()
	if c.received < m.Total {
		return Ready{}, nil
	}
	return s.requestMissing()
}

// requestMissing requests the entries that only the responder has. The request includes the times of
// the entries that only the initiator has, so that the responder can skip older versions of those keys.
func (s *session) requestMissing() (Ready, error) {
	c := &s.chunk
	c.shared = make(map[uint64]bool, len(c.prints))
	for _, print := range c.prints {
		c.shared[print] = false
	}
	m := wire.SyncLack{Session: s.id, Chunk: c.number, Lacks: wire.NewBits(len(c.prints))}
	err := s.eachFingerprint(func(store *crdt.Store, slot crdt.Slot, print uint64) {
		if _, theirs := c.shared[print]; theirs {
			c.shared[print] = true
			return
		}
		e, _ := store.At(slot)
		m.AddNewer(e)
		c.candidates = append(c.candidates, slot)
	})
	if err != nil {
		return Ready{}, err
	}
	missing := false
	for i, print := range c.prints {
		if !c.shared[print] {
			m.Lacks.Set(i)
			missing = true
		}
	}
	if !missing {
		m.Newer = nil
	}
	s.phase = awaitChunk
	return Ready{Messages: []Message{m}}, nil
}

// stepMissing sends the requested entries, except those of which the initiator has newer versions,
// and ends the chunk.
func (s *session) stepMissing(m wire.SyncLack) (_ Ready, err error) {
	if len(m.Lacks) != (len(s.chunk.candidates)+7)/8 {
		return Ready{}, s.unexpected(m)
	}
	wanted := s.chunk.candidates[:0]
	for i, slot := range s.chunk.candidates {
		if m.Lacks.Has(i) {
			wanted = append(wanted, slot)
		}
	}
	if len(m.Newer) > 0 {
		older := m.Older()
		wanted, err = s.filter(wanted, func(store *crdt.Store, slot crdt.Slot) bool {
			e, known := store.At(slot)
			return known && !older(e)
		})
	}
	s.phase = awaitParts
	return Ready{Entries: wanted, AwaitMerged: true, Messages: []Message{wire.SyncChunk{Session: s.id, Chunk: m.Chunk}}}, err
}

// stepChunkEnd handles the responder's message that a chunk is done, and sends the entries that the
// responder is missing. It omits the entries that have just arrived from the responder.
func (s *session) stepChunkEnd() (Ready, error) {
	slots, err := s.filter(s.chunk.candidates, func(store *crdt.Store, slot crdt.Slot) bool {
		_, theirs := s.chunk.shared[store.Fingerprint(slot, uint64(s.id))]
		return !theirs
	})
	s.phase = sending
	return Ready{Entries: slots, More: true}, err
}

// inChunk adds the number of the current chunk to the error of a step.
func (s *session) inChunk(rd Ready, err error) (Ready, error) {
	if err != nil {
		return Ready{}, fmt.Errorf("chunk %d: %w", s.chunk.number, err)
	}
	return rd, nil
}

// filter keeps the slots for which keep returns true. It works in place, in short reads of the store.
func (s *session) filter(slots []crdt.Slot, keep func(*crdt.Store, crdt.Slot) bool) ([]crdt.Slot, error) {
	kept := slots[:0]
	for some := range slices.Chunk(slots, entriesPerRead) {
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
func (s *session) partSums() ([]uint64, error) {
	sums := make([]uint64, len(s.chunk.buckets)*s.chunk.parts)
	err := s.eachBucket("sums of parts", func(store *crdt.Store, i int) {
		store.BucketParts(s.chunk.buckets[i], uint64(s.id), sums[i*s.chunk.parts:(i+1)*s.chunk.parts])
	})
	return sums, err
}

// eachFingerprint calls fn for each local entry in the chunk's differing parts.
func (s *session) eachFingerprint(fn func(*crdt.Store, crdt.Slot, uint64)) error {
	return s.eachBucket("fingerprints", func(store *crdt.Store, i int) {
		differ := s.chunk.differ[i*s.chunk.parts : (i+1)*s.chunk.parts]
		if !slices.Contains(differ, true) {
			return
		}
		for slot := range store.PartSlots(s.chunk.buckets[i], differ) {
			fn(store, slot, store.Fingerprint(slot, uint64(s.id)))
		}
	})
}

// eachBucket calls fn with each index into chunk.buckets, in short reads of the store. what names
// the read in errors.
func (s *session) eachBucket(what string, fn func(*crdt.Store, int)) error {
	group := s.bucketsPerRead()
	for from := 0; from < len(s.chunk.buckets); from += group {
		err := s.read(what, func(store *crdt.Store) {
			for i := from; i < min(from+group, len(s.chunk.buckets)); i++ {
				fn(store, i)
			}
		})
		if err != nil {
			return err
		}
	}
	return nil
}
