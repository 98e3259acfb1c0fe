package state

import (
	"encoding/binary"
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
)

// pageRecords is small, because a record that changes its size moves the later ones of its page.
const pageRecords = 64

// records is a list of entries that takes less memory than a store of them. A record is:
//
//	1 byte    Standing, with the Note
//	1 byte    1 for a tombstone
//	12 bytes  timestamp
//	n bytes   position in members, and length of the key, as uvarints
//	n bytes   key and value
type records struct {
	pages   []*recordPage
	count   int
	members []string
	numbers map[string]int // numbers has the positions in members.
	scratch []byte
}

const recordHead = 2 + crdt.TimestampBytes

// recordPage has record i at data[starts[i]:starts[i+1]].
type recordPage struct {
	data   []byte
	starts [pageRecords + 1]uint32
}

func (r *records) bytes(number int) []byte {
	p := r.pages[number/pageRecords]
	i := number % pageRecords
	return slices.Clip(p.data[p.starts[i]:p.starts[i+1]])
}

func (r *records) standing(number int) Standing {
	s, _ := Standing(r.bytes(number)[0]).split()
	return s
}

func (r *records) note(number int) Note {
	_, n := Standing(r.bytes(number)[0]).split()
	return n
}

// entry decodes a record. Key and Value are valid until the next call of set.
func (r *records) entry(number int) (e crdt.Entry) {
	b := r.bytes(number)
	e.Deleted = b[1] == 1
	e.Version.Time, _ = crdt.ParseTimestamp(b[2:recordHead]) // The loader has parsed this timestamp before.
	member, n := binary.Uvarint(b[recordHead:])
	keyBytes, k := binary.Uvarint(b[recordHead+n:])
	b = b[recordHead+n+k:]
	e.Version.Member = r.members[member]
	e.Key = b[:keyBytes:keyBytes]
	e.Value = b[keyBytes:]
	return e
}

// set replaces a record by a copy of e, or appends that copy if number is r.count.
func (r *records) set(number int, e crdt.Entry, standing Standing) {
	b := r.encode(e, standing)
	if number/pageRecords == len(r.pages) {
		r.pages = append(r.pages, &recordPage{data: make([]byte, 0, pageRecords*len(b))})
	}
	r.count = max(r.count, number+1)
	p := r.pages[number/pageRecords]
	i := number % pageRecords
	from, to := int(p.starts[i]), int(p.starts[i+1])
	p.data = slices.Replace(p.data, from, to, b...)
	for later := i + 1; later <= pageRecords; later++ {
		p.starts[later] += uint32(len(b) - (to - from))
	}
	// A full page releases spare capacity, such as that of deleted values.
	if number/pageRecords < r.count/pageRecords && len(p.data) < cap(p.data)/4*3 {
		p.data = slices.Clone(p.data)
	}
}

// encode returns the record of an entry, which is valid until the next call.
func (r *records) encode(e crdt.Entry, standing Standing) []byte {
	member, known := r.numbers[e.Version.Member]
	if !known {
		member = len(r.members)
		r.members = append(r.members, e.Version.Member)
		r.numbers[e.Version.Member] = member
	}
	b := append(r.scratch[:0], byte(standing), 0)
	if e.Deleted {
		b[1] = 1
	}
	b = e.Version.Time.AppendBinary(b)
	b = binary.AppendUvarint(b, uint64(member))
	b = binary.AppendUvarint(b, uint64(len(e.Key)))
	r.scratch = append(append(b, e.Key...), e.Value...)
	return r.scratch
}

// releaseBefore drops the page that precedes a record's page.
func (r *records) releaseBefore(number int) {
	if number >= pageRecords {
		r.pages[number/pageRecords-1] = nil
	}
}
