package crdt

import (
	"encoding/binary"
	"slices"
	"strings"
)

// A row is one Entry in one piece of memory. A merge into a large store mostly
// waits for memory, so everything that it needs lies together:
//
//	8 bytes   Timestamp.Wall; its sign bit marks a tombstone
//	4 bytes   Timestamp.Logical
//	4 bytes   number of the member in the roster
//	16 bytes  the entry's lanes: what it adds to digests
//	n bytes   the key
//	n bytes   the value, if the row is wide; if it is narrow,
//	4 bytes   number of a piece of the values slab; a tombstone has none
//
// Numbers are little endian. What follows the key is undefined in a tombstone.
//
// Wide rows are faster and save 4 bytes, but waste a value in each tombstone. So
// rows begin wide if values have at most inlineBytes, until narrowChunk changes them.
type row []byte

const (
	rowHead     = 32 // bytes before the key
	inlineBytes = 64 // longer values lie in the values slab
	tombstone   = 1 << 63

	valuePieceBytes = 4

	// Rows become narrow if more than one in tombstoneShare is a tombstone.
	tombstoneShare = 4

	noMember = 1<<32 - 1
)

func (r row) deleted() bool { return r[7]&0x80 != 0 }

func (r row) time() Timestamp {
	return Timestamp{
		Wall:    int64(binary.LittleEndian.Uint64(r) &^ tombstone),
		Logical: binary.LittleEndian.Uint32(r[8:]),
	}
}

func (r row) setTime(t Timestamp, deleted bool) {
	wall := uint64(t.Wall)
	if deleted {
		wall |= tombstone
	}
	binary.LittleEndian.PutUint64(r, wall)
	binary.LittleEndian.PutUint32(r[8:], t.Logical)
}

func (r row) member() uint32 { return binary.LittleEndian.Uint32(r[12:]) }

// unused reports whether the row's entry was removed.
func (r row) unused() bool { return r.member() == noMember }

func (r row) setMember(n uint32) { binary.LittleEndian.PutUint32(r[12:], n) }

func (r row) lanes() lanes {
	return lanes{binary.LittleEndian.Uint64(r[16:]), binary.LittleEndian.Uint64(r[24:])}
}

func (r row) setLanes(l lanes) {
	binary.LittleEndian.PutUint64(r[16:], l.a)
	binary.LittleEndian.PutUint64(r[24:], l.b)
}

// key returns the key, which has keyBytes, with no room to append.
func (r row) key(keyBytes int) []byte {
	return r[rowHead : rowHead+keyBytes : rowHead+keyBytes]
}

// valuePiece is defined for rows whose value lies in the values slab, and not
// for tombstones.
func (r row) valuePiece() uint32 { return binary.LittleEndian.Uint32(r[len(r)-valuePieceBytes:]) }

func (r row) setValuePiece(i uint32) { binary.LittleEndian.PutUint32(r[len(r)-valuePieceBytes:], i) }

// read loads r into the processor's caches, whose lines have 64 bytes.
func (r row) read() (sum byte) {
	for at := 0; at < len(r); at += 64 {
		sum += r[at]
	}
	return sum + r[len(r)-1]
}

func (s *Store) row(i uint32) row { return s.rows.at(i) }

// entry returns row i as an Entry, without copying.
func (s *Store) entry(i uint32) Entry {
	e, _ := s.At(Slot(i))
	return e
}

func (s *Store) version(r row) Version {
	return Version{Time: r.time(), Member: s.members.names[r.member()]}
}

// value returns the memory of the row's value. The row must not be a tombstone.
func (s *Store) value(r row) []byte {
	if s.wide(r) {
		return r[rowHead+s.keyBytes:]
	}
	return s.values.at(r.valuePiece())
}

// wide reports whether r has its value inline.
func (s *Store) wide(r row) bool { return len(r) == s.wideBytes }

// narrowChunk moves values out of the rows once tombstones make the store grow, because a tombstone needs no
// value. It runs before each allocation of a chunk, and converts only one old chunk, so that no merge takes long.
func (s *Store) narrowChunk() {
	narrowBytes := rowHead + s.keyBytes + valuePieceBytes
	if s.rows.width == s.wideBytes {
		if s.tombstones*tombstoneShare <= int(s.rows.next) || s.valueBytes < tombstoneShare*valuePieceBytes {
			return
		}
		s.rows.width, s.wideChunks = narrowBytes, len(s.rows.chunks)
	}
	if s.wideChunks == 0 {
		return
	}
	s.wideChunks--
	old, i := s.rows.chunks[s.wideChunks], uint32(s.wideChunks)<<s.rows.shift
	s.rows.chunks[s.wideChunks] = make([]byte, narrowBytes<<s.rows.shift)
	for was := range slices.Chunk(old, s.wideBytes) {
		r := s.row(i)
		if copy(r, was); !r.deleted() {
			r.setValuePiece(s.values.take())
			copy(s.value(r), s.value(was))
		}
		i++
	}
}

// add makes a row for a new key. Until write fills it, it is a tombstone that
// adds nothing to the digests.
func (s *Store) add(e *Entry) uint32 {
	if s.rows.full() {
		s.narrowChunk()
	}
	before := s.rows.next
	i := s.rows.take()
	if s.rows.next == before {
		s.unused--
	}
	r := s.row(i)
	copy(r.key(s.keyBytes), e.Key)
	r.setMember(s.members.take(e.Version.Member))
	r.setTime(Timestamp{}, true)
	r.setLanes(lanes{})
	s.tombstones++
	return i
}

// write replaces the entry in r by e, whose lanes are l. e may lie in this
// store.
func (s *Store) write(r row, e *Entry, l lanes) {
	// Release the old member last: it may be the same.
	if old := r.member(); s.members.names[old] != e.Version.Member {
		r.setMember(s.members.take(e.Version.Member))
		s.members.give(old)
	}
	switch was := r.deleted(); {
	case e.Deleted && !was:
		if !s.wide(r) {
			s.values.give(r.valuePiece())
		}
		s.tombstones++
	case !e.Deleted && was:
		if !s.wide(r) {
			r.setValuePiece(s.values.take())
		}
		s.tombstones--
	}
	r.setTime(e.Version.Time, e.Deleted)
	r.setLanes(l)
	if !e.Deleted {
		copy(s.value(r), e.Value)
	}
}

func (s *Store) lanesOf(e *Entry) lanes {
	s.scratch = e.AppendBinary(s.scratch[:0])
	return lanesOf(s.scratch)
}

// chunkBytes is the size of one allocation of a slab, unless a single piece is
// larger. A store of ten entries stays small, and a million pieces take some
// thousand allocations. 16 KiB is a size class of the Go allocator, so it
// rounds up little.
const chunkBytes = 16 << 10

// slab allocates pieces of width bytes, each identified by a number. Pieces do
// not move, and the slab returns no memory to the runtime. It holds no
// pointers, so the garbage collector has nothing to scan in a store of millions
// of entries.
type slab struct {
	width  int  // width is for new chunks; the length of a chunk gives the width of its pieces.
	shift  uint // a chunk has 1<<shift pieces
	chunks [][]byte
	next   uint32   // number of the first piece that was never taken
	free   []uint32 // pieces that were given back
}

func newSlab(width int) slab {
	s := slab{width: width}
	for max(1, width)<<(s.shift+1) <= chunkBytes {
		s.shift++
	}
	return s
}

// full reports whether take would allocate a chunk.
func (s *slab) full() bool { return len(s.free) == 0 && int(s.next>>s.shift) == len(s.chunks) }

// take returns the number of a piece. Its content is undefined.
func (s *slab) take() uint32 {
	if n := len(s.free); n > 0 {
		i := s.free[n-1]
		s.free = s.free[:n-1]
		return i
	}
	i := s.next
	s.next++
	if int(i>>s.shift) == len(s.chunks) {
		s.chunks = append(s.chunks, make([]byte, s.width<<s.shift))
	}
	return i
}

// give returns piece i to the slab.
func (s *slab) give(i uint32) { s.free = append(s.free, i) }

// at returns piece i, with no room to append.
func (s *slab) at(i uint32) []byte {
	chunk := s.chunks[i>>s.shift]
	width := len(chunk) >> s.shift
	from := int(i&(1<<s.shift-1)) * width
	return chunk[from : from+width : from+width]
}

// roster gives each member ID a number, so that an entry needs four bytes for
// it instead of a string. It counts the uses of each ID and forgets an ID
// without uses: a peer that invents IDs cannot make the roster larger than the
// number of entries.
type roster struct {
	names   []string
	uses    []uint32
	numbers map[string]uint32
	free    []uint32
	last    uint32 // number that take returned last: entries of one member often follow each other
}

// take returns the number of name and counts one use. It keeps a copy of name.
func (r *roster) take(name string) uint32 {
	if int(r.last) < len(r.names) && r.uses[r.last] > 0 && r.names[r.last] == name {
		r.uses[r.last]++
		return r.last
	}
	n, ok := r.numbers[name]
	if ok {
		r.last = n
		r.uses[n]++
		return n
	}
	name = strings.Clone(name)
	if last := len(r.free) - 1; last >= 0 {
		n, r.free = r.free[last], r.free[:last]
		r.names[n], r.uses[n] = name, 1
	} else {
		n = uint32(len(r.names))
		r.names, r.uses = append(r.names, name), append(r.uses, 1)
	}
	if r.numbers == nil {
		r.numbers = make(map[string]uint32)
	}
	r.numbers[name], r.last = n, n
	return n
}

// give ends one use of number n.
func (r *roster) give(n uint32) {
	if r.uses[n]--; r.uses[n] == 0 {
		delete(r.numbers, r.names[n])
		r.names[n] = ""
		r.free = append(r.free, n)
	}
}

// prefetchKeys is how many places Prefetch reads at once: enough to keep the
// processor's memory busy, few enough to fit into its first cache.
const prefetchKeys = 64

// Prefetch reads the memory that Merge, Get and Find will need for these keys,
// whether the store has them or not. It changes nothing. A large store does not
// fit into the processor's caches: Merge, Get and Find wait for memory once for
// each key, Prefetch waits for many keys at once.
//
// Call it with 64 to 256 keys, right before they are merged or looked up. With
// many more, the first ones have left the caches again. Prefetch does not read
// values of more than 64 bytes.
//
// It returns the slots that it has read, so that the caller can load what it keeps
// beside them. Rarely, one is of another key. They are valid until the next call.
func (s *Store) Prefetch(keys [][]byte) []Slot {
	s.likely = s.likely[:0]
	var buckets [prefetchKeys]*bucket
	var tags [prefetchKeys]uint32
	var sums [prefetchKeys]*uint64
	var read byte
	for len(keys) > 0 {
		n := min(len(keys), prefetchKeys)
		// Several loops, because a processor looks only a few instructions ahead:
		// there must be no hashing between two reads.
		for i, key := range keys[:n] {
			at, tag := s.place(key)
			buckets[i], tags[i] = &s.buckets[at], tag
			sums[i] = s.part(at, tag)
		}
		for i, b := range buckets[:n] {
			read += byte(b.cell(b.first(tags[i]))) + byte(*sums[i])
		}
		for i, b := range buckets[:n] {
			if row, found := b.tagged(tags[i]); found {
				s.likely = append(s.likely, Slot(row))
			}
		}
		keys = keys[n:]
	}
	s.PrefetchSlots(s.likely)
	s.prefetched += read
	return s.likely
}

// tagged returns the first row in b whose key has this tag. This is nearly
// always the row of the key.
func (b *bucket) tagged(tag uint32) (row uint32, found bool) {
	for at := b.first(tag); ; at = b.next(at) {
		switch cell := b.cell(at); {
		case cell == 0:
			return 0, false
		case uint32(cell>>32) == tag:
			return uint32(cell) - 1, true
		}
	}
}

// PrefetchSlots is Prefetch for the entries in some slots, before At reads them. Each must be below Slots.
func (s *Store) PrefetchSlots(slots []Slot) {
	var read byte
	for _, slot := range slots {
		read += s.row(uint32(slot)).read()
	}
	if s.rows.width < s.wideBytes { // Short values have left their rows.
		for _, slot := range slots {
			if r := s.row(uint32(slot)); !r.deleted() {
				read += row(s.value(r)).read()
			}
		}
	}
	s.prefetched = read
}
