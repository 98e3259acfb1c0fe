package state

import (
	"encoding/binary"
	"errors"
	"fmt"
	"strings"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/frame"
)

// errDamaged: a file does not hold what was written, or a file is missing. Open
// then ignores the whole directory.
var errDamaged = errors.New("cannot be used")

// ErrLaterVersion means that a later release wrote the directory, in a format
// that this one does not know.
var ErrLaterVersion = errors.New("a later release wrote the state directory")

// LaterVersion returns the error for a part of the state whose version is above
// the known one. It wraps ErrLaterVersion.
func LaterVersion(part string, version, known int) error {
	return fmt.Errorf("%w: %s version %d, and this release reads version %d. Nothing was changed: install that release again, or empty the directory to get all entries from the other members",
		ErrLaterVersion, part, version, known)
}

// A file is a sequence of frames, see package frame. A payload has its kind, and then the content.
const (
	kindHeader     = 'H' // first in a file: what the file is, and whose
	kindName       = 'N' // name of a map; entries refer to names by their order in the file, from 0
	kindEntry      = 'E' // a map's number as uvarint, then an entry as crdt encodes it
	kindWaiting    = 'W' // the same for an entry that the kernel refused
	kindOutlived   = 'O' // the same for an entry where the kernel held an older one, which follows
	kindMeta       = 'M' // data of the caller
	kindAllApplied = 'S' // the kernel held all entries before this frame
	kindFooter     = 'F' // last in a snapshot: the number of its entries, 8 bytes little endian
)

// writer builds the frames of one file in memory.
type writer struct {
	bytes []byte
	names map[string][]uint64 // the numbers of each map that the file names, by Note
	named uint64              // how many numbers the file has
}

// open starts a frame and returns its position. The caller appends the content
// to w.bytes and calls seal.
func (w *writer) open(kind byte) (start int) {
	start = len(w.bytes)
	w.bytes = append(w.bytes, 0, 0, 0, 0, 0, 0, 0, 0, kind)
	return start
}

func (w *writer) seal(start int) { frame.Seal(w.bytes[start:]) }

// number returns the number for a map's entries with a Note, and first names the map if necessary.
//
// A file can name a map several times, and an entry's Note says to which of these it refers. So a
// Note takes no space, and releases up to 0.9.0 read the entry and ignore its Note.
func (w *writer) number(mapName string, note Note) uint64 {
	numbers := w.names[mapName]
	for len(numbers) <= int(note) {
		numbers = append(numbers, w.named)
		w.names[mapName] = numbers
		w.named++
		start := w.open(kindName)
		w.bytes = append(w.bytes, mapName...)
		w.seal(start)
	}
	return numbers[note]
}

func (s Standing) kind() byte {
	return [...]byte{Applied: kindEntry, Waiting: kindWaiting, Outlived: kindOutlived}[s]
}

func (w *writer) entry(mapName string, e crdt.Entry, standing Standing) {
	standing, note := standing.split()
	number := w.number(mapName, note)
	start := w.open(standing.kind())
	w.bytes = binary.AppendUvarint(w.bytes, number)
	w.bytes = e.AppendBinary(w.bytes)
	w.seal(start)
}

func (w *writer) meta(b []byte) {
	start := w.open(kindMeta)
	w.bytes = append(w.bytes, b...)
	w.seal(start)
}

func (w *writer) allApplied() { w.seal(w.open(kindAllApplied)) }

func (w *writer) footer(entries uint64) {
	start := w.open(kindFooter)
	w.bytes = binary.LittleEndian.AppendUint64(w.bytes, entries)
	w.seal(start)
}

// torn reports whether b, which starts with no valid frame, looks like the end
// of a write that was cut short: no valid frame of usual size follows. If one
// follows, the file was damaged later.
func torn(b []byte) bool {
	const usual = 64 << 10
	for at := 1; at+frame.Head < len(b); at++ {
		if n := binary.LittleEndian.Uint32(b[at:]); n == 0 || n > usual {
			continue
		}
		switch b[at+frame.Head] {
		case kindHeader, kindName, kindEntry, kindWaiting, kindOutlived, kindMeta, kindAllApplied, kindFooter:
			if _, _, ok := frame.Cut(b[at:]); ok {
				return false
			}
		}
	}
	return true
}

// formatVersion is the only version that this release writes and reads.
const formatVersion = 1

const magic = "mapgossip state\n"

// Identity says whose state a directory holds.
type Identity struct {
	Node    string // the stable ID of the member
	Cluster string
}

// Values of header.file.
const (
	fileSnapshot = 'S'
	fileJournal  = 'J'
)

// Values of header.from: what a journal continues.
const (
	fromNothing  = 0 // there were no entries
	fromJournal  = 1 // the first bytes of an older journal
	fromSnapshot = 2 // only the snapshot of its own generation
)

// header is the first frame of each file: the kind of frame, magic, and
//
//	2 bytes   format version, little endian like all that follows
//	1 byte    file: snapshot or journal
//	8 bytes   generation
//	1 byte    from: what a journal continues
//	8 bytes   previous: generation of that journal
//	8 bytes   length: how many bytes of it count
//	n bytes   node ID, cluster name: each its length as an uvarint, then its bytes
type header struct {
	file       byte
	generation uint64
	from       byte
	previous   uint64
	length     uint64
	id         Identity
}

func (w *writer) header(h header) {
	start := w.open(kindHeader)
	b := append(w.bytes, magic...)
	b = binary.LittleEndian.AppendUint16(b, formatVersion)
	b = append(b, h.file)
	b = binary.LittleEndian.AppendUint64(b, h.generation)
	b = append(b, h.from)
	b = binary.LittleEndian.AppendUint64(b, h.previous)
	b = binary.LittleEndian.AppendUint64(b, h.length)
	for _, s := range []string{h.id.Node, h.id.Cluster} {
		b = binary.AppendUvarint(b, uint64(len(s)))
		b = append(b, s...)
	}
	w.bytes = b
	w.seal(start)
}

// parseHeader decodes the payload of a file's first frame. The error wraps
// errDamaged or ErrLaterVersion, and says what to do.
func parseHeader(payload []byte) (h header, err error) {
	b, ok := strings.CutPrefix(string(payload), string(kindHeader)+magic)
	if !ok || len(b) < 2 {
		return header{}, fmt.Errorf("not a file of mapgossip: %w", errDamaged)
	}
	fields := []byte(b)
	version := binary.LittleEndian.Uint16(fields)
	if version > formatVersion {
		return header{}, LaterVersion("its files have format", int(version), formatVersion)
	}
	if version != formatVersion || len(fields) < 28 {
		return header{}, fmt.Errorf("not a file of mapgossip: %w", errDamaged)
	}
	h.file = fields[2]
	h.generation = binary.LittleEndian.Uint64(fields[3:])
	h.from = fields[11]
	h.previous = binary.LittleEndian.Uint64(fields[12:])
	h.length = binary.LittleEndian.Uint64(fields[20:])
	rest := fields[28:]
	for _, s := range []*string{&h.id.Node, &h.id.Cluster} {
		n, k := binary.Uvarint(rest)
		if k <= 0 || n > uint64(len(rest)-k) {
			return header{}, fmt.Errorf("not a file of mapgossip: %w", errDamaged)
		}
		*s, rest = string(rest[k:k+int(n)]), rest[k+int(n):]
	}
	return h, nil
}

// errForeign is the error for the state of another member.
func errForeign(owner, id Identity) error {
	return fmt.Errorf("state of node %q in cluster %q, not of node %q in cluster %q; give each member a directory of its own: %w", owner.Node, owner.Cluster, id.Node, id.Cluster, errDamaged)
}

// check returns an error that wraps errDamaged if h belongs to another file or
// cluster. The node ID can change from one journal to the next, see Checks.Inherits.
func (h header) check(file byte, generation uint64, id Identity) error {
	switch {
	case h.id.Cluster != id.Cluster:
		return errForeign(h.id, id)
	case h.file != file || h.generation != generation || h.from > fromSnapshot:
		return fmt.Errorf("the file is not what its name says: %w", errDamaged)
	case h.from == fromJournal && h.previous >= generation:
		return fmt.Errorf("goes on from a later journal: %w", errDamaged)
	}
	return nil
}
