package gossip

import (
	"context"
	"errors"

	"github.com/mapgossip/mapgossip/gossip/wire"
)

// askHoldings asks the member what its maps hold, and compares that with this member's. If
// it has been silent, it may get no packets: then question and answer go by stream.
func (q *queries) askHoldings(p *peer) error {
	asked := q.cfg.Boot()
	theirs, err := q.askRoster(p)
	if errors.Is(err, errUnknownAsk) { // the first release
		q.proofs.noteRooms(p, asked)
		return nil
	}
	if err != nil {
		return err
	}
	missing := make(map[string]Missing)
	for _, t := range theirs.Holdings.Maps {
		m := q.maps.find(t.Name)
		if m == nil {
			continue
		}
		missing[t.Name] = t.Missing
		equal := false
		if err := m.use(func() error {
			ours, err := q.digest(p.ctx, t.Name)
			equal = ours == t.Digest
			return err
		}); err != nil && !errors.Is(err, errDropped) {
			return err
		}
		if equal {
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
	var h wire.Holdings
	for _, m := range q.maps.all() {
		if err := m.use(func() error {
			digest, err := q.digest(ctx, m.Name)
			h.Maps = append(h.Maps, wire.Holding{Name: m.Name, Digest: digest})
			return err
		}); err != nil && !errors.Is(err, errDropped) {
			return wire.Holdings{}, err
		}
	}
	q.proofs.addMissing(&h)
	return h, nil
}

// askRoster asks the member for its Roster. A member of a released version answers a part of it, or
// errUnknownAsk.
func (q *queries) askRoster(p *peer) (wire.Roster, error) {
	ask := wire.EncodeHoldingsAsk(q.proofs.isOverdue(p))
	if !p.earlier.Load() {
		body, err := q.ask(p.ctx, p, wire.AskRoster, ask)
		if err == nil {
			return wire.DecodeRoster(body)
		}
		if !errors.Is(err, errUnknownAsk) {
			return wire.Roster{}, err
		}
		p.earlier.Store(true)
	}
	body, err := q.ask(p.ctx, p, wire.AskHoldings, ask)
	if err != nil {
		return wire.Roster{}, err
	}
	holdings, err := wire.DecodeHoldings(body)
	return wire.Roster{Holdings: holdings}, err
}

func (q *queries) replyHoldings(ctx context.Context) ([]byte, error) {
	h, err := q.holdings(ctx)
	if err != nil {
		return nil, err
	}
	return h.Encode(), nil
}

func (q *queries) replyRoster(ctx context.Context, p *peer) ([]byte, error) {
	h, err := q.holdings(ctx)
	if err != nil {
		return nil, err
	}
	return q.roster.rosterFor(p, h), nil
}

// askPast takes over the members that the cluster has forgotten, from the first member that can tell. Else one that
// returns after all others were replaced would make them miss the members of its time.
func (q *queries) askPast(p *peer) {
	if q.roster.hasPast() || !wire.KnowsPast(p.name) || p.askedPast.Swap(true) {
		return
	}
	body, err := q.ask(p.ctx, p, wire.AskPast, nil)
	if err != nil {
		p.askedPast.Store(false)
		return
	}
	if past, err := wire.DecodePast(body); err == nil && len(past) > 0 { // else that member may be new itself
		q.roster.takePast(past)
	}
}
