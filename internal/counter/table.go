package counter

import (
	"bytes"
	"hash/maphash"
	"iter"
	"math"

	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/slots"
)

// elementTable is a hash table that holds a state of type T and some numbers for each element. A
// Go map of strings would give the garbage collector several pointers to follow for each element, so
// that each collection would cost more, the more elements there are. T must have no pointers.
//
// All keys have the same size. Rows do not move, and memory follows the largest number of rows.
type elementTable[T any] struct {
	numbers int // Each row has this many numbers.
	hash    func(key []byte) uint32

	first map[uint32]rowID // first has the first row of the chain of each hash.
	pages []elementPage[T]
	end   rowID // No row above end was ever used.
	free  []rowID

	prefetched uint64 // keeps the compiler from removing the reads of prefetch
}

// rowID names a row of an elementTable, from 1 up. 0 stands for no row.
type rowID uint32

// unusedRow is the elementCell.next of a row that was removed.
const unusedRow rowID = math.MaxUint32

// elementPage holds slots.PageSize rows.
type elementPage[T any] struct {
	keys    []byte
	numbers []uint64
	cells   *[slots.PageSize]elementCell[T]
}

type elementCell[T any] struct {
	state T
	next  rowID // next is the next row whose key has the same hash.
}

// newElementTable returns an empty table whose rows have that many numbers.
func newElementTable[T any](numbers int, seed maphash.Seed) elementTable[T] {
	return elementTable[T]{numbers: numbers, hash: func(key []byte) uint32 { return uint32(maphash.Bytes(seed, key)) }}
}

func (t *elementTable[T]) len() int { return int(t.end) - len(t.free) }

// reset removes all rows, and releases their memory.
func (t *elementTable[T]) reset() { *t = elementTable[T]{numbers: t.numbers, hash: t.hash} }

func (t *elementTable[T]) cell(id rowID) *elementCell[T] {
	return &t.pages[id/slots.PageSize].cells[id%slots.PageSize]
}

// key returns the key of a row. The key stays valid after remove, until the next add.
func (t *elementTable[T]) key(id rowID) []byte { return pieceOf(t.pages[id/slots.PageSize].keys, id) }

// at returns the state and the numbers of a row, which the caller may change. Both are nil for row 0.
func (t *elementTable[T]) at(id rowID) (state *T, numbers []uint64) {
	if id == 0 {
		return nil, nil
	}
	return &t.cell(id).state, pieceOf(t.pages[id/slots.PageSize].numbers, id)
}

// pieceOf returns a row's part of an array of its page.
func pieceOf[E any](array []E, id rowID) []E {
	width := len(array) / slots.PageSize
	from := int(id%slots.PageSize) * width
	return array[from : from+width : from+width]
}

// find returns the row of a key, or 0.
func (t *elementTable[T]) find(key []byte) rowID {
	if t.len() == 0 {
		return 0
	}
	id := t.first[t.hash(key)]
	for id != 0 && !bytes.Equal(t.key(id), key) {
		id = t.cell(id).next
	}
	return id
}

// prefetch loads the rows of the next keys into the CPU's cache, as the engine does for entries.
// It has several loops, because a CPU looks only a few instructions ahead.
func (t *elementTable[T]) prefetch(n int, key func(i int) []byte) {
	n = min(n, engine.PrefetchKeys)
	var hashes [engine.PrefetchKeys]uint32
	var rows [engine.PrefetchKeys]rowID
	for i := range n {
		hashes[i] = t.hash(key(i))
	}
	for i, hash := range hashes[:n] {
		rows[i] = t.first[hash]
	}
	for _, id := range rows[:n] {
		if _, numbers := t.at(id); len(numbers) > 0 {
			t.prefetched += numbers[0] + uint64(t.key(id)[0]) + uint64(t.cell(id).next)
		}
	}
}

// get is at for the row of a key.
func (t *elementTable[T]) get(key []byte) (state *T, numbers []uint64) { return t.at(t.find(key)) }

// add returns the row of a key. If the key is new, the state and the numbers are zero.
func (t *elementTable[T]) add(key []byte) (id rowID, isNew bool) {
	if id = t.find(key); id != 0 {
		return id, false
	}
	if last := len(t.free) - 1; last >= 0 {
		id = t.free[last]
		t.free = t.free[:last]
	} else {
		t.end++
		id = t.end
	}
	if int(id/slots.PageSize) == len(t.pages) {
		keys := make([]byte, slots.PageSize*len(key))
		t.pages = append(t.pages, elementPage[T]{keys, make([]uint64, slots.PageSize*t.numbers), new([slots.PageSize]elementCell[T])})
	}
	if t.first == nil {
		t.first = make(map[uint32]rowID)
	}
	hash := t.hash(key)
	*t.cell(id) = elementCell[T]{next: t.first[hash]}
	t.first[hash] = id
	copy(t.key(id), key)
	_, numbers := t.at(id)
	clear(numbers)
	return id, true
}

// put is at for the row of a key, which it adds if necessary.
func (t *elementTable[T]) put(key []byte) (state *T, numbers []uint64) {
	id, _ := t.add(key)
	return t.at(id)
}

// remove removes the row of a key, if there is one.
func (t *elementTable[T]) remove(key []byte) {
	id := t.find(key)
	if id == 0 {
		return
	}
	t.free = append(t.free, id)
	hash := t.hash(key)
	next := t.cell(id).next
	t.cell(id).next = unusedRow
	switch before := t.first[hash]; {
	case before != id:
		for t.cell(before).next != id {
			before = t.cell(before).next
		}
		t.cell(before).next = next
	case next != 0:
		t.first[hash] = next
	default:
		delete(t.first, hash)
	}
}

// between yields the rows from first to last in the order of their memory, which is many times faster
// than all. The loop may remove the row that it has got.
func (t *elementTable[T]) between(first, last rowID) iter.Seq[rowID] {
	return func(yield func(rowID) bool) {
		for id := first; id <= min(last, t.end); id++ {
			if t.cell(id).next != unusedRow && !yield(id) {
				return
			}
		}
	}
}

// WalkStep is how many elements one step of a Walk handles at most.
const WalkStep = 4096

// Walk is a pass over the elements of a Counts that takes many iterations of the event loop. It may
// miss elements that are added meanwhile. The zero Walk is at the beginning.
type Walk struct {
	Done   bool
	passed rowID
}

// step yields the next rows of a Walk, as between does.
func (t *elementTable[T]) step(w *Walk) iter.Seq[rowID] {
	first := w.passed + 1
	w.passed = min(w.passed+WalkStep, t.end)
	w.Done = w.passed == t.end
	return t.between(first, w.passed)
}

// all yields the rows in a random order. The loop may remove the row that it has got.
func (t *elementTable[T]) all() iter.Seq[rowID] {
	return func(yield func(rowID) bool) {
		for _, id := range t.first {
			for id != 0 {
				next := t.cell(id).next
				if !yield(id) {
					return
				}
				id = next
			}
		}
	}
}
