package antientropy

import (
	"fmt"
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/wire"
)

// entriesPerRead is about how many entries one read of the store visits. Merges wait meanwhile, for
// a few milliseconds.
const entriesPerRead = 4096

// Message is an outbound message of a session.
type Message interface{ Encode(sender string) []byte }

// Ready is the output of one step of a session. The driver must carry out its fields in order,
// before the next step.
type Ready struct {
	// Entries lists the slots whose current entries must be sent.
	Entries []crdt.Slot
	// AwaitMerged requires a wait until the other side has merged all entries of the session so far.
	AwaitMerged bool
	// Complete is set in the last Ready. It is the other side's progress at the start, which the
	// local store has now reached.
	Complete *crdt.Report
	// Messages must be sent to the other side, and may arrive in any order.
	Messages []Message
	// More means that the next step is Advance. Otherwise it is Step, with the next inbound message.
	More bool
}

// storage gives a session read access to its map. The store may change between two reads.
type storage interface {
	read(func(*crdt.Store)) error
	// abridge removes what the other side already knows from a report of progress.
	abridge(crdt.Report) crdt.Report
}

type role uint8

const (
	initiator role = iota
	responder
)

// phase says what a session waits for. The values appear in errors.
//
//	initiator:  created → awaitWant → sending → (awaitPrints → awaitChunk → sending)* → awaitEnd → complete
//	responder:  created → awaitStart → sending → awaitParts → (awaitMissing → awaitParts)* → complete
type phase string

const (
	created      phase = "the first step"
	sending      phase = "the next step"
	awaitStart   phase = "the start"
	awaitWant    phase = "the buckets that differ"
	awaitParts   phase = "a question"
	awaitPrints  phase = "the chunk's fingerprints"
	awaitMissing phase = "what the member lacks"
	awaitChunk   phase = "the chunk's end"
	awaitEnd     phase = "the end"
	complete     phase = "nothing"
)

// session is one side of the protocol that makes a map equal on two members. It is deterministic,
// and only reads the store: received entries are merged outside the session. After an error, the
// session must be discarded.
type session struct {
	id      wire.Session
	spec    wire.Map
	role    role
	storage storage
	phase   phase

	digests []uint64 // digests has the local bucket digests from the start. An empty bucket has the digest 0.
	size    int      // size counts the entries and tombstones at the start. A folded session uses the count of the larger store.
	// folded means condensed digests (see fold.go). Before the first step, it only permits the
	// initiator to use them.
	folded bool
	theirs crdt.Report // theirs is the other side's progress at the start.

	whole     []int // whole lists the unsent buckets that are empty on the other side.
	mixed     []int // mixed lists the differing buckets with entries on both sides that no chunk has covered yet.
	chunk     chunk
	nextChunk int
}

// newSession returns a session whose first step is Advance.
func newSession(id wire.Session, spec wire.Map, r role, s storage) *session {
	return &session{id: id, spec: spec, role: r, storage: s, phase: created}
}

// Advance takes a step that needs no message: the first step, and each step after a Ready with More.
func (s *session) Advance() (Ready, error) {
	switch {
	case s.phase == created && s.role == initiator:
		return s.start()
	case s.phase == created:
		s.phase = awaitStart
		return Ready{}, nil
	case s.phase != sending:
		return Ready{}, nil
	case len(s.whole) > 0:
		return s.sendBuckets()
	case s.role == responder:
		s.phase = awaitParts
		return Ready{}, nil
	case len(s.mixed) > 0:
		return s.inChunk(s.startChunk())
	}
	s.phase = awaitEnd
	return Ready{AwaitMerged: true, Messages: []Message{wire.SyncEnd{Session: s.id}}}, nil
}

// Step handles one decoded message from the other side. A message that does not fit the phase is an
// error.
func (s *session) Step(message wire.SyncMessage) (Ready, error) {
	switch m := message.(type) {
	case wire.SyncStart:
		if s.phase == awaitStart {
			return s.stepStart(m)
		}
	case wire.SyncWant:
		if s.phase == awaitWant {
			return s.stepWant(m), nil
		}
	case wire.SyncParts:
		if s.phase == awaitParts {
			return s.inChunk(s.stepParts(m))
		}
	case wire.SyncPrints:
		if s.phase == awaitPrints && m.Chunk == s.chunk.number {
			return s.inChunk(s.stepPrints(m))
		}
	case wire.SyncLack:
		if s.phase == awaitMissing && m.Chunk == s.chunk.number {
			return s.inChunk(s.stepMissing(m))
		}
	case wire.SyncChunk:
		if s.phase == awaitChunk && m.Chunk == s.chunk.number {
			return s.inChunk(s.stepChunkEnd())
		}
	case wire.SyncEnd:
		if s.phase == awaitEnd || s.phase == awaitParts {
			return s.stepEnd(), nil
		}
	}
	return Ready{}, s.unexpected(message)
}

func (s *session) unexpected(m wire.SyncMessage) error {
	return fmt.Errorf("%T instead of %s", m, s.phase)
}

// start opens the session with the initiator's bucket digests.
func (s *session) start() (Ready, error) {
	progress, err := s.snapshot()
	if err != nil {
		return Ready{}, err
	}
	digests := s.digests
	if s.folded {
		digests = fold(digests, foldedLength(s.size))
	}
	s.digests = unfold(digests)
	s.folded = len(digests) < crdt.Buckets
	s.phase = awaitWant
	return Ready{Messages: []Message{wire.SyncStart{Session: s.id, Map: s.spec, Digests: digests, Progress: progress}}}, nil
}

// stepStart answers the initiator's digests with the buckets that differ.
func (s *session) stepStart(m wire.SyncStart) (Ready, error) {
	progress, err := s.snapshot()
	if err != nil {
		return Ready{}, err
	}
	want := wire.SyncWant{Session: s.id, Empty: wire.NewBits(crdt.Buckets), Progress: progress}
	s.folded = len(m.Digests) < crdt.Buckets
	if s.folded {
		s.digests = unfold(fold(s.digests, len(m.Digests)))
		m.Digests = unfold(m.Digests)
		want.Size = s.size
	}
	want.Buckets = wire.Differing(s.digests, m.Digests)
	for _, b := range want.Buckets.All() {
		if s.digests[b] == 0 {
			want.Empty.Set(b)
		} else if m.Digests[b] == 0 {
			s.whole = append(s.whole, b)
		}
	}
	s.theirs = m.Progress
	s.phase = sending
	return Ready{Messages: []Message{want}, More: true}, nil
}

// stepWant sorts the differing buckets into those that the initiator sends whole and those that it
// compares in chunks.
func (s *session) stepWant(m wire.SyncWant) Ready {
	for _, b := range m.Buckets.All() {
		switch {
		case s.digests[b] == 0: // The responder sends this bucket whole.
		case m.Empty.Has(b):
			s.whole = append(s.whole, b)
		default:
			s.mixed = append(s.mixed, b)
		}
	}
	s.theirs = m.Progress
	s.size = max(s.size, m.Size)
	s.phase = sending
	return Ready{More: true}
}

// stepEnd completes the session. The responder confirms the end only after its own entries are merged.
func (s *session) stepEnd() Ready {
	s.phase = complete
	if s.role == initiator {
		return Ready{Complete: &s.theirs}
	}
	return Ready{AwaitMerged: true, Complete: &s.theirs, Messages: []Message{wire.SyncEnd{Session: s.id}}}
}

// sendBuckets emits all entries of the next few buckets in s.whole. It works in steps, so that no
// Ready holds the slots of an entire large map.
func (s *session) sendBuckets() (Ready, error) {
	rd := Ready{More: true}
	n := min(s.bucketsPerRead(), len(s.whole))
	err := s.read("slots of buckets", func(store *crdt.Store) {
		for _, b := range s.whole[:n] {
			rd.Entries = slices.AppendSeq(rd.Entries, store.BucketSlots(b))
		}
	})
	s.whole = s.whole[n:]
	return rd, err
}

// snapshot records the store's digests and size, and returns the store's progress report from the
// same moment.
func (s *session) snapshot() (progress crdt.Report, err error) {
	err = s.read("bucket digests", func(store *crdt.Store) {
		entries, tombstones := store.Len()
		s.digests, s.size, progress = store.BucketDigests(), entries+tombstones, store.Progress().Report()
	})
	return s.storage.abridge(progress), err
}

// bucketsPerRead returns how many buckets hold about entriesPerRead entries.
func (s *session) bucketsPerRead() int {
	return max(1, min(crdt.Buckets, entriesPerRead*crdt.Buckets/max(s.size, 1)))
}

func (s *session) read(what string, fn func(*crdt.Store)) error {
	if err := s.storage.read(fn); err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	return nil
}
