package gossip

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip/wire"
)

// RestartTime is how long a member that stopped in order is expected back.
const RestartTime = time.Minute

// Capacities describes the other members that have a map.
type Capacities struct {
	Living, Awaited Capacity // Awaited: they died and still count, or stopped within RestartTime
	Dead            bool     // one of Awaited died
	Nodes           []string // the IDs of Living and Awaited, sorted
	Before          int      // living members of this release or a later one whose node IDs sort before this member's
}

// Capacity describes some members that have a map.
type Capacity struct {
	Members int
	Largest int  // max_entries
	Unknown bool // one has not reported its max_entries
	Earlier bool // one is of a release that takes the drop of an entry for a delete
}

// Capacities returns what the other members have reported of a map.
func (c *Cluster) Capacities(mapName string) (all Capacities) {
	m, now := c.maps.find(mapName), c.cfg.Now()
	if m == nil {
		return all
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	latest := c.members.latestGone()
	for _, r := range c.members.byName {
		if r.Node == c.cfg.Node || r.reported && !r.shares(m) {
			continue
		}
		some := &all.Living
		if r.gone() {
			if some = &all.Awaited; latest[r.Node] != r || r.removed || r.state == StateLeft && now.Sub(r.since) > RestartTime {
				continue
			}
			all.Dead = all.Dead || r.state != StateLeft
		} else if r.capabilities().Has(wire.CapDrops) && r.Node < c.cfg.Node {
			all.Before++
		}
		all.Nodes = append(all.Nodes, r.Node)
		some.Members++
		some.Largest = max(some.Largest, r.room[mapName].MaxEntries)
		some.Unknown = some.Unknown || r.room[mapName].MaxEntries == 0
		some.Earlier = some.Earlier || !r.capabilities().Has(wire.CapDrops)
	}
	slices.Sort(all.Nodes)
	return all
}

// Unheld returns those of some entries that each living member of an earlier release knows, and whose keys are not in
// its kernel map. It reuses entries and ignores their values. It fails if such a member does not answer.
func (c *Cluster) Unheld(ctx context.Context, mapName string, entries []crdt.Entry) ([]crdt.Entry, error) {
	m := c.maps.find(mapName)
	if m == nil {
		return nil, errDropped
	}
	c.mu.Lock()
	earlier := c.members.peersWhere(func(r *member) bool { return !r.capabilities().Has(wire.CapDrops) && (!r.reported || r.shares(m)) })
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
			if some, err = c.queries.unheld(ctx, p, m, at, some); err != nil {
				return nil, fmt.Errorf("ask %s for the elements of map %s: %w", p.Node, mapName, err)
			}
		}
		entries = append(entries, some...)
	}
	return entries, nil
}

// unheld is Unheld for one member and the entries of one bucket.
func (q *queries) unheld(ctx context.Context, p *peer, m *localMap, bucket int, entries []crdt.Entry) (unheld []crdt.Entry, err error) {
	x := Comparison{queries: q, peer: p, local: m}
	for from, more := crdt.Slot(0), true; more && len(entries) > 0; {
		chunk, err := x.Bucket(ctx, bucket, from)
		if err != nil {
			return nil, err
		}
		from, more = chunk.Next, chunk.More
		for i, theirs := range chunk.Entries {
			at := slices.IndexFunc(entries, func(e crdt.Entry) bool { return e.Version == theirs.Version && slices.Equal(e.Key, theirs.Key) })
			pending, absent := chunk.Lacks(i)
			if at < 0 || pending {
				continue
			}
			if !absent { // on standby, or if it only sends, the member lacks entries that it has not evicted
				if absent, err = q.lacksElement(ctx, p, m, theirs.Key); err != nil {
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

// lacksElement has the member look a key up in its kernel map.
func (q *queries) lacksElement(ctx context.Context, p *peer, m *localMap, key []byte) (bool, error) {
	body, err := q.ask(ctx, p, wire.AskCopy, wire.EncodeCopyAsk(m.Name, key))
	if err != nil {
		return false, err
	}
	theirs, err := wire.DecodeCopy(body, key)
	return theirs.Kernel.Read && !theirs.Kernel.Present && !theirs.Pending, err
}
