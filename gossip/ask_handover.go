package gossip

import (
	"context"
	"errors"
	"slices"

	"github.com/mapgossip/mapgossip/gossip/wire"
)

// Errors of AskHandover and SyncWith.
var (
	ErrNotAlive       = errors.New("it is not alive")
	ErrEarlierRelease = errUnknownAsk
)

// HandoverFunc answers the AskHandover of the member from. It must return soon after ctx ends.
type HandoverFunc func(ctx context.Context, from string, ask wire.HandoverAsk) (wire.HandoverState, error)

// OnHandover sets who answers AskHandover. Until then, this member answers as an earlier release does.
func (c *Cluster) OnHandover(answer HandoverFunc) { c.queries.handover.Store(&answer) }

// AskHandover asks a living member for one step of a handover. It returns within 3 s.
func (c *Cluster) AskHandover(ctx context.Context, node string, ask wire.HandoverAsk) (wire.HandoverState, error) {
	p := c.latestPeer(node)
	if p == nil {
		return wire.HandoverState{}, ErrNotAlive
	}
	body, err := c.queries.ask(ctx, p, wire.AskHandover, ask.Encode())
	if err != nil {
		return wire.HandoverState{}, err
	}
	return wire.DecodeHandoverState(body)
}

func (q *queries) replyHandover(ctx context.Context, p *peer, body []byte) (reply []byte, known bool, err error) {
	answer := q.handover.Load()
	if answer == nil {
		return nil, false, nil
	}
	ask, err := wire.DecodeHandoverAsk(body)
	if err != nil {
		return nil, true, err
	}
	state, err := (*answer)(ctx, p.Node, ask)
	return state.Encode(), true, err
}

// SyncWith runs anti-entropy with one living member, and blocks until that is done or ctx ends.
func (c *Cluster) SyncWith(ctx context.Context, node string) error {
	p := c.latestPeer(node)
	if p == nil {
		return ErrNotAlive
	}
	if err := c.antiEntropy.exchange(ctx, p, false); err != nil {
		return err
	}
	return c.queries.askHoldings(p)
}

// RefreshMember asks a member now for what Members shows of it, such as its role. It returns within 3 s. Without an
// answer, the next regular query brings the same.
func (c *Cluster) RefreshMember(node string) {
	if p := c.latestPeer(node); p != nil {
		_ = c.queries.askHoldings(p)
	}
}

// ActiveFor returns the node IDs of the other living members that last said that they are active for one of the maps, sorted.
func (c *Cluster) ActiveFor(maps []string) (nodes []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range c.members.byName {
		if !r.self && !r.gone() && slices.ContainsFunc(maps, func(name string) bool { return r.parts[name].Role == wire.RoleActive }) {
			nodes = append(nodes, r.Node)
		}
	}
	slices.Sort(nodes)
	return nodes
}

// latestPeer returns the latest living run of a node ID, or nil.
func (c *Cluster) latestPeer(node string) (p *peer) {
	for _, q := range c.roster.peers() {
		if q.Node == node && (p == nil || p.Earlier(q.Meta)) {
			p = q
		}
	}
	return p
}
