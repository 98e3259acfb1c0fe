package gossip

import (
	"net/netip"
	"slices"

	"github.com/mapgossip/mapgossip/gossip/wire"
)

// Here it is decided whether two clusters become one. Nothing here has a clock, a socket or a
// goroutine.
//
// Each cluster has an ID, and members with different IDs do not accept each other. The configuration
// says which clusters belong together (belongs). Of two such clusters, the younger one takes over the ID of
// the older one (outranks): first the member that met the other cluster, then all its peers (follow).

// party is one end of a join.
type party struct {
	name, node, addr string // in memberlist; the node ID; the address that it advertises
	start            int64  // wire.Meta.Start
	wire.Cluster
	wire.Card // zero for a member of a released version
}

// belongs reports whether two members of different clusters are to be in one. caller has dialled
// callee. isNew: no seed of the caller has led it into a cluster with another member yet.
//
// An address that the caller only remembers is no reason, because it may have passed to a host of another
// cluster. So may the address of a seed, which is why one seed alone is enough only for a new member.
func belongs(caller, callee party, isNew bool) bool {
	// A member without seeds is its own seed, at any of its addresses.
	common := callee.Seedless || slices.ContainsFunc(caller.Seeds, callee.hasSeed)
	mutual := slices.Contains(callee.Leads, caller.name)
	return caller.BySeed && (common || mutual || isNew)
}

// returns reports whether callee is the member that the caller remembers at that address, back without its
// state. Only a member without seeds needs this: it calls nobody.
func returns(callee party, remembered string) bool {
	return callee.Seedless && callee.Stage < wire.Forming && callee.node == remembered
}

// outranks reports whether a's ID stays if a and b become one cluster: the smaller ID, which is the older
// one. A member that is still seeking outranks no other kind, because its clock may be wrong.
func outranks(a, b wire.Cluster) bool {
	if (a.Stage == wire.Seeking) != (b.Stage == wire.Seeking) {
		return b.Stage == wire.Seeking
	}
	return a.ID < b.ID
}

// adopt returns ours with the ID of theirs. The result ranks as theirs does.
func adopt(ours, theirs wire.Cluster) wire.Cluster {
	return wire.Cluster{ID: theirs.ID, Stage: max(ours.Stage, min(theirs.Stage, wire.Alone))}
}

// follow returns what a member says of its cluster, now that it sees these other living members of it.
func follow(ours wire.Cluster, peers []wire.Cluster) wire.Cluster {
	for _, p := range peers {
		if p.ID != "" && outranks(p, ours) {
			ours = adopt(ours, p)
		}
	}
	if len(peers) > 0 {
		ours.Stage = wire.Formed
	}
	return ours
}

func (p party) hasSeed(addr netip.AddrPort) bool { return slices.Contains(p.Seeds, addr) }
