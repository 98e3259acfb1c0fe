package reconcile

import (
	"bytes"
	"hash/maphash"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

// Content is what a map holds for a key: a value, or nothing.
type Content struct {
	Present bool
	Value   []byte
}

func (c Content) Equal(d Content) bool {
	return c.Present == d.Present && bytes.Equal(c.Value, d.Value)
}

func (c Content) Clone() Content {
	return Content{c.Present, bytes.Clone(c.Value)}
}

// contentOf returns what a kernel map holds for a key once e has been written to it.
func contentOf(e crdt.Entry) Content {
	return Content{Present: !e.Deleted, Value: e.Value}
}

// A fingerprint is a hash that stands for a Content where storing the value would cost too much.
// Its seed is random and never leaves the process. So two contents collide with a probability of
// 2^-51, and no peer can raise that. No content has the fingerprint 0, which means "none".
type fingerprint uint64

// These are the two lowest bits of a fingerprint. The bits of allFlags, above them, are 0 in every
// fingerprint, so that waitCell can use them.
const (
	presence fingerprint = 1 // set in the fingerprint of each value
	absence  fingerprint = 2 // the fingerprint of a key that is not there
)

func (c Content) fingerprint(seed maphash.Seed) fingerprint {
	if !c.Present {
		return absence
	}
	return fingerprint(maphash.Bytes(seed, c.Value))&^(fingerprint(allFlags)|absence) | presence
}

// Values says which bytes of a map's values are relevant. With the zero Values, all bytes are, and
// each write is a change.
//
// There are two comparisons. The method Same asks whether going from one content to another is a
// change that must be replicated. The method holds asks whether the kernel map needs a write to get
// there. For example, with Options.Refresh, two values that differ only in the time of the last
// packet are the same, but the kernel map must still get the newer one.
type Values struct {
	// AppendLocal appends the local fields of a value, and AppendCounts its counters. AppendInserted
	// appends the local fields of the element that the agent inserts for an entry's value. All three
	// are nil if the values have no fields.
	AppendLocal, AppendCounts, AppendInserted func(dst, value []byte) []byte
	// WithTimes returns a copy of a value with the time fields of another one. It is nil without fields.
	WithTimes func(value, times []byte) []byte
	// HasLocalBits says that a program stores relevant bits again whenever it changes local ones.
	HasLocalBits bool
	// HasInitial says that some local bytes start with the writer's, see initial.go.
	HasInitial bool

	normal    func(dst, value []byte) []byte
	steady    func(dst, value []byte) []byte
	later     func(a, b []byte) (int64, time.Duration)
	refreshed bool // the use of an element gives it new versions (Options.Refresh)
	seed      maphash.Seed
	scratch   [2][]byte // buffers for reduce
}

// SetNormal says which bytes of a value are relevant. A kernel map may be unable to hold all that
// an entry says, or may hold more than other members need.
//
// normal appends the relevant bytes of a value to dst. Two values are the same if normal gives the
// same bytes for both, and a program that writes the same value again changes nothing. If normal is
// nil, all bytes are relevant, and each write is a change.
//
// steady is used with Options.Refresh. It works like normal, but also leaves out the fields that
// change whenever a program uses the element. Two values that differ only in those fields are the
// same, too, but the kernel map must still get the newer value. steady is nil if normal already
// leaves out all those fields.
//
// later must be set if steady is. It compares the time fields of the values a and b. Of the fields
// in which a is later, it returns the latest wall time, and by how much that time is ahead of b's.
// It returns 0 if there is no such field. A nil b has no times.
//
// Call SetNormal before the first event.
func (v *Values) SetNormal(normal, steady func(dst, value []byte) []byte, later func(a, b []byte) (int64, time.Duration)) {
	v.normal = normal
	v.steady = steady
	v.later = later
}

// Same reports whether two contents are equal in all bytes whose change must be replicated.
func (v *Values) Same(a, b Content) bool {
	return v.equalBy(v.counted(), a, b)
}

// fingerprint returns a fingerprint that is equal for two contents if Same is true of them.
func (v *Values) fingerprint(c Content) fingerprint {
	return Content{c.Present, v.reduce(v.counted(), c, 0)}.fingerprint(v.seed)
}

// holds reports whether the kernel map needs no write to go from one content to the other.
func (v *Values) holds(a, b Content) bool {
	return v.equalBy(v.normal, a, b)
}

// equalBy reports whether two contents are equal in the bytes that the given function selects.
// Scans mostly compare identical values, for which the function is not called.
func (v *Values) equalBy(to func(dst, value []byte) []byte, a, b Content) bool {
	if a.Equal(b) {
		return true
	}
	return to != nil && a.Present == b.Present && bytes.Equal(v.reduce(to, a, 0), v.reduce(to, b, 1))
}

// heldFingerprint returns a fingerprint that is equal for two contents if the kernel map needs no
// write to go from one to the other. It covers the time of the last packet, which the method
// fingerprint leaves out with Options.Refresh.
func (v *Values) heldFingerprint(c Content) fingerprint {
	return Content{c.Present, v.reduce(v.normal, c, 0)}.fingerprint(v.seed)
}

// hash returns a fingerprint of the fields that the given function selects. It returns 0 if these are
// all zeros, or if the function or the value is nil.
func (v *Values) hash(fields func(dst, value []byte) []byte, value []byte) fingerprint {
	if fields == nil || value == nil {
		return 0
	}
	selected := v.reduce(fields, Content{true, value}, 0)
	if !slices.ContainsFunc(selected, func(b byte) bool { return b != 0 }) {
		return 0
	}
	return Content{true, selected}.fingerprint(v.seed)
}

// counted returns the function that reduces a value to the bytes whose change must be replicated,
// or nil for all bytes.
func (v *Values) counted() func(dst, value []byte) []byte {
	if v.steady != nil && v.refreshed {
		return v.steady
	}
	return v.normal
}

// withoutTimes returns the function that reduces a value to its relevant bytes without its times, or nil
// for all bytes.
func (v *Values) withoutTimes() func(dst, value []byte) []byte {
	if v.steady != nil {
		return v.steady
	}
	return v.normal
}

// reduce returns the bytes of a content's value that the given function selects, or all bytes if
// the function is nil. Selected bytes lie in the scratch buffer with the given index.
func (v *Values) reduce(to func(dst, value []byte) []byte, c Content, scratch int) []byte {
	if to == nil || !c.Present {
		return c.Value
	}
	v.scratch[scratch] = to(v.scratch[scratch][:0], c.Value)
	return v.scratch[scratch]
}

// latest returns the latest wall time in the time fields of a value, or 0 if it has none.
func (v *Values) latest(value []byte) int64 {
	if v.later == nil {
		return 0
	}
	at, _ := v.later(value, nil)
	return at
}

// lead returns by how much the latest time field of a is later than the same field of b, or 0.
func (v *Values) lead(a, b []byte) time.Duration {
	if v.later == nil {
		return 0
	}
	_, by := v.later(a, b)
	return by
}

// differsOnlyInTimes reports whether two values are equal apart from their time fields, and neither
// is all zeros.
func (v *Values) differsOnlyInTimes(a, b Content) bool {
	haveTimes := v.steady != nil && !v.isZero(a) && !v.isZero(b)
	return haveTimes && v.equalBy(v.steady, a, b)
}

// isZero reports whether a content is absent, or all its relevant bytes are zero.
func (v *Values) isZero(c Content) bool {
	return !c.Present || !slices.ContainsFunc(v.reduce(v.counted(), c, 0), func(b byte) bool { return b != 0 })
}

// count returns how many of the contents have the fingerprint f.
func (v *Values) count(contents []Content, f fingerprint) (n int) {
	for _, c := range contents {
		if v.fingerprint(c) == f {
			n++
		}
	}
	return n
}

// untimed reports whether Options.Refresh is set and the values have no time fields. Packets then
// change only an element's local fields. The store lacks those fields, so each scan must remember
// them for comparison in the next scan.
func (v *Values) untimed() bool { return v.refreshed && v.steady == nil }
