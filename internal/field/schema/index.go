package schema

import (
	"encoding/binary"
	"hash/maphash"
	"math/bits"
	"runtime"
)

// index is an open-addressing hash table that stores each row's name inline. A lookup in a large Go
// map of strings takes three cache misses, and the garbage collector must scan the whole map. An
// index has no pointers, and a lookup takes one cache miss.
type index struct {
	seed   maphash.Seed
	cells  []byte
	stride int
	mask   uint64 // there are mask+1 cells, of which at most half have a row
}

// A cell holds a row's number (0 if the cell is empty), whether the row was removed, the length of
// its name, and the name.
type cell []byte

const cellHead = 10

func (c cell) number() uint64 { return binary.NativeEndian.Uint64(c) }
func (c cell) gone() bool     { return c[8] != 0 }
func (c cell) name() []byte   { return c[cellHead:][:c[9]] }

func newIndex(rows, nameBytes int) index {
	cells := 2 << bits.Len(uint(max(rows, 1)-1))
	return index{seed: maphash.MakeSeed(), cells: make([]byte, cells*(cellHead+nameBytes)), stride: cellHead + nameBytes, mask: uint64(cells - 1)}
}

func (x *index) at(i uint64) cell { return x.cells[int(i&x.mask)*x.stride:][:x.stride] }

func (x *index) hashNumber(number uint64) uint64 { return maphash.Comparable(x.seed, number) }

func (x *index) add(hash uint64, r Row, gone bool) {
	for x.at(hash).number() != 0 {
		hash++
	}
	c := x.at(hash)
	binary.NativeEndian.PutUint64(c, r.Number)
	c[9] = byte(copy(c[cellHead:], r.Name))
	if gone {
		c[8] = 1
	}
}

func (x *index) all(yield func(cell) bool) {
	for rest := x.cells; len(rest) > 0; rest = rest[x.stride:] {
		if c := cell(rest); c.number() != 0 && !yield(c) {
			return
		}
	}
}

func (d draft) table() Table {
	longest := 0
	for name := range d.numbers { // d.numbers contains every name.
		longest = max(longest, len(name))
	}
	t := Table{newIndex(len(d.names), longest), newIndex(len(d.numbers), longest), d.aliases, len(d.names) > len(d.gone)}
	for number, name := range d.names {
		t.byNumber.add(t.byNumber.hashNumber(number), Row{number, name}, d.gone[number])
	}
	for name, number := range d.numbers {
		t.byName.add(maphash.String(t.byName.seed, name), Row{number, name}, d.gone[number])
	}
	return t
}

func (t Table) draft() draft {
	d := draft{make(map[uint64]string), make(map[string]uint64), make(map[uint64]bool), t.aliases}
	for c := range t.byNumber.all {
		d.names[c.number()] = string(c.name())
		if c.gone() {
			d.gone[c.number()] = true
		}
	}
	for c := range t.byName.all {
		d.numbers[string(c.name())] = c.number()
	}
	return d
}

// nameOf returns the name of a number, or nil.
func (t *Table) nameOf(number uint64) []byte {
	if x := &t.byNumber; x.cells != nil {
		for i := x.hashNumber(number); x.at(i).number() != 0; i++ {
			if c := x.at(i); c.number() == number {
				return c.name()
			}
		}
	}
	return nil
}

// numberOf returns the number of a name, or 0.
func (t *Table) numberOf(name []byte) (number uint64, gone bool) {
	if x := &t.byName; x.cells != nil {
		for i := maphash.Bytes(x.seed, name); x.at(i).number() != 0; i++ {
			if c := x.at(i); string(c.name()) == string(name) {
				return c.number(), c.gone()
			}
		}
	}
	return 0, false
}

// PrefetchValues is how many values Prefetch takes at most.
const PrefetchValues = 64

// Prefetch loads into the CPU cache the rows needed to translate value(0) to value(n-1), so that
// their cache misses overlap. Each value may be in host form or shared form; values of any other
// size are ignored.
func (s *Schema) Prefetch(h *Host, n int, value func(i int) []byte) {
	for i := range s.Value.fields {
		f := &s.Value.fields[i]
		if f.kind != Number || h.table(f).byName.cells == nil {
			continue
		}
		t := h.table(f)
		cells := make([]cell, 0, PrefetchValues)
		for j := range min(n, PrefetchValues) {
			switch b := value(j); len(b) {
			case s.Value.hostBytes:
				cells = append(cells, t.byNumber.at(t.byNumber.hashNumber(f.load(b))))
			case s.Value.sharedBytes:
				cells = append(cells, t.byName.at(maphash.Bytes(t.byName.seed, f.nameIn(b))))
			}
		}
		var read byte
		for _, c := range cells {
			read += c[0] + c[len(c)-1]
		}
		runtime.KeepAlive(read)
	}
}
