package engine

import (
	"bytes"
	"hash/maphash"

	"github.com/mapgossip/mapgossip/crdt"
)

// Content is what a map holds for a key: a value, or nothing.
type Content struct {
	Present bool
	Value   []byte
}

// Element returns the Content of a key that has a value.
func Element(value []byte) Content { return Content{true, value} }

// ContentOf returns what a kernel map holds for a key once e has been written to it.
func ContentOf(e crdt.Entry) Content { return Content{Present: !e.Deleted, Value: e.Value} }

func (c Content) Equal(d Content) bool {
	return c.Present == d.Present && bytes.Equal(c.Value, d.Value)
}

func (c Content) Clone() Content { return Content{c.Present, bytes.Clone(c.Value)} }

// A Fingerprint stands for a Content where storing the value would cost too much. Its seed never leaves
// the process, so two contents collide with a probability of 2^-54, and no peer can raise that. No
// content has the Fingerprint 0.
type Fingerprint uint64

// These are the two lowest bits of a Fingerprint. A cell uses the next ones.
const (
	present Fingerprint = 1 // This bit is set for each value.
	Absent  Fingerprint = 2 // This is the Fingerprint of a key that is not there.
)

// A Filter appends some bytes of a value to dst. A nil Filter stands for all bytes.
type Filter func(dst, value []byte) []byte

// Values compares contents. Set the filters before the first event.
type Values struct {
	// Stored selects the bytes that a kernel map must get. With such a Filter, a program that writes
	// the same bytes again changes nothing.
	Stored Filter
	// Relevant selects those of the Stored bytes whose change must be replicated.
	Relevant Filter

	seed    maphash.Seed
	scratch [2][]byte
}

// Same reports whether two contents are equal in the Relevant bytes.
func (v *Values) Same(a, b Content) bool { return v.EqualBy(v.Relevant, a, b) }

// Holds reports whether the kernel map needs no write to go from one content to the other.
func (v *Values) Holds(a, b Content) bool { return v.EqualBy(v.Stored, a, b) }

// EqualBy reports whether two contents are equal in the bytes of a Filter.
func (v *Values) EqualBy(f Filter, a, b Content) bool {
	if a.Equal(b) {
		return true
	}
	if f == nil || a.Present != b.Present {
		return false
	}
	return bytes.Equal(v.filter(f, a, 0), v.filter(f, b, 1))
}

// Fingerprint returns equal results for two contents of which Same is true.
func (v *Values) Fingerprint(c Content) Fingerprint { return v.FingerprintBy(v.Relevant, c) }

// FingerprintBy returns the Fingerprint of the bytes of a Filter.
func (v *Values) FingerprintBy(f Filter, c Content) Fingerprint {
	if !c.Present {
		return Absent
	}
	hash := Fingerprint(maphash.Bytes(v.seed, v.filter(f, c, 0)))
	return hash&^(Fingerprint(stateBits)|Absent) | present
}

// filter returns the bytes that f selects. They lie in the scratch buffer with the given index.
func (v *Values) filter(f Filter, c Content, scratch int) []byte {
	if f == nil || !c.Present {
		return c.Value
	}
	v.scratch[scratch] = f(v.scratch[scratch][:0], c.Value)
	return v.scratch[scratch]
}
