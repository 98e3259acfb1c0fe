package conn

import (
	"bytes"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
)

// Connections can share a dependent. If a program opens a new connection and finds the dependent
// already in the map, it does not write the dependent, so only the new parent shows that the
// dependent is needed. The agent may apply another host's delete of the dependent before it has
// seen that parent, and no order of reads and writes rules that out.
//
// So the agent remembers the value of each dependent that it deletes, until it has seen all
// connections from before the delete. If one of them refers to the dependent, and a lookup shows
// that no program has written the key, the agent restores the dependent.
//
// HAZARD: the agent is killed meanwhile, or deletes more than maxDeletedDependents elements at
// once. The connection then lacks the dependent. If the connection ends before the dependent is
// back, only expiry deletes the dependent.

// maxDeletedDependents bounds the memory of DeletedDependents when a whole map is flushed.
const maxDeletedDependents = 1 << 16

// DeletedDependents remembers the dependents that the agent is about to delete from the kernel map,
// or has just deleted.
type DeletedDependents struct {
	options   *policy.Options
	store     *crdt.Store
	keys      *keyTable
	unsettled *engine.Unsettled
	standby   *policy.Standby

	elements map[crdt.Slot]removal
	latest   int64 // boot time: when the agent last deleted a remembered element
	read     int64 // boot time given to the latest Forget: the agent has seen all connections that began earlier
}

type removal struct {
	value  []byte
	at     int64 // boot time: when the agent deleted the element; 0: it has not
	wanted bool  // a connection of this host refers to the element
}

// Len returns how many elements are remembered.
func (r *DeletedDependents) Len() int { return len(r.elements) }

// Latest returns the boot time at which the agent last deleted a remembered element, or 0.
func (r *DeletedDependents) Latest() int64 { return r.latest }

// Forget discards the values of deleted dependents that no connection has turned out to need. Call
// it each second. The argument read is a boot time: the agent must have seen all connections that
// began on this host before then. Forget applies that time only in its next call, when the lookups
// that confirm those connections are over.
func (r *DeletedDependents) Forget(read int64) {
	before := r.read
	r.read = read
	for slot, e := range r.elements {
		pending := r.keys.Waits(slot) || e.at >= before
		if entry, _ := r.store.At(slot); !pending && r.unsettled.Find(entry.Key) == nil {
			delete(r.elements, slot)
		}
	}
	if len(r.elements) == 0 {
		r.elements = nil // a Go map never shrinks
	}
}

// replacing remembers the value of the dependent cur if e is a tombstone that is about to replace
// it. e comes from another member or from expiry, never from a program of this host.
func (r *DeletedDependents) replacing(slot crdt.Slot, cur, e crdt.Entry, unbound bool) {
	deletesLive := e.Deleted && !cur.Deleted
	if r.options.Kept == 0 || !deletesLive || e.Compare(cur) <= 0 {
		return
	}
	writesKernel := !r.standby.On() && !r.options.SendOnly && !unbound
	mayRestore := writesKernel && r.options.Updates == policy.FateSpread
	full := len(r.elements) >= maxDeletedDependents
	if !mayRestore || r.keys.Base(slot) == engine.Absent || full {
		return
	}
	if r.elements == nil {
		r.elements = make(map[crdt.Slot]removal)
	}
	r.elements[slot] = removal{value: bytes.Clone(cur.Value)}
}

// has reports whether the value of a deleted dependent is still remembered for the slot, so that it
// can be restored.
func (r *DeletedDependents) has(slot crdt.Slot) bool {
	_, has := r.elements[slot]
	return has
}

// drop forgets the value of a deleted dependent, because its key has a new value.
func (r *DeletedDependents) drop(slot crdt.Slot) { delete(r.elements, slot) }

// deleted notes that the agent has deleted an element at the given boot time.
func (r *DeletedDependents) deleted(slot crdt.Slot, key []byte, at int64) {
	e, has := r.elements[slot]
	if !has {
		return
	}
	e.at = at
	r.latest = at
	r.elements[slot] = e
	if e.wanted {
		r.unsettled.Add(key, at)
	}
}

// want notes that a connection of this host refers to a deleted dependent, which must therefore be
// restored.
func (r *DeletedDependents) want(slot crdt.Slot, key []byte, now int64) {
	e, has := r.elements[slot]
	if !has {
		return
	}
	e.wanted = true
	r.elements[slot] = e
	if e.at != 0 {
		r.unsettled.Add(key, now)
	}
}

// restoreDependent writes a deleted dependent again if a connection of this host needs it. A lookup
// has just shown that the kernel map lacks the key.
func (cs *Conns) restoreDependent(slot crdt.Slot, now int64) {
	m := cs.m
	e := cs.DeletedDependents.elements[slot]
	if !e.wanted || e.at == 0 || m.Standby.On() {
		return
	}
	ended, _ := m.Store.At(slot)
	if !ended.Deleted || !m.Renew(slot, crdt.Entry{Key: ended.Key, Value: e.value}, cs.versionOfRestore(ended.Version), now) {
		return
	}
	cs.keys.advance(usedHere, slot, now)
	cs.keys.advance(parentUsedAt, slot, now)
	// The connection may have ended already. The dependent is therefore deleted again unless a
	// parent refers to it.
	cs.ImpliedExpiry.strand(slot, now)
	m.Keys.Wait(slot, engine.Absent)
	m.Write(slot)
}
