package conn

import (
	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine"
)

// During a handover, a connection that the outgoing host removes lives on in the store, because the
// removal may be a flush. But if that host gives the connection's port to a new connection, the old
// one has really ended. It must then be deleted: its cleanup on the incoming host would otherwise
// delete the dependent for that port, which the new connection needs.
//
// Such a removed entry is called superseded. An entry is superseded if all of this holds for one of
// its dependents:
//
//   - A program has given the dependent another value since the entry's version.
//   - The dependent has another parent in the entry's map, and that parent is in the kernel map.
//   - No count of the parents (linkCount) has found two such parents at once, or a parent in
//     another map, for this dependent or for many others. Otherwise connections share the
//     dependent, and a new value does not mean a new connection.
//
// HAZARD: a port is reused after the last count before a flush, or around a restart of the agent.
// Ended connections then stay.

// Prune returns the Transfer that deletes the connections which this host has removed, and whose ports
// it has given to new connections. It does nothing unless this host is handing its traffic over.
func Prune(cs *Conns, links Links) *Transfer {
	t := &Transfer{cs: cs, m: cs.m}
	if !cs.m.Standby.Outgoing() {
		return t
	}
	count, round := cs.handover.linkCount.begin(cs, links)
	t.passes = []pass{count, func(slot crdt.Slot, e crdt.Entry, now, wall int64) {
		if t.wasOwn(slot, e) && cs.handover.linkCount.supersedes(e, links, round, wall-now) {
			t.end(e, now, wall)
		}
	}}
	return t
}

// linkCount counts, in repeated rounds, how many entries of one map refer to each dependent. It
// lasts for one handover.
type linkCount struct {
	round   uint32
	kept    map[*Conns]*dependentMap
	parents map[*Conns]*dependentMap // for each map with dependents in this map: which of them have one parent there, or several

	held, heldBefore *int  // how many elements the kernel map had in the latest round and in the one before; each round has its own counter
	used             int64 // boot time: the value of Uses.Latest when heldBefore was set
	flushed          bool  // showsFlush was true after an earlier round
}

// showsFlush reports whether the kernel map has lost more than half of its elements from one round
// of counting to the next. If Uses.hidesUse is true, the loss is summed over consecutive rounds in
// which no program has written the map, because the timers empty such a map gradually once the
// traffic has moved away.
func (c *linkCount) showsFlush() bool {
	return c.flushed || (c.heldBefore != nil && *c.held*2 < *c.heldBefore)
}

// If more than one in rareSharing dependents of a map have several parents, no dependent of that
// map is trusted to have just one parent. A few are tolerated, because a port that is reused during
// a scan looks like a dependent with two parents.
const rareSharing = 100

// dependentMap holds the counts of a linkCount for one map of dependents.
type dependentMap struct {
	elements        []dependentCount // indexed by slot
	counted, shared int
}

type dependentCount struct {
	round  uint32 // the latest round that found a parent of the element
	shared bool
}

// count notes that the given round has found a parent of the element in a slot. A second parent in
// one round makes the element shared.
func (k *dependentMap) count(slot crdt.Slot, round uint32) {
	if missing := int(slot) + 1 - len(k.elements); missing > 0 {
		k.elements = append(k.elements, make([]dependentCount, missing)...)
	}
	e := &k.elements[slot]
	if e.round == 0 {
		k.counted++
	} else if e.round == round {
		k.share(slot)
	}
	e.round = max(e.round, round)
}

// share notes that the dependent in a slot has several parents. It returns false if no round has
// found any parent of it.
func (k *dependentMap) share(slot crdt.Slot) bool {
	counted := int(slot) < len(k.elements) && k.elements[slot].round != 0
	if counted && !k.elements[slot].shared {
		k.elements[slot].shared = true
		k.shared++
	}
	return counted
}

// addParent registers parent as a map whose entries have dependents in this map. It returns an empty
// dependentMap, in which parent counts the parents of these dependents.
func (c *linkCount) addParent(parent *Conns) *dependentMap {
	if c.parents == nil {
		c.parents = make(map[*Conns]*dependentMap)
	}
	c.parents[parent] = &dependentMap{}
	return c.parents[parent]
}

// isExclusive reports whether the given round of counting, or a later one, has found a parent of
// the dependent in a slot, and nothing suggests that connections share the dependent. k may be nil.
func (k *dependentMap) isExclusive(slot crdt.Slot, round uint32) bool {
	sharingIsRare := k != nil && k.shared*rareSharing <= k.counted
	hasParent := sharingIsRare && int(slot) < len(k.elements) && k.elements[slot].round >= round
	return hasParent && !k.elements[slot].shared
}

// begin starts the next round of counting the parents of a map's dependents. It returns the function to
// call with each entry, and the round's number. The first round also counts the parents that the
// kernel map lacks, because the agent may have been down during a flush. It therefore cannot show
// that a port was reused.
func (c *linkCount) begin(cs *Conns, links Links) (pass, uint32) {
	m := cs.m
	c.round++
	if c.round == 1 {
		c.kept = make(map[*Conns]*dependentMap)
	}
	kept := c.kept
	round := c.round
	held := new(int)
	c.flushed = c.showsFlush()
	if c.heldBefore == nil || !cs.Uses.hidesUse() || c.used != cs.Uses.Latest() {
		c.heldBefore = c.held
		c.used = cs.Uses.Latest()
	}
	c.held = held
	return func(slot crdt.Slot, e crdt.Entry, _, _ int64) {
		if round == 1 || m.Keys.Base(slot) != engine.Absent {
			*held++
		}
		if round > 1 && (m.Keys.Base(slot) == engine.Absent || m.Unsettled.Find(e.Key) != nil) {
			return
		}
		for to, key := range links(e) {
			if slot, known := to.m.Store.Find(key); known {
				if kept[to] == nil {
					kept[to] = to.handover.linkCount.addParent(cs)
				}
				kept[to].count(slot, round)
				for parent, other := range to.handover.linkCount.parents {
					if parent != cs && other.share(slot) {
						kept[to].share(slot)
					}
				}
			}
		}
	}, round
}

// supersedes reports whether the given round of counting shows that a new connection has taken over a
// dependent of the removed entry e, so that e has really ended. booted is the wall time of the boot.
func (c *linkCount) supersedes(e crdt.Entry, links Links, round uint32, booted int64) bool {
	for to, key := range links(e) {
		if slot, known := to.m.Store.Find(key); known && round > 1 && c.kept[to].isExclusive(slot, round) {
			if at := to.keys.last(rewrittenAt, slot); at != 0 && e.Version.Time.MadeAt() < booted+at {
				return true
			}
		}
	}
	return false
}
