package crdt

// Queue is a first-in, first-out queue of slots. Its zero value is empty.
type Queue struct {
	slots []Slot
	head  int // slots before head were taken
}

// An empty Queue keeps memory for so many slots at most.
const keptSlots = 16 << 10

// Len returns how many slots wait.
func (q *Queue) Len() int { return len(q.slots) - q.head }

// Room returns for how many slots the queue has memory.
func (q *Queue) Room() int { return cap(q.slots) }

// Push adds a slot.
func (q *Queue) Push(slot Slot) {
	if len(q.slots) == cap(q.slots) && q.head > len(q.slots)/2 {
		q.slots = append(q.slots[:0], q.slots[q.head:]...)
		q.head = 0
	}
	q.slots = append(q.slots, slot)
}

// Front returns the first slot. It panics if the queue is empty.
func (q *Queue) Front() Slot { return q.slots[q.head] }

// Pop removes and returns the first slot. It panics if the queue is empty.
func (q *Queue) Pop() Slot {
	slot := q.slots[q.head]
	q.head++
	if q.head == len(q.slots) {
		q.slots = q.slots[:0]
		q.head = 0
		if cap(q.slots) > keptSlots {
			q.slots = nil
		}
	}
	return slot
}
