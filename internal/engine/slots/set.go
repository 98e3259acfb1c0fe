package slots

import (
	"iter"
	"math/bits"

	"github.com/mapgossip/mapgossip/crdt"
)

// Set is a set of slots, with one bit for each slot up to the highest. The zero set is empty.
type Set []uint64

func (s *Set) Add(slot crdt.Slot) { s.AddWord(int(slot/64), 1<<(slot%64)) }

// AddWord adds the slots whose bits are set in the word with index i.
func (s *Set) AddWord(i int, word uint64) {
	if i >= len(*s) {
		*s = append(*s, make(Set, i+1-len(*s))...)
	}
	(*s)[i] |= word
}

func (s Set) Remove(slot crdt.Slot) {
	if i := int(slot / 64); i < len(s) {
		s[i] &^= 1 << (slot % 64)
	}
}

// Take removes a slot, and reports whether it was there.
func (s Set) Take(slot crdt.Slot) (was bool) {
	was = s.Has(slot)
	s.Remove(slot)
	return was
}

// Put adds or removes a slot.
func (s *Set) Put(slot crdt.Slot, in bool) {
	if in {
		s.Add(slot)
	} else {
		s.Remove(slot)
	}
}

func (s Set) Has(slot crdt.Slot) bool { return s.Word(int(slot/64))&(1<<(slot%64)) != 0 }

// Word returns the bits of the 64 slots from 64*i on.
func (s Set) Word(i int) uint64 {
	if i < len(s) {
		return s[i]
	}
	return 0
}

// All yields the slots in ascending order.
func (s Set) All() iter.Seq[crdt.Slot] {
	return func(yield func(crdt.Slot) bool) {
		for i, word := range s {
			for ; word != 0; word &= word - 1 {
				if !yield(crdt.Slot(64*i + bits.TrailingZeros64(word))) {
					return
				}
			}
		}
	}
}

func (s Set) Len() (n int) {
	for _, word := range s {
		n += bits.OnesCount64(word)
	}
	return n
}
