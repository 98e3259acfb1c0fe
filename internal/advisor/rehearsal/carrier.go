package rehearsal

import (
	"slices"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/gossip/wire"
)

// carriers knows which member's traffic an entry belongs to. As a rule, that is the member that wrote the entry last. But a host
// that takes over also carries the idle connections of the earlier active host, and does not write them until they get a packet.
type carriers struct {
	serving []string // serving has the other members that may carry traffic: they run, and are not on standby.
	active  []string // active has those of them that have the active role.
}

func carriersAmong(members []gossip.Member) (c carriers) {
	for _, m := range members {
		if m.Self || m.Role == wire.RoleStandby || m.State != gossip.StateAlive && m.State != gossip.StateSuspect {
			continue
		}
		if c.serving = append(c.serving, m.Node); m.Role == wire.RoleActive {
			c.active = append(c.active, m.Node)
		}
	}
	return c
}

// of returns the node ID of the member that carries an entry of m. If several members are active, nothing shows which of them has
// taken an entry over, so the entry stays with its writer.
func (c carriers) of(m *Map, e crdt.Entry) string {
	if m.Standby && len(c.active) == 1 && !slices.Contains(c.serving, e.Version.Member) {
		return c.active[0]
	}
	return e.Version.Member
}
