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

// contentOf returns what a kernel map holds for a key after e was written to it.
func contentOf(e crdt.Entry) Content {
	return Content{Present: !e.Deleted, Value: e.Value}
}

// A fingerprint stands for a Content where storing the value would cost too much. Its seed
// is random and never leaves the process. So two contents collide with a probability of
// 2^-51, and no peer can raise that. The zero fingerprint means none and equals that of no
// content.
type fingerprint uint64

// The bits of allFlags, above these two, are 0 in every fingerprint; waitCell uses them.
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

// Values says what counts of the values in a map. The zero Values: all bytes do, and each write
// is a change.
//
// Two contents can differ and still be the same: then one is no change of the other. Of two that are
// the same, the kernel map may still have to get the newer one: then it does not hold both.
type Values struct {
	// IsBlank reports whether the local fields of a value are as the agent inserts them. nil: they always are.
	IsBlank func(value []byte) bool

	normal    func(dst, value []byte) []byte
	steady    func(dst, value []byte) []byte
	later     func(a, b []byte) (int64, time.Duration)
	refreshed bool // Options.Refresh is set
	seed      maphash.Seed
	scratch   [2][]byte // for reduce
}

// SetNormal says what counts of a value, because a kernel map cannot hold all that an entry
// says, or holds more than other members want to know. normal appends it to dst. Two values
// are the same if normal makes the same bytes of them, and a program that writes the same
// value again changes nothing. nil: all bytes count, and each write is a change.
//
// steady is for Options.Refresh: it leaves out what changes whenever a program uses the
// element. Two values that differ in nothing else are the same, too, but the kernel map must
// still get the newer one. nil: normal leaves out all of that.
//
// later comes with steady. It returns the latest time (wall) in one value that is later than the same one
// in another, and by how much, or 0 if there is none. The other one may be nil: it has no times.
//
// Call it before the first event, or before Map.Rebind or Found.Reopened.
func (v *Values) SetNormal(normal, steady func(dst, value []byte) []byte, later func(a, b []byte) (int64, time.Duration)) {
	v.normal, v.steady, v.later = normal, steady, later
}

// Same reports whether two contents are the same: one is no change of the other.
func (v *Values) Same(a, b Content) bool {
	return v.equalBy(v.counted(), a, b)
}

// fingerprint returns the same for contents that are the same.
func (v *Values) fingerprint(c Content) fingerprint {
	return Content{c.Present, v.reduce(v.counted(), c, 0)}.fingerprint(v.seed)
}

// holds reports whether the kernel map needs no write to go from one content to the other.
func (v *Values) holds(a, b Content) bool {
	return v.equalBy(v.normal, a, b)
}

// equalBy reports whether two contents reduce to the same. Scans mostly compare equal bytes, which need no reducing.
func (v *Values) equalBy(to func(dst, value []byte) []byte, a, b Content) bool {
	return a.Equal(b) || to != nil && a.Present == b.Present && bytes.Equal(v.reduce(to, a, 0), v.reduce(to, b, 1))
}

// heldFingerprint returns the same for contents of which one needs no write after the other.
func (v *Values) heldFingerprint(c Content) fingerprint {
	return Content{c.Present, v.reduce(v.normal, c, 0)}.fingerprint(v.seed)
}

// whole returns the same for equal contents only.
func (v *Values) whole(c Content) fingerprint { return c.fingerprint(v.seed) }

// counted returns what reduces a value to what counts as a change.
func (v *Values) counted() func(dst, value []byte) []byte {
	if v.steady != nil && v.refreshed {
		return v.steady
	}
	return v.normal
}

// reduce returns what counts of a value, in one of the scratch buffers.
func (v *Values) reduce(to func(dst, value []byte) []byte, c Content, scratch int) []byte {
	if to == nil || !c.Present {
		return c.Value
	}
	v.scratch[scratch] = to(v.scratch[scratch][:0], c.Value)
	return v.scratch[scratch]
}

// latest returns the latest time (wall) in a value; 0: it has none.
func (v *Values) latest(value []byte) int64 {
	if v.later == nil {
		return 0
	}
	at, _ := v.later(value, nil)
	return at
}

// lead returns by how much the latest time in a is later than the same time in b, or 0.
func (v *Values) lead(a, b []byte) time.Duration {
	if v.later == nil {
		return 0
	}
	_, by := v.later(a, b)
	return by
}

// isZero reports whether nothing that counts is in a value.
func (v *Values) isZero(c Content) bool {
	return !c.Present || !slices.ContainsFunc(v.reduce(v.counted(), c, 0), func(b byte) bool { return b != 0 })
}

// count returns how many contents have a fingerprint.
func (v *Values) count(contents []Content, f fingerprint) (n int) {
	for _, c := range contents {
		if v.fingerprint(c) == f {
			n++
		}
	}
	return n
}

// untimed reports whether use of an element shows in its local fields only: there are no
// times. What other hosts have in these says nothing here, so scans must remember them.
func (v *Values) untimed() bool { return v.refreshed && v.steady == nil }
