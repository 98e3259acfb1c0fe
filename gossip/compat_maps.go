package gossip

import (
	"context"
	"fmt"
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip/internal/rumor"
	"github.com/mapgossip/mapgossip/gossip/wire"
)

// This file compensates for the map information that members of earlier releases do not report.

// Unheld selects the entries of an LRU map that can leave the store without harm to members of
// earlier releases, which would mistake that for a delete. It filters entries in place, and keeps
// an entry only if every such living member has the entry in its store but not in its kernel map.
// Values are ignored. Unheld fails if such a member does not answer.
func (c *Cluster) Unheld(ctx context.Context, mapName string, entries []crdt.Entry) ([]crdt.Entry, error) {
	m := c.maps.find(mapName)
	if m == nil {
		return nil, rumor.ErrMapDropped
	}
	c.mu.Lock()
	earlier := c.members.peersWhere(func(r *member) bool {
		return !r.capabilities().Has(wire.CapDrops) && (!r.report.received || r.shares(m))
	})
	c.mu.Unlock()
	var buckets [crdt.Buckets][]crdt.Entry
	for _, e := range entries {
		at := crdt.BucketOf(e.Key)
		buckets[at] = append(buckets[at], e)
	}
	entries = entries[:0]
	for at, some := range buckets[:] {
		for _, p := range earlier {
			var err error
			some, err = c.queries.unheld(ctx, p, m, at, some)
			if err != nil {
				return nil, fmt.Errorf("ask %s for the elements of map %s: %w", p.Node, mapName, err)
			}
		}
		entries = append(entries, some...)
	}
	return entries, nil
}

// unheld is Unheld for one member and the entries of one bucket.
func (q *queries) unheld(ctx context.Context, p *peer, m *localMap, bucket int, entries []crdt.Entry) (unheld []crdt.Entry, err error) {
	x := Comparison{peer: p, local: m}
	for from, more := crdt.Slot(0), true; more && len(entries) > 0; {
		chunk, err := x.Bucket(ctx, bucket, from)
		if err != nil {
			return nil, err
		}
		from = chunk.Next
		more = chunk.More
		for i, theirs := range chunk.Entries {
			at := slices.IndexFunc(entries, func(e crdt.Entry) bool { return e.Version == theirs.Version && slices.Equal(e.Key, theirs.Key) })
			pending, absent := chunk.Lacks(i)
			if at < 0 || pending {
				continue
			}
			if !absent { // A standby or send-only member also misses entries that it never evicted.
				absent, err = q.lacksElement(ctx, p, m, theirs.Key)
				if err != nil {
					return nil, err
				}
			}
			if absent {
				unheld = append(unheld, entries[at])
			}
		}
	}
	return unheld, nil
}

// lacksElement queries a member, and reports whether a key is absent from its kernel map with no
// write pending.
func (q *queries) lacksElement(ctx context.Context, p *peer, m *localMap, key []byte) (bool, error) {
	body, err := p.rpc.Call(ctx, wire.AskCopy, wire.EncodeCopyAsk(m.Name, key))
	if err != nil {
		return false, err
	}
	theirs, err := wire.DecodeCopy(body, key)
	return theirs.Kernel.Read && !theirs.Kernel.Present && !theirs.Pending, err
}

// noteRooms records how many entries are missing from the kernel maps of a member of the first
// release. That release answers no polls, so the numbers come from its last capacity report. asked
// is the Config.Boot time of the attempted poll.
func (pr *proofs) noteRooms(p *peer, asked int64) {
	pr.mu.Lock()
	defer pr.mu.Unlock()
	if r := pr.members.of(p); r != nil {
		missing := make(map[string]Missing)
		for name, room := range r.report.room {
			missing[name] = Missing{Waiting: room.Waiting}
		}
		r.evidence.missing = missing
		r.evidence.polled = asked
	}
}

// isLeftToEarlier reports whether only members of earlier releases replicate a map that newer
// members exclude on purpose, such as a program's global variables. A failover loses nothing
// through such a map.
func (n *Census) isLeftToEarlier(name string) bool {
	leftOut := false
	for _, r := range n.living {
		parts := n.parts(r)
		if _, has := n.configured[r][name]; has && parts != nil {
			return false
		}
		leftOut = leftOut || parts[name].LeftOut
	}
	return leftOut
}

// markRefused sets Refused on each map in ours that has another layout on member p.
func (re *reports) markRefused(p *peer, ours []wire.MapState) {
	re.mu.Lock()
	defer re.mu.Unlock()
	if r := re.members.of(p); r != nil {
		for i := range ours {
			theirs, has := r.report.maps[ours[i].Name]
			ours[i].Refused = has && !theirs.SameShape(ours[i].Map)
		}
	}
}

// typeOf returns the map type that member p reported for the named map, or "" if it reported none.
func (re *reports) typeOf(p *peer, mapName string) string {
	re.mu.Lock()
	defer re.mu.Unlock()
	if r := re.members.of(p); r != nil {
		return r.report.maps[mapName].Type
	}
	return ""
}
