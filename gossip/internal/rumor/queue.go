package rumor

import (
	"slices"
	"sync"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

// An outbox has two lanes, so that local changes can overtake forwarded ones.
const (
	laneLocal = iota
	laneForwarded
	lanes
)

// outbox queues the changed keys for one member, as slots of the store. An entry is read only when it is sent, so the newest
// version is sent, and memory is bounded by the number of keys at any rate of changes. Safe for concurrent use.
type outbox struct {
	mu    sync.Mutex
	lanes [lanes]lane
	count int // count is the number of slots in all lanes.
	turn  int // turn counts the frames, for forwardedTurn.
}

// This host's changes are sent before forwarded ones. Every forwardedTurn-th frame reverses that order,
// so that forwarded changes cannot starve.
const forwardedTurn = 8

// lane holds a queue for each map, and a second queue for the postponed deletes of a map in a group.
// The queues take turns, as far as the order within groups allows.
type lane struct {
	queues map[queueID]*slotQueue
	turns  []queueID // turns lists the non-empty queues in round-robin order.
}

// queueID names a queue of a lane.
type queueID struct {
	Map
	deletes bool // The queue holds deletes, which wait for the group's later maps, because those may refer to this map.
}

// mustWait reports whether the order within a group requires another queue to be sent first.
func (l *lane) mustWait(id queueID, g Groups) bool {
	return g != nil && slices.ContainsFunc(l.turns, func(other queueID) bool {
		if id.deletes {
			return g.before(id.Spec().Name, other.Spec().Name)
		}
		return !other.deletes && g.before(other.Spec().Name, id.Spec().Name)
	})
}

// push appends slots to a queue, and returns how many were new. A slot that is already queued keeps its place.
func (l *lane) push(id queueID, slots ...crdt.Slot) int {
	q := l.queues[id]
	if q == nil {
		if l.queues == nil {
			l.queues = make(map[queueID]*slotQueue)
		}
		q = &slotQueue{}
		l.queues[id] = q
	}
	before := q.Len()
	for _, slot := range slots {
		q.push(slot)
	}
	if q.Len() > before {
		q.mark(q.Len()-before, time.Now())
	}
	if before == 0 && q.Len() > 0 {
		l.turns = append(l.turns, id)
	}
	return q.Len() - before
}

func (o *outbox) len() int {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.count
}

// put queues slots of a map. With resend, the map's queue uses TCP until it is empty.
func (o *outbox) put(at int, m Map, slots []crdt.Slot, resend bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	l, id := &o.lanes[at], queueID{Map: m}
	o.count += l.push(id, slots...)
	if resend {
		l.queues[id].resend = true
	}
}

// next selects the queue for the next frame, and returns its lane, its length and whether it must use TCP.
// id.Map is nil if the outbox is empty.
func (o *outbox) next(g Groups) (at int, id queueID, count int, resend bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	order := [lanes]int{laneLocal, laneForwarded}
	if o.turn++; o.turn%forwardedTurn == 0 {
		order = [lanes]int{laneForwarded, laneLocal}
	}
	for _, at := range order {
		l := &o.lanes[at]
		for _, id := range l.turns {
			if !l.mustWait(id, g) {
				q := l.queues[id]
				return at, id, q.Len(), q.resend
			}
		}
	}
	return 0, queueID{}, 0, false
}

// take passes a queue's slots to use, and removes them, until use returns false. The queue then moves to the end of the
// round-robin order. Deletes that must wait for later maps of a group move to the map's second queue instead. take does
// nothing if the queue has become empty or blocked since the call of next. Both callbacks run with the outbox locked.
func (o *outbox) take(at int, id queueID, g Groups, deleted, use func(crdt.Slot) bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	l := &o.lanes[at]
	q := l.queues[id]
	if q == nil || q.Len() == 0 || l.mustWait(id, g) {
		return
	}
	for postpones := !id.deletes && g.hasLater(id.Spec().Name); q.Len() > 0; {
		slot := q.Front()
		if postpones && deleted(slot) {
			o.count += l.push(queueID{id.Map, true}, slot)
		} else if !use(slot) {
			break
		}
		q.pop()
		o.count--
	}
	l.turns = slices.DeleteFunc(l.turns, func(other queueID) bool { return other == id })
	if q.Len() > 0 {
		l.turns = append(l.turns, id)
	}
}

// drop discards the queued slots of one map.
func (o *outbox) drop(m Map) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for i := range o.lanes {
		l := &o.lanes[i]
		for id, q := range l.queues {
			if id.Map == m {
				o.count -= q.Len()
				delete(l.queues, id)
			}
		}
		l.turns = slices.DeleteFunc(l.turns, func(id queueID) bool { return id.Map == m })
	}
}

// age returns how long the oldest slot has waited; 0 if none waits.
func (o *outbox) age(now time.Time) (age time.Duration) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for i := range o.lanes {
		for _, id := range o.lanes[i].turns {
			age = max(age, now.Sub(o.lanes[i].queues[id].marks[0].at))
		}
	}
	return age
}

// clear drops all slots and returns how many there were.
func (o *outbox) clear() int {
	o.mu.Lock()
	defer o.mu.Unlock()
	n := o.count
	o.lanes, o.count = [lanes]lane{}, 0
	return n
}

// slotQueue is a FIFO of slots without duplicates.
type slotQueue struct {
	crdt.Queue
	waits  []uint64 // waits is a bitmap of the queued slots.
	resend bool     // Some slots were lost by UDP, so the queue must use TCP.
	pushed uint64   // pushed counts all slots that were ever queued.
	marks  []mark   // marks[0] dates the front slot. An empty queue has no marks.
}

func (q *slotQueue) push(slot crdt.Slot) {
	word, bit := int(slot>>6), uint64(1)<<(slot&63)
	if word >= len(q.waits) {
		q.waits = append(q.waits, make([]uint64, word+1-len(q.waits))...)
	}
	if q.waits[word]&bit != 0 {
		return
	}
	q.waits[word] |= bit
	q.Push(slot)
}

// A queue records the arrival time of only some slots, and of fewer slots the longer it is backlogged. Any other slot counts
// as old as the last marked slot before it. That overestimates an age by at most markEvery, or by a sixteenth of the longest
// wait since the queue was last empty.
const (
	markEvery   = 10 * time.Millisecond
	maxAgeMarks = 64
)

// mark says when a slot began to wait.
type mark struct {
	pushed uint64 // pushed is the number of slots that were queued before the marked slot.
	at     time.Time
}

// mark records the arrival time of the last n slots, unless a recent mark is precise enough.
func (q *slotQueue) mark(n int, now time.Time) {
	q.pushed += uint64(n)
	if last := len(q.marks) - 1; last >= 0 && now.Sub(q.marks[last].at) < max(markEvery, now.Sub(q.marks[0].at)/(maxAgeMarks/2)) {
		return
	}
	if len(q.marks) == maxAgeMarks {
		for i := range maxAgeMarks / 2 {
			q.marks[i] = q.marks[2*i]
		}
		q.marks = q.marks[:maxAgeMarks/2]
	}
	q.marks = append(q.marks, mark{q.pushed - uint64(n), now})
}

func (q *slotQueue) pop() {
	slot := q.Pop()
	q.waits[slot>>6] &^= 1 << (slot & 63)
	if q.Len() > 0 {
		front := q.pushed - uint64(q.Len())
		for len(q.marks) > 1 && q.marks[1].pushed <= front {
			q.marks = slices.Delete(q.marks, 0, 1)
		}
		return
	}
	q.resend, q.marks = false, q.marks[:0]
	if q.Room() == 0 { // The queue has released its memory after a burst, so the bitmap does too.
		q.waits = nil
	}
}
