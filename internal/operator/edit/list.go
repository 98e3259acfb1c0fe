package edit

import (
	"bytes"
	"errors"
	"fmt"
	"hash/maphash"
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/operator/inspect"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/option/keytext"
	"github.com/mapgossip/mapgossip/internal/reconcile"
)

var errFull = errors.New("it does not fit")

// list holds distinct keys and their values in shared form, in the order of the input. It uses flat
// slices without pointers, because filling a Go map with a million keys takes as long as inserting
// them into the kernel map.
type list struct {
	format               *Format
	options              option.MapOptions
	keyBytes, valueBytes int

	keys    []byte
	values  []byte   // Consecutive keys with equal values share one copy in values.
	valueOf []uint32 // valueOf has the 1-based index of each key's value, or 0 for a delete.
	lines   []uint32 // lines holds the line in which each key first occurs.
	index   []cell   // index is a hash table with linear probing. Its size is a power of two.
	seed    maphash.Seed
	last    int // last is the index of the key that was added last.

	hasValues, hasDeletes bool
	isDump, isPut         bool
	ofFormerLayout        bool // See Map.LoadedFormerLayout.
	refused               bool // refused means that a line was bad, and the rest is read only for renewals.
	deletes               bool // deletes is Options.Delete.
	otherFamily, excepted int
	rows                  int // rows counts the rows of a table, also those without a key.
	expanded              int // expanded counts the keys that prefixes stand for, beyond one for each line.
	spellings             spellings
	leftOut               []string // leftOut names the struct members of a dump that are not loaded.

	members, except prefixSet
	wide            widePrefixes
	versions        map[int]crdt.Version // versions has those that the entries of a saved dump keep, by the key's index.

	doubts    doubts
	allowed   []keytext.Doubt // allowed has the doubts that Options.Allow answers.
	questions []question
	warnings  doubts // warnings are about input that is stored as it was meant.

	source *inspect.TypedEntry // source is the JSON of the latest entry, or nil.

	counters     []schema.Counter
	setsCounters bool   // setsCounters is Options.Counters.
	given        []byte // given marks the bits of the members that the latest value names. It is nil for hex.

	timed keytext.Timed // timed is the latest value that had times in words.

	hostKey, shared []byte // These buffers are reused for each line.
}

// cell is a slot of the hash table. number is the 1-based index of a key, or 0 if the slot is free.
type cell struct{ hash, number uint32 }

func newList(f *Format) *list {
	l := &list{format: f, index: make([]cell, 16), seed: maphash.MakeSeed(), members: newPrefixSet(f.memberPrefixes()), counters: f.counters()}
	shared := f.Shape
	if f.Fields != nil {
		shared = f.Fields.Shape()
	}
	l.keyBytes = shared.KeyBytes
	l.valueBytes = shared.ValueBytes
	return l
}

// clear removes all keys, but keeps the statistics and doubts.
func (l *list) clear() {
	l.keys = l.keys[:0]
	l.values = l.values[:0]
	l.valueOf = l.valueOf[:0]
	l.lines = l.lines[:0]
	clear(l.index)
	clear(l.versions)
	l.questions = nil
}

func (l *list) len() int { return len(l.lines) }

func (l *list) key(i int) []byte { return l.keys[i*l.keyBytes:][:l.keyBytes] }

// valueAt returns the value of a key, or nil for a delete.
func (l *list) valueAt(i int) []byte {
	if l.valueOf[i] == 0 {
		return nil
	}
	return l.values[int(l.valueOf[i]-1)*l.valueBytes:][:l.valueBytes]
}

func (l *list) content(i int) engine.Content { return l.contentOf(l.valueAt(i)) }

// contentOf returns what the entry of a key holds after the write of a value from valueAt.
func (l *list) contentOf(value []byte) engine.Content {
	if value == nil || l.setsCounters && l.isDelete(value) {
		return engine.Content{}
	}
	return engine.Content{Present: true, Value: value}
}

// isDelete reports whether a value deletes its entry. In an array map, an all-zero value does,
// whatever its counters are.
func (l *list) isDelete(value []byte) bool {
	return len(value) == 0 || l.format.Shape.IsArray() && l.format.Fields.IsZero(value)
}

func (l *list) has(key []byte) bool {
	c, _ := l.find(key)
	return c.number != 0
}

// prefetch loads the store's memory for the next keys into the CPU cache. Call it with each i in turn.
func (l *list) prefetch(state *reconcile.Map, i int) {
	if i%engine.PrefetchKeys == 0 {
		state.Prefetch(l.len()-i, func(j int) []byte { return l.key(i + j) })
	}
}

// addListed is like addText for a line of a list, where a small prefix may stand for all its addresses.
func (l *list) addListed(key string, value []byte, line int) error {
	prefix, err := l.format.Declared.ReadPrefix(key, &l.format.Shape)
	if prefix.IsValid() {
		err = l.addPrefix(key, prefix, value, line)
	} else if err == nil {
		err = l.addOther(key, value, line)
	}
	if err != nil {
		return fmt.Errorf("key %q: %w", keytext.Shorten(key), err)
	}
	return nil
}

// addText adds one key as people type it. value is in host form, or nil for a delete.
func (l *list) addText(key string, value []byte, line int) error {
	if _, _, err := l.format.Declared.Append(nil, key, &l.format.Shape, &l.format.Key); err != nil {
		return fmt.Errorf("key %q: %w", keytext.Shorten(key), err)
	}
	return l.addListed(key, value, line)
}

// addOther adds a key that is not written as an IP address.
func (l *list) addOther(text string, value []byte, line int) error {
	f := l.format
	key, doubt, err := f.Declared.Append(l.hostKey[:0], text, &f.Shape, &f.Key)
	if err != nil {
		return err
	}
	l.hostKey = key
	l.doubts.add(doubt, line, func() string { return keytext.Name("key", text, key, &f.Key) })
	l.noteSpelling(text, key, line)
	return l.addHost(key, value, line)
}

// addHost adds an element in host form.
func (l *list) addHost(key, value []byte, line int) (err error) {
	l.shared, err = l.format.Fields.AppendShared(l.shared[:0], key, value)
	if err != nil {
		return err
	}
	l.noteWallClock(l.shared[:l.keyBytes], value, line)
	if err := l.add(l.shared[:l.keyBytes], l.shared[l.keyBytes:], line); err != nil {
		return err
	}
	l.noteCounters(l.shared[l.keyBytes:], line)
	return nil
}

// add adds an entry in shared form. An empty value is a delete. If a key is repeated, the last
// value wins.
func (l *list) add(key, value []byte, line int) error {
	c, hash := l.find(key)
	if c.number != 0 {
		l.last = int(c.number - 1)
		l.valueOf[l.last] = l.addValue(value)
		return nil
	}
	if len(value) > 0 && l.len() >= l.format.Capacity {
		return fmt.Errorf("%w, because %s: shorten the list, or raise max_entries", errFull, l.format.capacityText())
	}
	l.last = l.len()
	l.keys, l.valueOf, l.lines = append(l.keys, key...), append(l.valueOf, l.addValue(value)), append(l.lines, uint32(line))
	*c = cell{hash, uint32(l.len())}
	if 2*l.len() >= len(l.index) {
		l.grow()
	}
	return nil
}

// addValue stores a value, and returns its index for valueOf.
func (l *list) addValue(value []byte) uint32 {
	if l.isDelete(value) {
		l.hasDeletes = true
		if len(value) == 0 || !l.setsCounters { // Otherwise the value's counters are still needed.
			return 0
		}
	}
	l.hasValues = true
	if !bytes.HasSuffix(l.values, value) {
		l.values = append(l.values, value...)
	}
	return uint32(len(l.values) / l.valueBytes)
}

// find returns the cell of a key, or the free cell that the key would get.
func (l *list) find(key []byte) (c *cell, hash uint32) {
	hash = uint32(maphash.Bytes(l.seed, key))
	for at := hash; ; at++ {
		c = l.cellAt(at)
		if c.number == 0 || c.hash == hash && bytes.Equal(l.key(int(c.number-1)), key) {
			return c, hash
		}
	}
}

func (l *list) cellAt(at uint32) *cell { return &l.index[at&uint32(len(l.index)-1)] }

// grow doubles the list's capacity. append alone would copy a large list five times over.
func (l *list) grow() {
	l.keys, l.valueOf, l.lines = slices.Grow(l.keys, len(l.keys)), slices.Grow(l.valueOf, l.len()), slices.Grow(l.lines, l.len())
	old := l.index
	l.index = make([]cell, 2*len(old))
	for _, c := range old {
		if c.number == 0 {
			continue
		}
		at := c.hash
		for l.cellAt(at).number != 0 {
			at++
		}
		*l.cellAt(at) = c
	}
}
