package reconcile

import (
	"errors"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// Backlog tracks the entries that the kernel map lacks, and chooses which of them to write next.
// Such an entry is said to wait, for one of these reasons:
//
//   - It is about to be written.
//   - The kernel has refused it. A lookup precedes the next attempt, see Retry.
//   - The kernel has evicted it.
//   - This host is on standby, and writes the entry at Map.TakeOver.
//   - A clock change has outdated the times in its element, which WriteMoved corrects.
//   - Its connection may have ended, so Conns leaves it out of the kernel map (see Stale and
//     Deadlines).
//   - It is a drop: a tombstone that only frees space in the store, and leaves the element in the
//     kernel map (lru_drop.go).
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

	writes  crdt.Queue  // keys whose entry must be written
	retries crdt.Queue  // keys to look up before their entry is written again
	writing []crdt.Slot // the slots of the writes that take returned last
	second  []crdt.Slot // a buffer in which take collects the deletes that follow the updates, or vice versa
	refusal error       // the error of the latest write that the kernel refused
	tries   int         // how many refused writes the kernel is likely to accept now, see Retry
}

// write queues a waiting entry for the kernel map. Every write passes through here. A drop, the
// tombstone that only frees space in the store of an LRU map, is never queued.
func (b *Backlog) write(slot crdt.Slot) {
	if b.capacity.lru && b.lru.skipsWrite(slot) {
		return
	}
	if (b.standby.Outgoing() || b.keys.is(slot, flagWithheld)) && b.keys.prior(slot) == absence {
		// The kernel map was known to lack the key: this host is handing its connections over, or
		// has withheld the entry as possibly stale. Any element with that key is therefore a new
		// connection, which another host's tombstone must not delete.
		if e, _ := b.store.At(slot); e.Deleted {
			b.keys.synced(slot)
			b.keys.saved.restate(slot)
			return
		}
	}
	if !b.options.SendOnly && b.keys.set(slot, flagWrite) {
		b.writes.Push(slot)
	}
}

// writeFresh queues the write of an entry that another member has just sent, in a plain map. No earlier
// write of the key may be pending. prior is the fingerprint of the content that the write will replace.
func (b *Backlog) writeFresh(slot crdt.Slot, prior fingerprint) {
	b.keys.waitFresh(slot, prior)
	b.writes.Push(slot)
}

// writeUnlessTaken queues a waiting entry whose key no lookup has just read. If a program may have
// inserted a new connection with that key unnoticed, a lookup comes first, and Map.Confirm cancels
// the write if the lookup finds an element.
func (b *Backlog) writeUnlessTaken(slot crdt.Slot) {
	b.write(slot)
	if b.conns.mayBeTaken(slot) {
		b.out.Lookup = append(b.out.Lookup, slot)
	}
}

// inserts reports whether the write of a waiting entry would add a new element, because the kernel
// map was last known to lack the key. It is always false for a map with several copies of a key or
// a value for each CPU, which one lookup cannot check.
func (b *Backlog) inserts(slot crdt.Slot) bool {
	return b.keys.prior(slot) == absence && !b.options.Copies && !b.options.PerCPU
}

// take appends at most limit queued writes to ops, each key once.
func (b *Backlog) take(ops []mapwatch.Op, limit int) []mapwatch.Op {
	b.writing = b.writing[:0]
	b.second = b.second[:0]
	add := func(slot crdt.Slot, e *crdt.Entry) {
		ops = append(ops, mapwatch.Op{})
		op := &ops[len(ops)-1] // Filling an Op in place is faster than copying one.
		op.Key = e.Key
		op.Value = e.Value
		op.Delete = e.Deleted
		b.writing = append(b.writing, slot)
	}
	// A batch system call takes only updates or only deletes, so the writes are grouped by kind.
	// Deletes go first if they free space in a full map, or release the ports of connections. Otherwise
	// they go last, so that, for example, a firewall rule stays until its replacement is there. If the
	// map could overflow before those deletes, the writes stay in the order of the queue.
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
		slot := b.writes.Pop()
		// flagWrite is clear if a local change has replaced the entry since it was queued. No write
		// is needed then.
		queued := b.keys.unset(slot, flagWrite)
		if queued && !b.HoldsBack(slot) && !b.conns.withholds(slot) {
			return slot, true
		}
	}
	return 0, false
}

// took notes that the kernel has accepted the write of an entry.
func (b *Backlog) took(slot crdt.Slot, key []byte) {
	if u := b.unsettled.find(key); u != nil && u.older != nil {
		u.older = nil
		b.keys.saved.restate(slot)
	}
	if b.keys.alsoPreexisting(slot) {
		b.keys.saved.restate(slot)
	}
	if b.keys.is(slot, flagFailed) {
		b.gainCapacity(2) // The kernel has accepted an entry that it refused before, so it will probably accept more.
	}
}

// refused notes that the kernel has refused the write of an entry, and queues the entry for Retry.
// excused means that the failure is no fault of this host, and ignorable that no failover needs the
// entry: see Numbers.excuses.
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
		b.keys.saved.restate(slot)
	}
	b.postpone(slot)
}

// appendRefused appends the refused entries that are not saved as such yet to slots.
func (b *Backlog) appendRefused(slots []crdt.Slot) []crdt.Slot {
	for _, slot := range b.keys.saved.restated {
		if b.keys.is(slot, flagFailed) {
			slots = append(slots, slot)
		}
	}
	return slots
}

// postpone queues a waiting key for Retry, unless its write is queued already, the kernel has
// evicted it, or it is held back.
func (b *Backlog) postpone(slot crdt.Slot) {
	if b.mayRetry(slot) && b.keys.set(slot, flagRetry) {
		b.retries.Push(slot)
	}
}

func (b *Backlog) mayRetry(slot crdt.Slot) bool {
	if b.options.SendOnly || !b.keys.waits(slot) {
		return false
	}
	queuedOrEvicted := b.keys.is(slot, flagWrite|flagEvicted)
	return !queuedOrEvicted && !b.HoldsBack(slot)
}

// retryWindow limits the lookups that one call of Retry schedules. Keys that are unsettled already
// count against the limit.
const retryWindow = 8 << 10

// Retry schedules lookups of keys whose write has failed or was postponed. Settling such a key
// queues its entry again, unless a program has written the key. The keys are tried in rotation.
//
// Settling takes several times as long as a write, so it is skipped for a new element that a full
// map has refused. Its key goes to Ready.Lookup, and Map.Confirm queues the entry if the kernel map
// still lacks the key.
//
// The kernel sets the pace. Each element that leaves a full map allows one attempt, and each
// successful attempt allows two more. The attempts stop when a full map refuses one.
//
// The argument least is how many keys are tried regardless of that pace. Call Retry with 0 after
// each event. Also call it now and then with a small number, because no event reports that a cause
// of refusal other than a full map is gone.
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
	b.tries = 0 // Every queued key is being tried.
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

// refusedAsFull reports whether the entry in a slot is a new element that a full kernel map has
// refused.
func (b *Backlog) refusedAsFull(slot crdt.Slot) bool {
	return b.full() && b.keys.is(slot, flagFailed) && b.inserts(slot)
}

// Retrying reports whether refused entries are due for another attempt, so that even Retry(0, now)
// has work to do.
func (b *Backlog) Retrying() bool { return b.tries > 0 && b.keys.failed > 0 }

// gainCapacity allows Retry the given number of further attempts at refused entries, because the
// kernel is likely to accept them.
func (b *Backlog) gainCapacity(entries int) {
	if b.keys.failed > 0 && entries > 0 {
		b.tries = min(b.tries+entries, b.keys.failed)
	}
}

// full reports whether there are refused entries, and the kernel's latest refusal was because the
// map was full.
func (b *Backlog) full() bool { return b.Refused() > 0 && errors.Is(b.refusal, mapwatch.ErrFull) }

// evict marks the entry in a slot as evicted: it waits, but is not written again.
func (b *Backlog) evict(slot crdt.Slot) {
	b.keys.wait(slot, absence)
	b.keys.set(slot, flagEvicted)
}

// HoldsBack reports whether the entry in a slot is kept out of the kernel map on purpose: until
// this standby takes over, or because its connection may have ended (see Stale).
func (b *Backlog) HoldsBack(slot crdt.Slot) bool {
	if !b.standby.now || !b.keys.waits(slot) {
		return b.keys.is(slot, flagWithheld)
	}
	e, known := b.store.At(slot)
	return known && !e.Deleted
}

// Held returns how many entries are kept out of the kernel map on purpose, on standby or as
// possibly ended connections.
func (b *Backlog) Held() int {
	if !b.standby.now {
		return b.keys.withheld
	}
	return b.keys.waiting - b.keys.evicted - b.keys.failed - b.unsettled.parked
}

// ChangedSince reports whether a program or the agent has changed the element in a slot after the
// boot time at.
func (b *Backlog) ChangedSince(slot crdt.Slot, at int64) bool {
	r := b.keys.recent(slot)
	return r.active() > max(at, 0)
}

// Refused returns how many entries the kernel has refused and still lacks, without the failures
// that are no fault of this host (see Excused).
func (b *Backlog) Refused() int { return b.keys.failed - b.keys.excused }

// Excused returns how many entries cannot be written, through no fault of this host. Such an entry
// refers to a row of a per-host table, for example a backend, that this host lacks. Either no host
// is known to use the row, or the entry is this member's own and its element is still in the kernel
// map. See Numbers.
func (b *Backlog) Excused() int { return b.keys.excused }

// Ignorable returns how many of the Excused entries no failover needs.
func (b *Backlog) Ignorable() int { return b.keys.ignorable }

// Evicted returns how many entries of the store the kernel has evicted. It returns 0 if remote
// entries go to a separate fallback map (Options.Apart), where programs still find them.
func (b *Backlog) Evicted() int {
	if b.options.Apart {
		return 0
	}
	return b.keys.lost() - b.keys.lapsed
}

// Pending returns how many entries still wait to be written. It leaves out entries that are
// evicted, held back on purpose (Held) or excused (Excused), and deletes that wait for a check that
// their element is unused (LastLookups). If the kernel has refused one of the entries, reason is
// the latest error.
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

// Copy is a copy of one entry, together with its state in the kernel map. It shares no memory with
// the store.
type Copy struct {
	crdt.Entry
	Pending bool // the kernel map does not have the entry yet
	Evicted bool // the kernel map had the entry and evicted it
}

// Copy returns a Copy of the entry in a slot. The slot must hold an entry.
func (b *Backlog) Copy(slot crdt.Slot) Copy {
	e, _ := b.store.At(slot)
	return b.AppendCopy(make([]byte, 0, len(e.Key)+len(e.Value)), slot, e)
}

// AppendCopy is Copy without an allocation: it puts key and value at the end of memory, which must
// have the capacity for them.
func (b *Backlog) AppendCopy(memory []byte, slot crdt.Slot, e crdt.Entry) Copy {
	memory = append(append(memory, e.Key...), e.Value...)
	at := len(memory) - len(e.Value)
	e.Key, e.Value = memory[at-len(e.Key):at:at], memory[at:len(memory):len(memory)]
	c := Copy{Entry: e}
	c.Pending, c.Evicted = b.Lacks(slot)
	return c
}

// Writing reports whether entries are queued for the kernel map, and not yet returned by Map.Ready.
func (b *Backlog) Writing() bool { return b.writes.Len() > 0 }
