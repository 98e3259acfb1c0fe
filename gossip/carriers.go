package gossip

import "github.com/mapgossip/mapgossip/internal/wire"

// Carriers says which member handles the traffic of each entry in one map. Usually that is the
// entry's last writer. But after a takeover, an idle connection names the former active host as its
// writer until its next packet.
type Carriers struct {
	serving map[string]bool // serving has the living members that replicate the map and are not on standby.
	active  string          // active is the member that has taken the traffic over, or empty.
}

// Carriers returns, by map name, who handles the traffic of the map's entries. A map is in the result
// only if exactly one member is active for it, that member is not this one, and no handover is
// incomplete. For any other map, use the zero value: it attributes each entry to its last writer.
func (c *Cluster) Carriers() map[string]Carriers {
	c.mu.Lock()
	defer c.mu.Unlock()
	n := c.proofs.censusLocked()
	byMap := make(map[string]Carriers)
	for name, h := range n.holders {
		if h.claiming != 1 || claimsTraffic(n.own.parts[name]) {
			continue
		}
		carriers := Carriers{serving: make(map[string]bool)}
		moving := false
		for _, r := range n.living {
			if part := n.parts(r)[name]; n.configured[r][name] && part.Role != wire.RoleStandby {
				carriers.serving[r.Node] = true
				moving = moving || part.Incoming
				if claimsTraffic(part) {
					carriers.active = r.Node
				}
			}
		}
		if !moving {
			byMap[name] = carriers
		}
	}
	return byMap
}

// Of returns the member that handles the traffic of the entries that a member has written last.
func (c Carriers) Of(writer string) string {
	if c.active == "" || c.serving[writer] {
		return writer
	}
	return c.active
}
