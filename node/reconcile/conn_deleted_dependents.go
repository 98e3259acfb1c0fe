package reconcile

import (
	"bytes"

	"github.com/mapgossip/mapgossip/crdt"
)

// Connections can share a kept element. A program that finds the element does not write it, so only the new connection shows the
// use. The agent may delete the element before it has seen that connection, and no order of reads and writes rules that out.
//
// So the agent remembers the value of each kept element that it deletes, until it has seen all connections from before the delete.
// If one of them refers to the element, and a lookup shows that no program has written another one, the agent restores the element.
//
// HAZARD: the agent is killed meanwhile, or deletes more than maxDeletedDependents elements at once. The connection then lacks the element.
// If the connection ends before the element is back, only expiry deletes the element.

// maxDeletedDependents bounds the memory of Removed, for a flush.
const maxDeletedDependents = 1 << 16

// Removed has the kept elements that the agent is about to delete from the kernel map, or has just deleted.
type DeletedDependents struct {
	options   *Options
	store     *crdt.Store
	keys      *keyTable
	unsettled *Unsettled
	standby   *Standby

	elements map[crdt.Slot]removal
	latest   int64 // boot: see Latest
	read     int64 // boot: the argument of the last Forget
}

type removal struct {
	value  []byte
	at     int64 // boot: when the agent deleted the element; 0: it has not
	wanted bool  // a connection of this host refers to the element
}

// Len returns how many elements are remembered.
func (r *DeletedDependents) Len() int { return len(r.elements) }

// Latest returns when (boot) the agent last deleted a remembered element, or 0.
func (r *DeletedDependents) Latest() int64 { return r.latest }

// Forget notes that records or scans have shown all connections that began on this host before some time (boot). Call it each
// second. It takes effect at the next call: the lookups that confirm those connections are over by then.
func (r *DeletedDependents) Forget(read int64) {
	before := r.read
	r.read = read
	for slot, e := range r.elements {
		pending := r.keys.waits(slot) || e.at >= before
		if entry, _ := r.store.At(slot); !pending && r.unsettled.find(entry.Key) == nil {
			delete(r.elements, slot)
		}
	}
	if len(r.elements) == 0 {
		r.elements = nil // a Go map never shrinks
	}
}

// replacing notes that e, which no program of this host made, is about to be merged with cur.
func (r *DeletedDependents) replacing(slot crdt.Slot, cur, e crdt.Entry, unbound bool) {
	if r.options.Kept == 0 || !e.Deleted || cur.Deleted || e.Compare(cur) <= 0 {
		return
	}
	if r.standby.now || r.options.SendOnly || r.options.Updates != FateSpread || unbound || r.keys.prior(slot) == absence || len(r.elements) >= maxDeletedDependents {
		return
	}
	if r.elements == nil {
		r.elements = make(map[crdt.Slot]removal)
	}
	r.elements[slot] = removal{value: bytes.Clone(cur.Value)}
}

// has reports whether the element in a slot is remembered.
func (r *DeletedDependents) has(slot crdt.Slot) bool {
	_, has := r.elements[slot]
	return has
}

// drop forgets an element, because its key has another value.
func (r *DeletedDependents) drop(slot crdt.Slot) { delete(r.elements, slot) }

// deleted notes that the agent has deleted an element at some time (boot).
func (r *DeletedDependents) deleted(slot crdt.Slot, key []byte, at int64) {
	e, has := r.elements[slot]
	if !has {
		return
	}
	e.at, r.latest = at, at
	if r.elements[slot] = e; e.wanted {
		r.unsettled.add(key, at)
	}
}

// want notes that a connection of this host refers to a deleted key.
func (r *DeletedDependents) want(slot crdt.Slot, key []byte, now int64) {
	e, has := r.elements[slot]
	if !has {
		return
	}
	e.wanted = true
	if r.elements[slot] = e; e.at != 0 {
		r.unsettled.add(key, now)
	}
}

// restore brings a wanted element back. A lookup has just shown that the kernel map lacks the key, as its tombstone says.
func (cs *Conns) restoreDependent(slot crdt.Slot, now int64) {
	m, e := cs.m, cs.DeletedDependents.elements[slot]
	if !e.wanted || e.at == 0 || m.Standby.now {
		return
	}
	ended, _ := m.Store.At(slot)
	if !ended.Deleted || !m.renew(slot, crdt.Entry{Key: ended.Key, Value: e.value}, m.Stamps.ofRestore(ended.Version), now) {
		return
	}
	m.keys.advance(usedHere, slot, now)
	m.keys.advance(parentUsedAt, slot, now)
	cs.ImpliedExpiry.strand(slot, now) // the connection may have ended already
	m.keys.wait(slot, absence)
	m.Backlog.write(slot)
}
