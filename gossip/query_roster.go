package gossip

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip/internal/rpc"
	"github.com/mapgossip/mapgossip/gossip/wire"
)

// askHoldings asks the member what its maps hold, and compares that with this member's. If
// it has been silent, it may get no packets: then question and answer go by stream.
func (q *queries) askHoldings(p *peer) error {
	asked := q.cfg.Boot()
	theirs, err := q.askRoster(p)
	if errors.Is(err, rpc.ErrUnknownKind) { // the first release
		q.proofs.noteRooms(p, asked)
		return nil
	}
	if err != nil {
		return err
	}
	own, err := q.digests(p.ctx)
	if err != nil {
		return err
	}
	ours := make(map[string]crdt.Digest, len(own))
	for _, h := range own {
		ours[h.Name] = h.Digest
	}
	missing := make(map[string]Missing)
	for _, t := range theirs.Holdings.Maps {
		if q.maps.find(t.Name) == nil {
			continue
		}
		missing[t.Name] = t.Missing
		if digest, read := ours[t.Name]; read && digest == t.Digest {
			q.proofs.proved(p, t.Name, asked)
		} else if t.Missing.Waiting == 0 {
			q.proofs.doubtEnded(p, t.Name)
		}
	}
	q.askPast(p)
	q.proofs.noteRoster(p, theirs, missing, asked)
	return nil
}

// holdings returns what the maps of this member hold. It reads the digests first: what is
// missing in a kernel map is known once an entry is in its digest.
func (q *queries) holdings(ctx context.Context) (wire.Holdings, error) {
	digests, err := q.digests(ctx)
	if err != nil {
		return wire.Holdings{}, err
	}
	h := wire.Holdings{Maps: digests}
	q.proofs.addMissing(&h)
	return h, nil
}

// digests returns the name and the digest of each map.
func (q *queries) digests(ctx context.Context) (all []wire.Holding, err error) {
	err = q.useAll(ctx, func(stores Stores, m *localMap) error {
		return stores.Read(ctx, m.Name, func(s *crdt.Store) { all = append(all, wire.Holding{Name: m.Name, Digest: s.Digest()}) })
	})
	return all, err
}

// useAll is localMap.use for each map, up to the first error. The Replica serves all together: on a busy host, a wait
// for each map would outlast every timeout. fn must not block.
func (q *queries) useAll(ctx context.Context, fn func(Stores, *localMap) error) (err error) {
	all := q.maps.all() // the same order for all callers
	for _, m := range all {
		m.using.RLock()
		defer m.using.RUnlock()
	}
	stopped := q.replica.Together(ctx, func(stores Stores) {
		for _, m := range all {
			if m.dropped {
				continue
			}
			if err = fn(stores, m); err != nil {
				err = fmt.Errorf("map %s: %w", m.Name, err)
				return
			}
		}
	})
	return cmp.Or(stopped, err)
}

// askRoster asks the member for its Roster. A member of a released version answers a part of it, or
// rpc.ErrUnknownKind.
func (q *queries) askRoster(p *peer) (wire.Roster, error) {
	ask := wire.EncodeHoldingsAsk(q.proofs.isOverdue(p))
	if !p.earlier.Load() {
		body, err := p.rpc.Call(p.ctx, wire.AskRoster, ask)
		if err == nil {
			return wire.DecodeRoster(body)
		}
		if !errors.Is(err, rpc.ErrUnknownKind) {
			return wire.Roster{}, err
		}
		p.earlier.Store(true)
	}
	body, err := p.rpc.Call(p.ctx, wire.AskHoldings, ask)
	if err != nil {
		return wire.Roster{}, err
	}
	holdings, err := wire.DecodeHoldings(body)
	return wire.Roster{Holdings: holdings}, err
}

func (q *queries) replyHoldings(ctx context.Context, p *peer, _ []byte) ([]byte, error) {
	h, err := q.holdings(ctx)
	if err != nil {
		return nil, err
	}
	return h.Encode(p.Capabilities()), nil
}

func (q *queries) replyRoster(ctx context.Context, p *peer, _ []byte) ([]byte, error) {
	h, err := q.holdings(ctx)
	if err != nil {
		return nil, err
	}
	return q.roster.rosterFor(p, h), nil
}

// askPast takes over the members that the cluster has forgotten, from the first member that can tell. Else one that
// returns after all others were replaced would make them miss the members of its time.
func (q *queries) askPast(p *peer) {
	if q.roster.hasPast() || !p.Capabilities().Has(wire.CapPast) || p.askedPast.Swap(true) {
		return
	}
	body, err := p.rpc.Call(p.ctx, wire.AskPast, nil)
	if err != nil {
		p.askedPast.Store(false)
		return
	}
	if past, err := wire.DecodePast(body); err == nil && len(past) > 0 { // else that member may be new itself
		q.roster.takePast(past)
	}
}

// RefreshMember asks a member now for what Members shows of it, such as its role. It returns within 3 s. Without an
// answer, the next regular query brings the same.
func (c *Cluster) RefreshMember(node string) {
	if p := c.latestPeer(node); p != nil {
		_ = c.queries.askHoldings(p)
	}
}
