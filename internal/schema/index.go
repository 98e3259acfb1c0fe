package schema

import (
	"encoding/binary"
	"hash/maphash"
	"math/bits"
)

// index is a hash table of rows, each stored with its name. A lookup in a large Go map of strings waits
// for memory three times, which doubled the CPU time of an entry. Here it waits once.
type index struct {
	seed   maphash.Seed
	cells  []byte
	stride int
	mask   uint64 // there are mask+1 cells, of which at most half have a row
}

// A cell has the number (0: no row), whether the row is gone, the length of the name, and the name.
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
	if c[9] = byte(copy(c[cellHead:], r.Name)); gone {
		c[8] = 1
	}
}

// buildIndexes returns t with the indexes of its rows.
func (t Table) buildIndexes() Table {
	longest := 0
	for name := range t.numbers { // it has every name
		longest = max(longest, len(name))
	}
	t.byNumber, t.byName = newIndex(len(t.names), longest), newIndex(len(t.numbers), longest)
	for number, name := range t.names {
		t.byNumber.add(t.byNumber.hashNumber(number), Row{number, name}, false)
	}
	for name, number := range t.numbers {
		t.byName.add(maphash.String(t.byName.seed, name), Row{number, name}, t.gone[number])
	}
	return t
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
