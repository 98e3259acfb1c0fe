package gossip

import "github.com/mapgossip/mapgossip/gossip/wire"

// capabilities returns what the member is known to understand. The set grows with the first exchange of digests,
// in which the member announces it. Safe for concurrent use.
func (p *peer) capabilities() wire.Capabilities {
	return wire.ImpliedCapabilities(p.Protocol, p.name) | wire.Capabilities(p.announced.Load())
}

// capabilities is peer.capabilities. A member that is gone has only the implied capabilities.
func (r *member) capabilities() wire.Capabilities {
	switch {
	case r.self:
		return wire.AllCapabilities
	case r.peer != nil:
		return r.peer.capabilities()
	}
	return wire.ImpliedCapabilities(r.Protocol, r.name)
}
