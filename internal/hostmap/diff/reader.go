package diff

import (
	"context"
	"errors"
	"hash/maphash"
	"math"
	"math/bits"

	"github.com/mapgossip/mapgossip/mapwatch"
)

// Each change in a page costs a lookup. So a Reader turns to batches if more than one in busyShare
// elements needs a lookup in two reads in a row, and back to pages at less than one in quietShare.
// The first read of either kind passes all elements, so a turn costs more than a single burst does.
const busyShare, quietShare = 4, 16

// Reader reads the changes of one kernel map. It is not safe for concurrent use, and is useless
// after an error.
type Reader struct {
	kernel mapwatch.Scanner
	shape  mapwatch.Shape
	parts  Parts
	seed   maphash.Seed

	skimmer mapwatch.Skimmer // skimmer may be nil.
	quiet   bool             // Since the latest read began, no mark was forgotten, doubted or outdated.

	memory   memoryMap // memory is nil if the map's memory cannot serve.
	previous source    // previous is nil before the first read.
	elements int       // The latest read that passed all elements, or used batches, found this many.
	hidden   int       // This many elements have a change that a read has hidden.
	bursts   int       // This many reads in a row have had too many changes for pages.

	forgotten []uint32 // forgotten has the hashes of the keys that Forget got since the last read.
	doubted   []uint32 // doubted has those of the keys that Doubt got.
	filter    filter   // filter is memory for updateMarks.
}

// A source is one way to get the elements, together with their marks.
type source interface {
	read(context.Context, *pass) error
	// update applies a function to each mark whose hash of the key the filter has.
	update(filter, func(*mark))
}

// Parts says which changes of a value matter. With the zero Parts, all do.
type Parts struct {
	// Blank clears the bits of a value whose changes never matter. It may be nil.
	Blank func(value []byte)
	// State selects the bytes of a value that a read with stateOnly compares. Such a read hides all
	// other changes. State may be nil if no change is ever hidden.
	State func(value []byte) []byte
	// StateOnly makes each read one with stateOnly.
	StateOnly bool
	// Counted gets each element that a read passes, or in which it hides a new change, before the read
	// ends that piece of work. The value may be blanked and half written, and is valid during the
	// call. If Takes is false for the key, a later read gives Counted the element. Both may be nil.
	Counted func(key, value []byte)
	Takes   func(key []byte) bool
}

// NewReader returns a Reader whose first read passes all elements.
func NewReader(kernel mapwatch.Scanner, parts Parts) *Reader {
	r := &Reader{kernel: kernel, shape: kernel.Shape(), parts: parts, seed: maphash.MakeSeed()}
	r.memory, _ = kernel.(memoryMap)
	r.skimmer, _ = kernel.(mapwatch.Skimmer)
	return r
}

// Forget makes the next read pass the element with this key, even if it is unchanged.
func (r *Reader) Forget(key []byte) {
	if r.previous != nil {
		r.forgotten = append(r.forgotten, r.hash(key))
	}
}

// Doubt makes a read give the element with this key to Parts.Counted, even if it is unchanged. Unlike
// Forget, it causes no lookup if the element has a hidden change.
func (r *Reader) Doubt(key []byte) {
	if r.previous != nil {
		r.doubted = append(r.doubted, r.hash(key))
	}
}

// Result is what a read has found besides the changed elements.
type Result struct {
	// All means that the read has passed all elements. Gone is then incomplete.
	All bool
	// Gone has the keys that have left the map, end to end. It may also have keys that the read has
	// passed, and keys that left earlier.
	Gone []byte
}

// Read passes the new and changed elements to fn, in the form of mapwatch.Map.Scan, and perhaps a
// few others. It calls fn after each piece of work, so n may be 0. A change that stateOnly hides is
// passed by the next read without stateOnly.
func (r *Reader) Read(ctx context.Context, stateOnly bool, fn func(keys, values []byte, n int) error) (Result, error) {
	p := &pass{Reader: r, stateOnly: stateOnly || r.parts.StateOnly, fn: fn}
	p.All = r.selectSource()
	r.updateMarks(r.doubted, (*mark).doubt)
	r.updateMarks(r.forgotten, (*mark).forget)
	r.doubted = nil
	r.forgotten = nil
	r.hidden = 0
	err := r.previous.read(ctx, p)
	if r.memory != nil && errors.Is(err, mapwatch.ErrUnsupported) {
		r.memory = nil
		return r.Read(ctx, stateOnly, fn)
	}
	if p.unconfirmed > r.elements/quietShare {
		r.memory = nil // Lookups hide a part of the values, such as a bpf_timer.
	}
	if !p.All {
		r.noteChanges(p.changed)
	}
	return p.Result, err
}

// noteChanges takes the number of elements that a read had to pass.
func (r *Reader) noteChanges(changed int) {
	switch {
	case changed > r.elements/busyShare:
		r.bursts++
	case !r.busy() || changed <= r.elements/quietShare:
		r.bursts = 0
	}
}

func (r *Reader) busy() bool { return r.bursts > 1 }

// HidesMany reports whether so many changes are hidden that a read without stateOnly would cost
// about as much as a comparison of the whole map.
func (r *Reader) HidesMany() bool { return r.hidden > r.elements/busyShare }

// DropHidden makes later reads omit the changes that are hidden so far. The caller must then
// compare the whole map.
func (r *Reader) DropHidden() {
	if r.hidden > 0 {
		r.previous.update(filter{math.MaxUint64}, (*mark).dropHidden)
		r.hidden = 0
	}
}

// selectSource chooses the source of the next read, and reports whether it is a new one.
func (r *Reader) selectSource() bool {
	wantsPages := r.memory != nil && !r.busy() && r.memory.ScansMemory()
	switch _, hasPages := r.previous.(*pages); {
	case r.previous != nil && hasPages == wantsPages:
		return false
	case wantsPages:
		r.previous = &pages{displaced: make(map[string]struct{})}
	default:
		r.previous = &batches{keyBytes: r.shape.KeyBytes}
	}
	return true
}

// updateMarks applies f to the marks of the keys with the given hashes, and to one other mark for
// every 16 of them.
func (r *Reader) updateMarks(hashes []uint32, f func(*mark)) {
	if len(hashes) == 0 {
		return
	}
	r.quiet = false
	if words := 1 << bits.Len(uint(r.elements/4)); words != len(r.filter) {
		r.filter = make(filter, words)
	}
	clear(r.filter)
	for _, hash := range hashes {
		r.filter.add(hash)
	}
	r.previous.update(r.filter, f)
}

func (r *Reader) hash(b []byte) uint32 { return uint32(maphash.Bytes(r.seed, b)) }

// pass is the state of one read.
type pass struct {
	*Reader
	Result
	stateOnly bool
	fn        func(keys, values []byte, n int) error

	keys, values []byte // These elements wait for flush.
	copied       []byte // copied is memory for blanked.
	changed      int    // This many elements need a lookup.
	counted      int    // Parts.Counted has got this many without a lookup.
	unconfirmed  int    // For this many, a lookup has returned another value than the memory had.
}

// blanked returns a value without the bits that never matter. The result is valid until the next call.
func (p *pass) blanked(value []byte) []byte {
	if p.parts.Blank == nil {
		return value
	}
	p.copied = append(p.copied[:0], value...)
	p.parts.Blank(p.copied)
	return p.copied
}

// markOf returns the mark of an element with a blanked value. A change of salt counts as a change of
// the state.
func (p *pass) markOf(key, value []byte, salt uint32) mark {
	return mark{key: p.hash(key), value: p.hash(value) + salt, state: p.stateHash(value, salt)}
}

func (p *pass) stateHash(value []byte, salt uint32) uint32 {
	if p.parts.State == nil {
		return 0
	}
	return (p.hash(p.parts.State(value))+salt)&^markFlags | markKnown
}

// mustPass reports whether the read must pass an element with a blanked value. If the read hides a
// change instead, mustPass notes that in the element's mark.
func (p *pass) mustPass(m *mark, key, value []byte, salt uint32) bool {
	hash := p.hash(value) + salt
	if m.settledAt(hash) {
		return false
	}
	p.quiet = false
	changed := hash != m.value
	hasNews := changed || m.state&markHidden != 0
	mayHide := p.stateOnly && m.state&markKnown != 0
	if hasNews && !mayHide {
		return true
	}
	if changed {
		if m.state&^(markHidden|markDoubted) != p.stateHash(value, salt) {
			return true
		}
		m.value = hash
		if p.count(m, key, value) {
			p.counted++
		}
	} else if m.state&markDoubted != 0 && p.parts.Takes(key) {
		// Only a change proves that an element is in use. A free one has an earlier value of its key.
		return true
	}
	if hasNews && !p.parts.StateOnly { // A later read passes the element.
		m.state |= markHidden
		p.hidden++
	}
	return false
}

// count gives an element to Parts.Counted, or notes in its mark that a later read must do that. It
// reports whether Parts.Counted has got the element.
func (p *pass) count(m *mark, key, value []byte) bool {
	if p.parts.Counted == nil {
		return false
	}
	if !p.parts.Takes(key) {
		m.doubt()
		return false
	}
	m.state &^= markDoubted
	p.parts.Counted(key, value)
	return true
}

func (p *pass) add(key, value []byte) {
	p.keys, p.values = append(p.keys, key...), append(p.values, value...)
}

// flush ends a piece of work.
func (p *pass) flush() error {
	keys := p.keys
	values := p.values
	p.keys = keys[:0]
	p.values = values[:0]
	return p.fn(keys, values, len(keys)/p.shape.KeyBytes)
}
