package history

import (
	"encoding/binary"
	"errors"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/frame"
)

// Change says that the entry Is has replaced the entry Was on this member. If the member did not know
// the key, Was is a tombstone without a version. In Files, Is may lack its value, see Recorder.KeepNewValues.
type Change struct{ Was, Is *crdt.Entry }

// span is a period, with both ends. If it has a Member, it stands for that member's versions.
type span struct {
	Member string `msgpack:"m"`
	From   int64  `msgpack:"f"`
	To     int64  `msgpack:"t"`
}

// block has the changes of at most about a second. A frame has Changes, then the other fields in
// MessagePack, and then their length in 4 bytes, little endian.
type block struct {
	Arrived    int64    `msgpack:"a"` // Arrived is when the block was complete.
	KeyBytes   int      `msgpack:"k"`
	ValueBytes int      `msgpack:"v"`
	Members    []string `msgpack:"m"`
	Omitted    []span   `msgpack:"o,omitempty"` // Omitted has changes that arrived, and that the history lacks.
	Absence    *span    `msgpack:"b,omitempty"` // Absence is a period in which this member was out of touch.
	// Changes has the key, the new entry and the former entry of each change. An entry is its kind and,
	// unless that is kindUnknown, three varints and, for kindValue, the value. The varints are the wall time
	// minus that of the previous new entry, the logical time, and an index of Members. While the block
	// is written, frame.Head bytes come first.
	Changes []byte `msgpack:"-"`
}

// These are the kinds of an entry in a block.
const (
	kindUnknown = iota
	kindDeleted
	kindWritten // The entry is live, and the block lacks its value.
	kindValue
)

var errMalformed = errors.New("a block is malformed")

// encoder builds a block.
type encoder struct {
	block
	newValues bool              // See Recorder.KeepNewValues.
	numbers   map[string]uint64 // numbers has the indexes of Members.
	last      uint64            // last is the index that was used last.
	wall      int64             // wall is the time of the previous new entry.
}

func (e *encoder) add(c Change) {
	if e.Changes == nil {
		e.Changes = make([]byte, frame.Head, jobBytes)
	}
	e.Changes = append(e.Changes, c.Is.Key...)
	e.addEntry(c.Is, e.newValues)
	e.wall = c.Is.Version.Time.Wall
	e.addEntry(c.Was, true)
}

func (e *encoder) addEntry(entry *crdt.Entry, withValue bool) {
	v := &entry.Version
	if v.Member == "" {
		e.Changes = append(e.Changes, kindUnknown)
		return
	}
	kind, value := byte(kindValue), entry.Value
	if entry.Deleted {
		kind = kindDeleted
	} else if !withValue {
		kind, value = kindWritten, nil
	}
	b := append(e.Changes, kind)
	b = binary.AppendVarint(b, v.Time.Wall-e.wall)
	b = binary.AppendVarint(b, int64(v.Time.Logical))
	b = binary.AppendVarint(b, int64(e.number(v.Member)))
	e.Changes = append(b, value...)
}

func (e *encoder) number(member string) uint64 {
	if len(e.Members) > 0 && e.Members[e.last] == member {
		return e.last
	}
	n, known := e.numbers[member]
	if !known {
		if e.numbers == nil {
			e.numbers = make(map[string]uint64)
		}
		n = uint64(len(e.Members))
		e.numbers[member] = n
		e.Members = append(e.Members, member)
	}
	e.last = n
	return n
}

// omit notes that the block lacks a change with this version.
func (e *encoder) omit(v crdt.Version) {
	at := v.Time.Wall
	for i := range e.Omitted {
		if s := &e.Omitted[i]; s.Member == v.Member {
			s.From = min(s.From, at)
			s.To = max(s.To, at)
			return
		}
	}
	e.Omitted = append(e.Omitted, span{v.Member, at, at})
}

// take returns the block, and begins the next one.
func (e *encoder) take(now int64) block {
	b := e.block
	b.Arrived = now
	*e = encoder{block: block{KeyBytes: b.KeyBytes, ValueBytes: b.ValueBytes}, newValues: e.newValues}
	return b
}

func (b *block) isEmpty() bool {
	return len(b.Changes) <= frame.Head && len(b.Omitted) == 0 && b.Absence == nil
}

// framed returns the block as a file has it, in the memory of Changes.
func (b *block) framed() ([]byte, error) {
	fields, err := msgpack.Marshal(b)
	if err != nil {
		return nil, err
	}
	data := b.Changes
	if data == nil {
		data = make([]byte, frame.Head)
	}
	data = append(data, fields...)
	data = binary.LittleEndian.AppendUint32(data, uint32(len(fields)))
	frame.Seal(data)
	return data, nil
}

// parseBlock reads the payload of a frame.
func parseBlock(payload []byte) (*block, error) {
	end := len(payload) - 4
	if end < 0 {
		return nil, errMalformed
	}
	start := int64(end) - int64(binary.LittleEndian.Uint32(payload[end:]))
	if start < 0 {
		return nil, errMalformed
	}
	b := new(block)
	err := msgpack.Unmarshal(payload[start:end], b)
	b.Changes = payload[:start]
	return b, err
}

// decoder reads the changes of a block. After an error, it returns zeros.
type decoder struct {
	*block
	rest   []byte
	wall   int64
	broken bool
}

// each calls f with each change, whose memory is that of the block.
func (b *block) each(f func(Change)) error {
	d := decoder{block: b, rest: b.Changes}
	c := Change{new(crdt.Entry), new(crdt.Entry)}
	for len(d.rest) > 0 {
		key := d.bytes(b.KeyBytes)
		*c.Is = d.entry(key)
		d.wall = c.Is.Version.Time.Wall
		*c.Was = d.entry(key)
		lacksFormerValue := !c.Was.Deleted && c.Was.Value == nil
		if d.broken || c.Is.Version.Member == "" || lacksFormerValue {
			return errMalformed
		}
		f(c)
	}
	return nil
}

func (d *decoder) entry(key []byte) crdt.Entry {
	e := crdt.Entry{Key: key, Deleted: true}
	kind := d.bytes(1)
	if d.broken || kind[0] == kindUnknown {
		return e
	}
	e.Version.Time.Wall = d.wall + d.varint()
	e.Version.Time.Logical = uint32(d.varint())
	member := uint64(d.varint())
	if member >= uint64(len(d.Members)) || kind[0] > kindValue {
		d.broken = true
		return e
	}
	e.Version.Member = d.Members[member]
	e.Deleted = kind[0] == kindDeleted
	if kind[0] == kindValue {
		e.Value = d.bytes(d.ValueBytes)
	}
	return e
}

func (d *decoder) bytes(n int) []byte {
	if n < 0 || n > len(d.rest) {
		d.broken = true
		return nil
	}
	b := d.rest[:n:n]
	d.rest = d.rest[n:]
	return b
}

func (d *decoder) varint() int64 {
	number, n := binary.Varint(d.rest)
	if n <= 0 {
		d.broken = true
		return 0
	}
	d.rest = d.rest[n:]
	return number
}
