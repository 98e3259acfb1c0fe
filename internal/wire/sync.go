package wire

import (
	"encoding/binary"

	"github.com/mapgossip/mapgossip/crdt"
)

const (
	bucketBitsBytes = crdt.Buckets / 8
	printBytes      = 6 // of a fingerprint, and of a part's sum
	// A chunk has at most MaxChunkParts parts and MaxPrints fingerprints, of which FramePrints
	// travel in one frame. Unless the session is folded, it has at most MaxChunkBuckets buckets.
	MaxChunkBuckets = 256
	MaxChunkParts   = 10 << 10
	MaxPrints       = 1 << 20
	FramePrints     = 32 << 10
	maxChunks       = 1 << 20
	// MinFoldedDigests is the least number of digests in a SyncStart.
	MinFoldedDigests = 256
)

// Session is the ID of a session of anti-entropy. Each message of it has the ID.
type Session uint64

// InSession makes a message a SyncMessage.
func (s Session) InSession() Session { return s }

// SyncMessage is a message of a session.
type SyncMessage interface{ InSession() Session }

// Bits are numbered flags.
type Bits []byte

// NewBits returns room for n flags, none set.
func NewBits(n int) Bits { return make(Bits, (n+7)/8) }

// Has reports whether flag i is set.
func (b Bits) Has(i int) bool { return b[i/8]>>(i%8)&1 == 1 }

// Set sets flag i.
func (b Bits) Set(i int) { b[i/8] |= 1 << (i % 8) }

// All returns the numbers of the flags that are set.
func (b Bits) All() (set []int) {
	for i := range len(b) * 8 {
		if b.Has(i) {
			set = append(set, i)
		}
	}
	return set
}

// Differing returns the buckets in which two lists of digests differ.
func Differing(a, b []uint64) Bits {
	bits := NewBits(crdt.Buckets)
	for i := range a {
		if a[i] != b[i] {
			bits.Set(i)
		}
	}
	return bits
}

// Prints are fingerprints, or sums of them, of 48 bits each.
type Prints []byte

// Len returns how many there are.
func (p Prints) Len() int { return len(p) / printBytes }

// Append adds the low 48 bits of a fingerprint.
func (p Prints) Append(print uint64) Prints {
	return append(p, byte(print>>40), byte(print>>32), byte(print>>24), byte(print>>16), byte(print>>8), byte(print))
}

// At returns fingerprint i.
func (p Prints) At(i int) uint64 {
	b := p[i*printBytes:]
	return uint64(binary.BigEndian.Uint16(b))<<32 | uint64(binary.BigEndian.Uint32(b[2:]))
}

// Slice returns the fingerprints from one number up to another.
func (p Prints) Slice(from, to int) Prints { return p[from*printBytes : to*printBytes] }

// SyncStart opens a session of anti-entropy about one map.
type SyncStart struct {
	Session
	Map Map
	// Digests has one digest for each of the crdt.Buckets. For a member with CapFoldedDigests, it can instead have
	// a smaller power of two, each the sum of so many adjacent buckets. The session is then folded.
	Digests []uint64

	Progress crdt.Report // the sender's, when it made the digests
}

// Encode returns the frame.
func (s SyncStart) Encode(sender string) []byte {
	w := newFrame(KindSyncStart, sender, 7, 8*len(s.Digests)+1024)
	w.uint(uint64(s.Session))
	w.shape(s.Map)
	w.digests(s.Digests)
	w.report(s.Progress)
	return w.finish()
}

func decodeSyncStart(r *reader) SyncStart {
	s := SyncStart{Session: Session(r.uint()), Map: r.shape()}
	s.Digests, s.Progress = r.foldedDigests(), r.report()
	return s
}

// SyncWant answers a SyncStart: it names the buckets that differ.
type SyncWant struct {
	Session
	Buckets Bits // these differ
	Empty   Bits // of these, the ones in which the sender has no entry

	Progress crdt.Report // the sender's, when it made the digests
	// Size is the number of the sender's entries and tombstones. It is sent only in a folded session, whose
	// initiator sizes its chunks for the larger of the two stores.
	Size int
}

// Encode returns the frame.
func (s SyncWant) Encode(sender string) []byte {
	w := newFrame(KindSyncWant, sender, 4+optional(s.Size > 0), 2*bucketBitsBytes+1024)
	w.uint(uint64(s.Session))
	w.blob(s.Buckets)
	w.blob(s.Empty)
	w.report(s.Progress)
	if s.Size > 0 {
		w.number(s.Size)
	}
	return w.finish()
}

func decodeSyncWant(r *reader) SyncWant {
	s := SyncWant{Session: Session(r.uint()), Buckets: r.blob(bucketBitsBytes), Empty: r.blob(bucketBitsBytes), Progress: r.report()}
	if r.more() {
		s.Size = r.number(MaxRoom)
	}
	if r.end() == nil && (len(s.Buckets) != bucketBitsBytes || len(s.Empty) != bucketBitsBytes) {
		r.fail("%d and %d bytes of buckets", len(s.Buckets), len(s.Empty))
	}
	return s
}

// SyncParts has the sums of the parts of some buckets. It asks for the fingerprints in those
// parts whose sums differ.
type SyncParts struct {
	Session
	Chunk   int
	Buckets Bits
	Parts   int    // of each of them, a power of two
	Sums    Prints // bucket by bucket
}

// Encode returns the frame.
func (s SyncParts) Encode(sender string) []byte {
	w := newFrame(KindSyncParts, sender, 5, len(s.Sums)+bucketBitsBytes+512)
	w.uint(uint64(s.Session))
	w.number(s.Chunk)
	w.blob(s.Buckets)
	w.number(s.Parts)
	w.blob(s.Sums)
	return w.finish()
}

func decodeSyncParts(r *reader) SyncParts {
	s := SyncParts{Session: Session(r.uint()), Chunk: r.number(maxChunks), Buckets: r.blob(bucketBitsBytes),
		Parts: r.number(crdt.MaxParts), Sums: r.blob(printBytes * MaxChunkParts)}
	n := len(s.Buckets.All())
	if r.end() == nil && (len(s.Buckets) != bucketBitsBytes || n == 0 ||
		s.Parts == 0 || s.Parts&(s.Parts-1) != 0 || len(s.Sums) != n*s.Parts*printBytes) {
		r.fail("%d bytes of sums of %d parts of %d buckets", len(s.Sums), s.Parts, n)
	}
	return s
}

// SyncPrints answers a SyncParts: it has fingerprints of the entries in the parts that
// differ. If they do not fit one frame, several follow.
type SyncPrints struct {
	Session
	Chunk  int
	Parts  Bits // in the order of SyncParts.Sums: these differ
	Total  int  // fingerprints of the chunk
	At     int  // the number of the first one here
	Prints Prints
}

// Encode returns the frame.
func (s SyncPrints) Encode(sender string) []byte {
	w := newFrame(KindSyncPrints, sender, 6, len(s.Prints)+len(s.Parts)+512)
	w.uint(uint64(s.Session))
	w.number(s.Chunk)
	w.blob(s.Parts)
	w.number(s.Total)
	w.number(s.At)
	w.blob(s.Prints)
	return w.finish()
}

func decodeSyncPrints(r *reader) SyncPrints {
	s := SyncPrints{Session: Session(r.uint()), Chunk: r.number(maxChunks), Parts: r.blob(MaxChunkParts / 8),
		Total: r.number(MaxPrints), At: r.number(MaxPrints), Prints: r.blob(printBytes * FramePrints)}
	if n := s.Prints.Len(); r.end() == nil && (len(s.Prints)%printBytes != 0 || s.At%FramePrints != 0 ||
		n != min(FramePrints, s.Total-s.At) || n == 0 && s.Total > 0) {
		r.fail("%d bytes of fingerprints from %d of %d", len(s.Prints), s.At, s.Total)
	}
	return s
}

// SyncLack says which of the chunk's entries the sender lacks. It also says how new those
// entries are that only the sender has, so that the other side does not send older ones.
type SyncLack struct {
	Session
	Chunk int
	Lacks Bits
	Newer []byte // as AddNewer writes it
}

// hintBytes is a hash of the key (keyHint) and Timestamp.Wall, big endian.
const hintBytes = 8 + 8

// keyHint is a hash of the key (FNV-1a), salted by the session so that a collision does not
// last. It is part of the protocol.
func keyHint(key []byte, session Session) uint64 {
	h := uint64(session) ^ 0xcbf29ce484222325
	for _, b := range key {
		h = (h ^ uint64(b)) * 0x100000001b3
	}
	return h
}

// AddNewer adds an entry that only the sender has. It leaves out what does not fit.
func (s *SyncLack) AddNewer(e crdt.Entry) {
	if len(s.Newer) < hintBytes*FramePrints {
		s.Newer = binary.BigEndian.AppendUint64(s.Newer, keyHint(e.Key, s.Session))
		s.Newer = binary.BigEndian.AppendUint64(s.Newer, uint64(e.Version.Time.Wall))
	}
}

// Older returns a function that reports whether the sender has a newer entry of the same
// key. It is wrong if two keys collide, and right in the next session.
func (s SyncLack) Older() func(crdt.Entry) bool {
	newer := make(map[uint64]int64, len(s.Newer)/hintBytes)
	for hints := s.Newer; len(hints) > 0; hints = hints[hintBytes:] {
		newer[binary.BigEndian.Uint64(hints)] = int64(binary.BigEndian.Uint64(hints[8:]))
	}
	return func(e crdt.Entry) bool {
		wall, ok := newer[keyHint(e.Key, s.Session)]
		return ok && wall > e.Version.Time.Wall
	}
}

// Encode returns the frame.
func (s SyncLack) Encode(sender string) []byte {
	w := newFrame(KindSyncLack, sender, 4, len(s.Lacks)+len(s.Newer)+512)
	w.uint(uint64(s.Session))
	w.number(s.Chunk)
	w.blob(s.Lacks)
	w.blob(s.Newer)
	return w.finish()
}

func decodeSyncLack(r *reader) SyncLack {
	s := SyncLack{Session: Session(r.uint()), Chunk: r.number(maxChunks), Lacks: r.blob(MaxPrints / 8),
		Newer: r.blob(hintBytes * FramePrints)}
	if r.end() == nil && len(s.Newer)%hintBytes != 0 {
		r.fail("%d bytes of hints", len(s.Newer))
	}
	return s
}

// SyncChunk says that the entries which the other side lacked in a chunk are merged there.
type SyncChunk struct {
	Session
	Chunk int
}

// Encode returns the frame.
func (s SyncChunk) Encode(sender string) []byte {
	w := newFrame(KindSyncChunk, sender, 2, 512)
	w.uint(uint64(s.Session))
	w.number(s.Chunk)
	return w.finish()
}

// SyncEnd says that all that the sender sent in the session is merged.
type SyncEnd struct{ Session }

// Encode returns the frame.
func (s SyncEnd) Encode(sender string) []byte {
	w := newFrame(KindSyncEnd, sender, 1, 512)
	w.uint(uint64(s.Session))
	return w.finish()
}

// SyncRefuse refuses a session.
type SyncRefuse struct {
	Session
	Reason string
}

// Encode returns the frame. It cuts long reasons.
func (s SyncRefuse) Encode(sender string) []byte {
	w := newFrame(KindSyncRefuse, sender, 2, 1024)
	w.uint(uint64(s.Session))
	w.text(s.Reason[:min(len(s.Reason), maxReasonBytes)])
	return w.finish()
}
