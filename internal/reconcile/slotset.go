package reconcile

import (
	"iter"
	"math/bits"

	"github.com/mapgossip/mapgossip/crdt"
)

// slotSet is a set of slots, with one bit for each slot up to the highest. The zero set is empty.
type slotSet []uint64

func (s *slotSet) add(slot crdt.Slot) { s.addWord(int(slot/64), 1<<(slot%64)) }

// addWord adds the slots whose bits are set in the word with index i.
func (s *slotSet) addWord(i int, word uint64) {
	if i >= len(*s) {
		*s = append(*s, make(slotSet, i+1-len(*s))...)
	}
	(*s)[i] |= word
}

func (s slotSet) remove(slot crdt.Slot) {
	if i := int(slot / 64); i < len(s) {
		s[i] &^= 1 << (slot % 64)
	}
}

// put adds or removes a slot.
func (s *slotSet) put(slot crdt.Slot, in bool) {
	if in {
		s.add(slot)
	} else {
		s.remove(slot)
	}
}

func (s slotSet) has(slot crdt.Slot) bool { return s.word(int(slot/64))&(1<<(slot%64)) != 0 }

// word returns the bits of the 64 slots from 64*i on.
func (s slotSet) word(i int) uint64 {
	if i < len(s) {
		return s[i]
	}
	return 0
}

// all yields the slots in ascending order.
func (s slotSet) all() iter.Seq[crdt.Slot] {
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

func (s slotSet) len() (n int) {
	for _, word := range s {
		n += bits.OnesCount64(word)
	}
	return n
}
