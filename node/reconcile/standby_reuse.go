package reconcile

import "github.com/mapgossip/mapgossip/crdt"

// During a handover, a connection that the outgoing host removes lives on, because the removal may be a flush. But if that host
// gives its port to another connection, it has really ended, and its cleanup would delete the other one's reverse element.
//
// So a removed entry is superseded if all of this holds for an element that it keeps:
//
//   - A program has given the element another value since the entry's version.
//   - Another entry of the same map keeps the element, and is in the kernel map.
//   - No census has found two such entries at once, or one of another map, for this element or for many others. Else
//     connections share the element, and its value may be any state.
//
// HAZARD: a port is reused after the last census before a flush, or around a restart of the agent. Ended connections then stay.

// Prune returns the Transfer that deletes the superseded entries. It does nothing unless this host is outgoing.
func Prune(m *Map, links Links) *Transfer {
	t, s := &Transfer{m: m}, &m.Standby
	if !s.Outgoing() {
		return t
	}
	count, round := s.linkCount.begin(m, links)
	t.passes = []pass{count, func(slot crdt.Slot, e crdt.Entry, now, wall int64) {
		if t.wasOwn(slot, e) && s.linkCount.supersedes(e, links, round, wall-now) {
			t.end(e, now, wall)
		}
	}}
	return t
}

// census counts which elements the entries of one map keep. It lasts for one handover.
type linkCount struct {
	round   uint32
	kept    map[*Map]*dependentMap
	parents map[*Map]*dependentMap // what the censuses of other maps know of this one

	held, heldBefore *int  // elements in the kernel map, by the latest round and the one before; each round counts in its own
	used             int64 // Uses.Latest when heldBefore was set
	flushed          bool  // an earlier round has shown a flush
}

// showsFlush reports whether the kernel map has lost more than half of its elements from one round to the next. With hidesUse,
// rounds without a write count as one: its timers empty the map once the address has moved.
func (c *linkCount) showsFlush() bool {
	return c.flushed || c.heldBefore != nil && *c.held*2 < *c.heldBefore
}

// If more than one in rareSharing of a map's kept elements are shared, any of them may be. A few only look shared,
// because a port was reused during a scan.
const rareSharing = 100

// dependentMap is what a census knows of a map with kept elements.
type dependentMap struct {
	elements        []dependentCount // by slot
	counted, shared int
}

type dependentCount struct {
	round  uint32 // the latest that counted it
	shared bool
}

// count notes an entry that keeps the element in a slot.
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

// share notes that the element in a slot is shared. It returns false if no round has counted that element.
func (k *dependentMap) share(slot crdt.Slot) bool {
	counted := int(slot) < len(k.elements) && k.elements[slot].round != 0
	if counted && !k.elements[slot].shared {
		k.elements[slot].shared = true
		k.shared++
	}
	return counted
}

// addParent returns the empty record for a map whose entries keep elements of this one.
func (c *linkCount) addParent(m *Map) *dependentMap {
	if c.parents == nil {
		c.parents = make(map[*Map]*dependentMap)
	}
	c.parents[m] = &dependentMap{}
	return c.parents[m]
}

// isExclusive reports whether a round has counted the element in a slot, and nothing suggests that connections share it. k may be nil.
func (k *dependentMap) isExclusive(slot crdt.Slot, round uint32) bool {
	return k != nil && k.shared*rareSharing <= k.counted && int(slot) < len(k.elements) && k.elements[slot].round >= round && !k.elements[slot].shared
}

// begin returns the pass that takes the next census of m, and its round. The first census counts removed entries, too:
// the agent may have been down during a flush. So that census supersedes nothing.
func (c *linkCount) begin(m *Map, links Links) (pass, uint32) {
	if c.round++; c.round == 1 {
		c.kept = make(map[*Map]*dependentMap)
	}
	kept, round, held := c.kept, c.round, new(int)
	if c.flushed = c.showsFlush(); c.heldBefore == nil || !m.Conns.Uses.hidesUse() || c.used != m.Conns.Uses.Latest() {
		c.heldBefore, c.used = c.held, m.Conns.Uses.Latest()
	}
	c.held = held
	return func(slot crdt.Slot, e crdt.Entry, _, _ int64) {
		if round == 1 || m.keys.prior(slot) != absence {
			*held++
		}
		if round > 1 && (m.keys.prior(slot) == absence || m.Unsettled.find(e.Key) != nil) {
			return
		}
		for to, key := range links(e) {
			if slot, known := to.Store.Find(key); known {
				if kept[to] == nil {
					kept[to] = to.Standby.linkCount.addParent(m)
				}
				kept[to].count(slot, round)
				for parent, other := range to.Standby.linkCount.parents {
					if parent != m && other.share(slot) {
						kept[to].share(slot)
					}
				}
			}
		}
	}, round
}

// supersedes reports whether a round shows that a removed entry is superseded. booted is the wall time of the boot.
func (c *linkCount) supersedes(e crdt.Entry, links Links, round uint32, booted int64) bool {
	for to, key := range links(e) {
		if slot, known := to.Store.Find(key); known && round > 1 && c.kept[to].isExclusive(slot, round) {
			if at := to.keys.last(rewrittenAt, slot); at != 0 && madeAt(e.Version) < booted+at {
				return true
			}
		}
	}
	return false
}

// noteWrite notes a change that a program made at some time (boot), before it is merged.
func (s *Standby) noteWrite(slot crdt.Slot, c Content, values *Values, at int64) {
	if s.Outgoing() && c.Present {
		if cur, _ := s.store.At(slot); !values.Same(contentOf(cur), c) {
			s.keys.advance(rewrittenAt, slot, at)
		}
	}
}
