package reconcile

import (
	"iter"

	"github.com/mapgossip/mapgossip/crdt"
)

// During a handover, a connection that the outgoing host removes lives on, because the removal may be a flush. But if that host
// gives its port to another connection, it has really ended, and its cleanup would delete the other one's reverse element.
//
// So a removed entry is superseded if all of this holds for an element that it keeps:
//
//   - A program has given the element another value since the entry's version.
//   - Another entry of the same map keeps the element, and is in the kernel map.
//   - No census has found two such entries at once. Else connections share the element, and its value may be any state.
//
// HAZARD: a port is reused after the last census before a flush, or before a restart of the agent. The ended connection then stays.

// Referents yields the maps and keys that an entry keeps.
type Referents func(crdt.Entry) iter.Seq2[*Map, []byte]

// Prune returns the Transfer that deletes the superseded entries. It does nothing unless this host is outgoing.
func Prune(m *Map, referents Referents) *Transfer {
	t, s := &Transfer{m: m}, &m.Standby
	if !s.Outgoing() {
		return t
	}
	count, round := s.census.begin(m, referents)
	t.passes = []pass{count, func(slot crdt.Slot, e crdt.Entry, now, wall int64) {
		if (e.Version.Member == m.member || s.hasReleased(e)) && t.isRemoved(slot, e) && s.census.supersedes(e, referents, round, wall-now) {
			m.expire(crdt.Entry{Key: e.Key, Version: m.Stamps.ofTransfer(e, m.member, wall)}, now)
		}
	}}
	return t
}

// census counts which elements the entries of one map keep. It lasts for one handover.
type census struct {
	round uint32
	kept  map[*Map][]keepers // by slot
}

// keepers is what a census knows of the entries that keep one element.
type keepers struct {
	round  uint32 // the latest in which one was in the kernel map
	shared bool
}

// of returns the keepers of a key and its slot, or nil if the key has no entry.
func (c *census) of(to *Map, key []byte) (*keepers, crdt.Slot) {
	slot, known := to.Store.Find(key)
	if !known {
		return nil, 0
	}
	if c.kept == nil {
		c.kept = make(map[*Map][]keepers)
	}
	if missing := int(to.Store.Slots()) - len(c.kept[to]); missing > 0 {
		c.kept[to] = append(c.kept[to], make([]keepers, missing)...)
	}
	return &c.kept[to][slot], slot
}

// begin returns the pass that takes the next census of m, and its round.
func (c *census) begin(m *Map, referents Referents) (pass, uint32) {
	c.round++
	round := c.round
	return func(slot crdt.Slot, e crdt.Entry, _, _ int64) {
		if m.keys.prior(slot) == absence || m.Unsettled.find(e.Key) != nil {
			return
		}
		for to, key := range referents(e) {
			if k, _ := c.of(to, key); k != nil {
				k.round, k.shared = max(k.round, round), k.shared || k.round == round
			}
		}
	}, round
}

// supersedes reports whether a round shows that a removed entry is superseded. booted is the wall time of the boot.
func (c *census) supersedes(e crdt.Entry, referents Referents, round uint32, booted int64) bool {
	for to, key := range referents(e) {
		if k, slot := c.of(to, key); k != nil && k.round >= round && !k.shared {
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
