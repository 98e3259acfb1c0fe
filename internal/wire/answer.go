package wire

import (
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

// This file has the bodies of asks and of their answers. Each decoder's error wraps
// ErrMalformed, and what it returns may refer to the body.

// Copy is what a member holds of one key.
type Copy struct {
	Known            bool // there is an Entry
	Entry            crdt.Entry
	Pending, Evicted bool // the kernel map does not have it yet, or evicted it
	Kernel           KernelValue
}

// KernelValue is what a kernel map holds for a key.
type KernelValue struct {
	Read    bool // else nothing is known of it
	Present bool
	Value   []byte
}

// EncodeCopyAsk returns the body of an AskCopy.
func EncodeCopyAsk(mapName string, key []byte) []byte {
	w := newBody(2, len(key)+MaxMapNameBytes+16)
	w.text(mapName)
	w.blob(key)
	return w.body()
}

// DecodeCopyAsk is the reverse of EncodeCopyAsk.
func DecodeCopyAsk(body []byte) (mapName string, key []byte, err error) {
	err = openBody(body, 2, func(r *reader) { mapName, key = r.text(MaxMapNameBytes), r.blob(MaxEntryBytes) })
	return mapName, key, err
}

// Encode returns the body of an answer. It leaves out the key, and the kernel's value if it
// does not fit a frame together with the entry's.
func (c Copy) Encode() []byte {
	kernel, size := c.Kernel, len(c.Entry.Value)+len(c.Kernel.Value)+1024
	if size > MaxFrameBytes {
		kernel = KernelValue{}
	}
	w := newBody(10, size)
	w.flag(c.Known)
	w.flag(c.Entry.Deleted)
	w.blob(c.Entry.Value)
	w.blob(c.Entry.Version.Time.AppendBinary(nil))
	w.text(c.Entry.Version.Member)
	w.flag(c.Pending)
	w.flag(c.Evicted)
	w.flag(kernel.Read)
	w.flag(kernel.Present)
	w.blob(kernel.Value)
	return w.body()
}

// DecodeCopy decodes the copy of a key.
func DecodeCopy(body, key []byte) (Copy, error) {
	return readBody(body, 10, func(r *reader, c *Copy) {
		c.Known = r.flag()
		c.Entry.Deleted = r.flag()
		c.Entry.Value = r.blob(MaxEntryBytes)
		if stamp := r.blob(timestampBytes); r.err == nil {
			t, err := crdt.ParseTimestamp(stamp)
			if err != nil {
				r.fail("timestamp: %v", err)
			}
			c.Entry.Version.Time = t
		}
		c.Entry.Version.Member = r.text(MaxNodeBytes)
		c.Pending, c.Evicted = r.flag(), r.flag()
		c.Kernel = KernelValue{Read: r.flag(), Present: r.flag(), Value: r.blob(MaxEntryBytes)}
		if c.Known && !Printable(c.Entry.Version.Member) {
			r.fail("origin %q", c.Entry.Version.Member)
		}
		if c.Known {
			c.Entry.Key = key
		} else {
			c.Entry = crdt.Entry{}
		}
	})
}

// States of a member.
const (
	Alive   = "alive"
	Suspect = "suspect"
	Dead    = "dead"
	Left    = "left"
)

// MaxViewed bounds the members of a View.
const MaxViewed = 1 << 16

// View is a member's view of its maps and of the other members.
type View struct {
	Maps    []MapView
	Members []MemberView
}

// MapView is one map of a View.
type MapView struct {
	Name       string
	Digest     crdt.Digest
	Entries    int
	Tombstones int
	Pending    int // entries that the kernel map does not have yet

	// NoticeDelay is how long the member takes to notice a new element, or 0 if unknown.
	NoticeDelay time.Duration
}

// MemberView is one other member of a View.
type MemberView struct {
	Node     string
	State    string // Alive and so on
	InSync   bool
	LastSync time.Time // zero: never
}

// Encode returns the body of an answer.
func (v View) Encode() []byte {
	w := newBody(2, 64*(len(v.Maps)+len(v.Members))+64)
	w.array(len(v.Maps))
	for _, m := range v.Maps {
		delay := m.NoticeDelay > 0
		w.array(5 + optional(delay))
		w.text(m.Name)
		w.blob(m.Digest[:])
		w.number(m.Entries)
		w.number(m.Tombstones)
		w.number(m.Pending)
		if delay {
			w.int(int64(m.NoticeDelay))
		}
	}
	w.array(len(v.Members))
	for _, m := range v.Members {
		w.array(4)
		w.text(m.Node)
		w.text(m.State)
		w.flag(m.InSync)
		var sync int64
		if !m.LastSync.IsZero() {
			sync = m.LastSync.UnixNano()
		}
		w.int(sync)
	}
	return w.body()
}

// DecodeView is the reverse of View.Encode.
func DecodeView(body []byte) (View, error) {
	const most = 1 << 40
	return readBody(body, 2, func(r *reader, v *View) {
		r.list(MaxMaps, func() {
			r.record(5, func() {
				m := MapView{Name: r.name(MaxMapNameBytes), Digest: r.digest()}
				m.Entries, m.Tombstones, m.Pending = r.number(most), r.number(most), r.number(most)
				if r.more() {
					m.NoticeDelay = time.Duration(max(0, r.int()))
				}
				v.Maps = append(v.Maps, m)
			})
		})
		r.list(MaxViewed, func() {
			r.record(4, func() {
				m := MemberView{Node: r.name(MaxNodeBytes), State: r.text(16), InSync: r.flag()}
				if sync := r.int(); sync != 0 {
					m.LastSync = time.Unix(0, sync).UTC()
				}
				if !slices.Contains([]string{Alive, Suspect, Dead, Left}, m.State) {
					r.fail("state %q of a member", m.State)
				}
				v.Members = append(v.Members, m)
			})
		})
	})
}

// Holdings is what the maps of a member hold at one moment.
type Holdings struct {
	Maps    []Holding
	Lacking []string // see State.Lacking
}

// Holding is one map of Holdings.
type Holding struct {
	Name    string
	Digest  crdt.Digest
	Missing Missing
}

// Missing counts entries that a member knows and that its kernel map should hold and does
// not. The zero Missing: it holds all.
type Missing struct {
	Waiting    int // the kernel did not take them, their time is too far ahead, or it is in doubt what the kernel has
	Evicted    int // by the kernel, to make room in an LRU map
	Unresolved int // they wait for a row that no host is known to use
}

// Encode returns the body of an answer.
func (h Holdings) Encode() []byte {
	w := newBody(2, 64*(len(h.Maps)+len(h.Lacking))+16)
	w.array(len(h.Maps))
	for _, m := range h.Maps {
		unresolved := m.Missing.Unresolved > 0
		w.array(4 + optional(unresolved))
		w.text(m.Name)
		w.blob(m.Digest[:])
		w.number(m.Missing.Waiting)
		w.number(m.Missing.Evicted)
		if unresolved {
			w.number(m.Missing.Unresolved)
		}
	}
	w.texts(h.Lacking)
	return w.body()
}

// DecodeHoldings is the reverse of Holdings.Encode.
func DecodeHoldings(body []byte) (Holdings, error) {
	return readBody(body, 2, func(r *reader, h *Holdings) {
		r.list(MaxMaps, func() {
			r.record(4, func() {
				m := Holding{Name: r.name(MaxMapNameBytes), Digest: r.digest()}
				m.Missing = Missing{Waiting: r.number(MaxRoom), Evicted: r.number(MaxRoom)}
				if r.more() {
					m.Missing.Unresolved = r.number(MaxRoom)
				}
				h.Maps = append(h.Maps, m)
			})
		})
		r.list(MaxMaps, func() { h.Lacking = append(h.Lacking, r.name(MaxMapNameBytes)) })
	})
}

const (
	// FingerprintBytes is the length of a key's fingerprint. It travels in hexadecimal.
	FingerprintBytes = 8
	maxKeys          = 4096 // of one member
)

// KeyState is the keys of one member.
type KeyState struct {
	Keys    []string // fingerprints, the one that encrypts first
	Kept    bool     // in the member's keyring file
	Problem string   // why the change was not made or not kept; empty: it was
}

// EncodeKeyAsk returns the body of an AskInstallKey (a key), an AskUseKey or an
// AskRemoveKey (a fingerprint).
func EncodeKeyAsk(key []byte) []byte {
	w := newBody(1, len(key)+16)
	w.blob(key)
	return w.body()
}

// DecodeKeyAsk is the reverse of EncodeKeyAsk.
func DecodeKeyAsk(body []byte) (key []byte, err error) {
	err = openBody(body, 1, func(r *reader) { key = r.blob(maxReasonBytes) })
	return key, err
}

// Encode returns the body of an answer.
func (s KeyState) Encode() []byte {
	w := newBody(3, 32*len(s.Keys)+2*maxReasonBytes)
	w.flag(s.Kept)
	w.text(s.Problem[:min(len(s.Problem), maxReasonBytes)])
	w.texts(s.Keys[:min(len(s.Keys), maxKeys)])
	return w.body()
}

// DecodeKeyState is the reverse of KeyState.Encode.
func DecodeKeyState(body []byte) (KeyState, error) {
	return readBody(body, 3, func(r *reader, s *KeyState) {
		s.Kept, s.Problem = r.flag(), Readable(r.text(maxReasonBytes))
		r.list(maxKeys, func() {
			k := r.text(2 * FingerprintBytes)
			if b, err := hex.DecodeString(k); err != nil || len(b) != FingerprintBytes {
				r.fail("fingerprint %q", k)
			}
			s.Keys = append(s.Keys, k)
		})
	})
}

// EncodeBucketsAsk returns the body of an AskBuckets.
func EncodeBucketsAsk(m Map) []byte {
	w := newBody(4, 512)
	w.shape(m)
	return w.body()
}

// DecodeBucketsAsk is the reverse of EncodeBucketsAsk.
func DecodeBucketsAsk(body []byte) (Map, error) {
	return readBody(body, 4, func(r *reader, m *Map) { *m = r.shape() })
}

// EncodeBuckets returns the answer to an AskBuckets: crdt.Buckets digests.
func EncodeBuckets(digests []uint64) []byte {
	w := newBody(1, 8*len(digests)+16)
	w.digests(digests)
	return w.body()
}

// DecodeBuckets is the reverse of EncodeBuckets.
func DecodeBuckets(body []byte) (digests []uint64, err error) {
	err = openBody(body, 1, func(r *reader) { digests = r.digests() })
	return digests, err
}

func (w *writer) digests(digests []uint64) {
	packed := make([]byte, 0, 8*len(digests))
	for _, d := range digests {
		packed = binary.BigEndian.AppendUint64(packed, d)
	}
	w.blob(packed)
}

func (r *reader) digest() (d crdt.Digest) {
	if b := r.blob(len(d)); copy(d[:], b) < len(d) {
		r.fail("digest of %d bytes", len(b))
	}
	return d
}

func (r *reader) digests() []uint64 {
	digests := r.foldedDigests()
	if len(digests) != crdt.Buckets {
		r.fail("%d bucket digests", len(digests))
		return nil
	}
	return digests
}

// foldedDigests reads a power of two of digests, from MinFoldedDigests to crdt.Buckets.
func (r *reader) foldedDigests() []uint64 {
	packed := r.blob(8 * crdt.Buckets)
	if n := len(packed); n < 8*MinFoldedDigests || n&(n-1) != 0 {
		r.fail("%d bytes of bucket digests", n)
		return nil
	}
	digests := make([]uint64, len(packed)/8)
	for i := range digests {
		digests[i] = binary.BigEndian.Uint64(packed[8*i:])
	}
	return digests
}

// EncodeBucketAsk returns the body of an AskBucket: which bucket, and from which slot
// of the other member's store on.
func EncodeBucketAsk(mapName string, bucket int, from crdt.Slot) []byte {
	w := newBody(3, 512)
	w.text(mapName)
	w.number(bucket)
	w.uint(uint64(from))
	return w.body()
}

// DecodeBucketAsk is the reverse of EncodeBucketAsk.
func DecodeBucketAsk(body []byte) (mapName string, bucket int, from crdt.Slot, err error) {
	err = openBody(body, 3, func(r *reader) {
		mapName, bucket, from = r.text(MaxMapNameBytes), r.number(crdt.Buckets-1), crdt.Slot(r.number(math.MaxUint32))
	})
	return mapName, bucket, from, err
}

// BucketChunk is some entries of one bucket of another member's map.
type BucketChunk struct {
	Entries []crdt.Entry
	Floor   int64     // the member's: it has no tombstones up to this time
	Next    crdt.Slot // of the member's store: where to go on
	More    bool      // there are more entries

	pending, evicted Bits // by the number of the entry
}

// Lacks reports whether the member's kernel map does not have the entry yet, or
// evicted it.
func (b *BucketChunk) Lacks(i int) (pending, evicted bool) { return b.pending.Has(i), b.evicted.Has(i) }

// Mark sets what Lacks returns for entry i. Call it for each entry, in order.
func (b *BucketChunk) Mark(i int, pending, evicted bool) {
	if i%8 == 0 {
		b.pending, b.evicted = append(b.pending, 0), append(b.evicted, 0)
	}
	if pending {
		b.pending.Set(i)
	}
	if evicted {
		b.evicted.Set(i)
	}
}

// Encode returns the body of an answer. batch is a frame with the entries, empty for none.
func (b *BucketChunk) Encode(batch []byte) []byte {
	w := newBody(6, len(batch)+2*len(b.pending)+128)
	w.int(b.Floor)
	w.uint(uint64(b.Next))
	w.flag(b.More)
	w.blob(b.pending)
	w.blob(b.evicted)
	w.blob(batch)
	return w.body()
}

// DecodeBucketChunk decodes entries of that bucket of the map.
func DecodeBucketChunk(body []byte, spec *Map, bucket int) (BucketChunk, error) {
	var b BucketChunk
	var frame []byte
	if err := openBody(body, 6, func(r *reader) {
		b.Floor, b.Next, b.More = r.int(), crdt.Slot(r.number(math.MaxUint32)), r.flag()
		b.pending, b.evicted = r.blob(MaxFrameBytes), r.blob(MaxFrameBytes)
		frame = r.blob(MaxFrameBytes)
	}); err != nil {
		return BucketChunk{}, err
	}
	if len(frame) > 0 {
		d := new(Decoder)
		f, err := d.Open(frame)
		if err != nil {
			return BucketChunk{}, err
		}
		message, err := d.Decode(f)
		if err != nil {
			return BucketChunk{}, err
		}
		got, ok := message.(*Batch)
		if !ok {
			return BucketChunk{}, fmt.Errorf("%w: no batch but kind %d", ErrMalformed, f.Kind)
		}
		if got.Name != spec.Name || !got.SameShape(*spec) {
			return BucketChunk{}, fmt.Errorf("%w: entries of map %s (%s)", ErrMalformed, Readable(got.Name), Readable(got.Shape()))
		}
		b.Entries = got.Entries
	}
	if n := (len(b.Entries) + 7) / 8; len(b.pending) != n || len(b.evicted) != n {
		return BucketChunk{}, fmt.Errorf("%w: %d and %d bytes of marks for %d entries", ErrMalformed, len(b.pending), len(b.evicted), len(b.Entries))
	}
	for _, e := range b.Entries {
		if crdt.BucketOf(e.Key) != bucket || !Printable(e.Version.Member) {
			return BucketChunk{}, fmt.Errorf("%w: an entry of another bucket, or without an origin", ErrMalformed)
		}
	}
	return b, nil
}

// EncodeRemoveAsk returns the body of an AskRemove.
func EncodeRemoveAsk(node string) []byte {
	w := newBody(1, len(node)+16)
	w.text(node)
	return w.body()
}

// DecodeRemoveAsk is the reverse of EncodeRemoveAsk.
func DecodeRemoveAsk(body []byte) (node string, err error) {
	err = openBody(body, 1, func(r *reader) { node = r.text(MaxNodeBytes) })
	return node, err
}

// EncodeNothing returns the body of an answer that has nothing to say.
func EncodeNothing() []byte { return newBody(0, 1).body() }

// DecodeNothing is the reverse of EncodeNothing.
func DecodeNothing(body []byte) (struct{}, error) {
	return struct{}{}, openBody(body, 0, func(*reader) {})
}
