package reconcile

import (
	"errors"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// Backlog has the entries that the kernel map lacks, and says which of them to write next. An entry is
// in it for one of these reasons:
//
//   - It is about to be written.
//   - The kernel refused it. A lookup comes before the next attempt, see Retry.
//   - The kernel evicted it.
//   - It waits for Map.TakeOver, or until ClocksMoved is dealt with (WriteMoved).
//   - It is withheld, see Leftovers.
//   - It is deferred or lapsed, see Deadlines.
//   - It is a drop, and the kernel map keeps the element.
//   - This member never writes to the kernel map.
type Backlog struct {
	options   *Options
	store     *crdt.Store
	keys      *keyTable
	capacity  *Capacity
	standby   *Standby
	unsettled *Unsettled
	conns     *Conns
	lru       *LRU
	out       *Ready

	writes   crdt.Queue  // keys whose entry must be written
	retries  crdt.Queue  // keys to look up before their entry is written again
	writing  []crdt.Slot // what take returned last
	second   []crdt.Slot // memory for take
	restated []crdt.Slot // entries whose Standing changed: saved once nothing is left to write
	refusal  error       // why the kernel refused a write, the latest reason
	tries    int         // how many of retries the kernel is likely to take now, see Retry
}

// clear forgets all entries.
func (b *Backlog) clear() {
	*b.keys, b.writes, b.retries = keyTable{}, crdt.Queue{}, crdt.Queue{}
}

// write queues the entry of a key that waits, to be written. Every write passes here, and no drop does.
func (b *Backlog) write(slot crdt.Slot) {
	if b.capacity.lru && b.lru.skipsWrite(slot) {
		return
	}
	if (b.standby.Outgoing() || b.keys.is(slot, flagWithheld)) && b.keys.prior(slot) == absence {
		// Another host has ended a released or withheld entry. If the kernel map has the key, that is a new connection.
		if e, _ := b.store.At(slot); e.Deleted {
			b.keys.synced(slot)
			b.restated = append(b.restated, slot)
			return
		}
	}
	if !b.options.SendOnly && b.keys.set(slot, flagWrite) {
		b.writes.Push(slot)
	}
}

// writeUnlessTaken is write for a key that no lookup has just read. If mayBeTaken, a lookup comes first, and Confirm can cancel the write.
func (b *Backlog) writeUnlessTaken(slot crdt.Slot) {
	if b.write(slot); b.conns.mayBeTaken(slot) {
		b.out.Lookup = append(b.out.Lookup, slot)
	}
}

// inserts reports whether the kernel map was last known to lack the key of a waiting entry. It is false for a map with
// several copies of a key, or a value for each CPU: one lookup does not tell all of these.
func (b *Backlog) inserts(slot crdt.Slot) bool {
	return b.keys.prior(slot) == absence && !b.options.Copies && !b.options.PerCPU
}

// take appends at most limit writes to ops, each key once.
func (b *Backlog) take(ops []mapwatch.Op, limit int) []mapwatch.Op {
	b.writing, b.second = b.writing[:0], b.second[:0]
	add := func(slot crdt.Slot, e *crdt.Entry) {
		ops = append(ops, mapwatch.Op{})
		op := &ops[len(ops)-1] // in place: to copy an Op takes longer than to fill it
		op.Key, op.Value, op.Delete = e.Key, e.Value, e.Deleted
		b.writing = append(b.writing, slot)
	}
	// The kernel takes only writes of one kind in a batch. Deletes go first if they make room or release ports. Otherwise
	// they go last, so that a rule stays until its successor is there, unless the map could overflow meanwhile.
	deletesFirst := b.full() || b.conns.deletesFirst()
	sorts := deletesFirst || b.capacity.holds(b.writes.Len())
	for len(b.writing)+len(b.second) < limit {
		slot, more := b.next()
		if !more {
			break
		}
		switch e, known := b.store.At(slot); {
		case !known:
		case sorts && e.Deleted != deletesFirst:
			b.second = append(b.second, slot)
		default:
			add(slot, &e)
		}
	}
	for _, slot := range b.second {
		e, _ := b.store.At(slot)
		add(slot, &e)
	}
	return ops
}

// next returns the slot of an entry to write now, or false if there is none.
func (b *Backlog) next() (crdt.Slot, bool) {
	for b.writes.Len() > 0 {
		// The flag is gone if a local change won after the key was queued.
		if slot := b.writes.Pop(); b.keys.unset(slot, flagWrite) && !b.HoldsBack(slot) && !b.conns.withholds(slot) {
			return slot, true
		}
	}
	return 0, false
}

// took notes that the kernel took an entry.
func (b *Backlog) took(slot crdt.Slot, key []byte) {
	if u := b.unsettled.find(key); u != nil && u.older != nil {
		u.older = nil
		b.restated = append(b.restated, slot)
	}
	if b.keys.alsoPreexisting(slot) {
		b.restated = append(b.restated, slot)
	}
	if b.keys.is(slot, flagFailed) {
		b.restated = append(b.restated, slot)
		b.gainCapacity(2) // it takes them again, so it will take more
	}
}

// refused notes that the kernel refused an entry. For excused and moot, see Numbers.excuses.
func (b *Backlog) refused(slot crdt.Slot, why error, excused, ignorable bool) {
	b.keys.unset(slot, flagExcused)
	if excused {
		b.keys.set(slot, flagExcused)
	} else {
		b.refusal = why
	}
	if ignorable {
		b.keys.set(slot, flagIgnorable)
	}
	if errors.Is(why, mapwatch.ErrFull) {
		b.tries = 0
	}
	if b.keys.set(slot, flagFailed) {
		b.restated = append(b.restated, slot)
	}
	b.postpone(slot)
}

// postpone queues a key for Retry if it waits, is not queued to be written, was not evicted
// and does not wait for TakeOver.
func (b *Backlog) postpone(slot crdt.Slot) {
	if b.mayRetry(slot) && b.keys.set(slot, flagRetry) {
		b.retries.Push(slot)
	}
}

func (b *Backlog) mayRetry(slot crdt.Slot) bool {
	return !b.options.SendOnly && b.keys.waits(slot) && !b.keys.is(slot, flagWrite|flagEvicted) && !b.HoldsBack(slot)
}

// retryWindow is how many keys Retry may make unsettled, or have looked up, at a time.
const retryWindow = 8 << 10

// Retry schedules lookups of keys whose write failed or was put off. Settling such a key queues its
// entry again, unless a program has written the key. Keys take turns.
//
// A new element for a full map need not be settled, which would take several times as long as the write. Its
// key goes to Ready.Lookup, and Confirm queues the entry if the kernel map still lacks the key.
//
// The kernel sets the pace. Each element that leaves a full map makes room for one entry, and each
// entry that the kernel takes after all is followed by two more. One that a full map refuses ends
// that. Call Retry after each event with least 0, and now and then with a few keys that it tries in
// any case: nothing reports that another reason for a refusal is gone.
func (b *Backlog) Retry(least int, now int64) {
	b.tries = max(b.tries, least)
	limit := min(b.tries, max(least, retryWindow-b.unsettled.Len()))
	for range b.retries.Len() {
		if limit <= 0 {
			return
		}
		slot := b.retries.Pop()
		b.keys.unset(slot, flagRetry)
		if !b.mayRetry(slot) {
			continue
		}
		if b.retry(slot, now) {
			b.tries--
			limit--
		}
	}
	b.tries = 0 // all are being tried
}

// retry is Retry for one key. It returns false if the key is being tried already.
func (b *Backlog) retry(slot crdt.Slot, now int64) bool {
	b.postpone(slot)
	switch e, _ := b.store.At(slot); {
	case b.unsettled.find(e.Key) != nil:
		return false
	case b.refusedAsFull(slot):
		b.out.Lookup = append(b.out.Lookup, slot)
	default:
		b.unsettled.add(e.Key, now)
	}
	return true
}

// refusedAsFull reports whether a full map has refused an entry as a new element.
func (b *Backlog) refusedAsFull(slot crdt.Slot) bool {
	return b.full() && b.keys.is(slot, flagFailed) && b.inserts(slot)
}

// Retrying reports whether Retry has more to try, even with least 0.
func (b *Backlog) Retrying() bool { return b.tries > 0 && b.keys.failed > 0 }

// gainCapacity notes that the kernel is likely to take so many of the entries that it refused.
func (b *Backlog) gainCapacity(entries int) {
	if b.keys.failed > 0 && entries > 0 {
		b.tries = min(b.tries+entries, b.keys.failed)
	}
}

// full reports whether entries wait because the kernel map had no room for the latest one.
func (b *Backlog) full() bool { return b.Refused() > 0 && errors.Is(b.refusal, mapwatch.ErrFull) }

// evict notes that the kernel evicted a key's entry.
func (b *Backlog) evict(slot crdt.Slot) {
	b.keys.wait(slot, absence)
	b.keys.set(slot, flagEvicted)
}

// HoldsBack reports whether the entry in a slot waits for TakeOver, or is withheld.
func (b *Backlog) HoldsBack(slot crdt.Slot) bool {
	if !b.standby.now || !b.keys.waits(slot) {
		return b.keys.is(slot, flagWithheld)
	}
	e, known := b.store.At(slot)
	return known && !e.Deleted
}

// Held returns how many entries wait for TakeOver, or are withheld.
func (b *Backlog) Held() int {
	if !b.standby.now {
		return b.keys.withheld
	}
	return b.keys.waiting - b.keys.evicted - b.keys.failed - b.unsettled.parked
}

// ChangedSince reports whether a program or the agent has changed the element in a slot after some time (boot).
func (b *Backlog) ChangedSince(slot crdt.Slot, at int64) bool {
	r := b.keys.recent(slot)
	return r.active() > max(at, 0)
}

// Refused returns how many entries the kernel refused and still lacks, without those of Excused.
func (b *Backlog) Refused() int { return b.keys.failed - b.keys.excused }

// Excused returns how many entries wait for a row that no host is known to use.
func (b *Backlog) Excused() int { return b.keys.excused }

// Moot returns how many entries of Excused no failover needs.
func (b *Backlog) Ignorable() int { return b.keys.ignorable }

// Evicted returns how many entries of the store the kernel evicted. With Options.Apart there are
// none: they are in the other map.
func (b *Backlog) Evicted() int {
	if b.options.Apart {
		return 0
	}
	return b.keys.lost() - b.keys.lapsed
}

// Pending returns how many entries still wait to be written, without those of Held, Excused and Endings. If the
// kernel refused one of them, reason is the latest error.
func (b *Backlog) Pending() (n int, reason error) {
	if b.options.SendOnly {
		return 0, nil
	}
	if b.Refused() > 0 {
		reason = b.refusal
	}
	return b.keys.waiting - b.keys.evicted - b.keys.excused - b.Held() - b.unsettled.parked, reason
}

// Lacks reports why the kernel map does not have the entry in a slot: the entry still waits
// to be written (pending), or the kernel evicted it. pending is always false if this member
// never writes to the kernel map, or if the entry waits for TakeOver.
func (b *Backlog) Lacks(slot crdt.Slot) (pending, evicted bool) {
	return !b.options.SendOnly && b.keys.pending(slot) && !b.HoldsBack(slot), b.keys.is(slot, flagEvicted) && !b.keys.is(slot, flagRetained|flagLapsed) && !b.options.Apart
}

// Copy is what this member holds of one key. It has its own memory.
type Copy struct {
	crdt.Entry
	Pending bool // the kernel map does not have the entry yet
	Evicted bool // the kernel map had the entry and evicted it
}

// Copy copies the entry in a slot, which must hold one.
func (b *Backlog) Copy(slot crdt.Slot) Copy {
	e, _ := b.store.At(slot)
	return b.AppendCopy(make([]byte, 0, len(e.Key)+len(e.Value)), slot, e)
}

// AppendCopy copies an entry to the end of memory, which must have room for key and value.
func (b *Backlog) AppendCopy(memory []byte, slot crdt.Slot, e crdt.Entry) Copy {
	memory = append(append(memory, e.Key...), e.Value...)
	at := len(memory) - len(e.Value)
	e.Key, e.Value = memory[at-len(e.Key):at:at], memory[at:len(memory):len(memory)]
	c := Copy{Entry: e}
	c.Pending, c.Evicted = b.Lacks(slot)
	return c
}
