package finding

import (
	"fmt"
	"slices"

	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/node/status"
)

// roles adds the findings about a host with apply=takeover: it has no second host, or a handover is
// incomplete. None affects a verdict: a handover is a planned state, and the first host of a pair
// must become ready and fit before the second one starts.
func (c *collector) roles() {
	if c.Unjoined && slices.ContainsFunc(c.Maps, func(m status.MapStatus) bool { return m.Role != "" }) {
		c.add(status.Finding{Code: status.CodeNoSecondHost, Evidence: "apply=takeover needs a second host, but this host has no seed and no other host has joined it",
			Remedy: "list both hosts under 'join' (--join) on both, and restart the agents"})
	}
	if c.HandoverTo != "" {
		c.add(status.Finding{Code: status.CodeHandover, Member: c.HandoverTo, Evidence: fmt.Sprintf("the handover to %s is not complete", c.HandoverTo),
			Remedy: fmt.Sprintf("move the address and run 'mapgossip takeover' on %s, or undo the handover with 'mapgossip takeover' here", c.HandoverTo)})
	}
	if c.HandoverFrom != "" {
		c.add(status.Finding{Code: status.CodeHandover, Member: c.HandoverFrom,
			Evidence: fmt.Sprintf("the handover from %s is not complete, so this host's deletes count only for connections that it has used", c.HandoverFrom),
			Remedy:   "run 'mapgossip takeover' here when this host has the address"})
	}
}

// AgainstHandover returns the reasons not to hand traffic over to a host. It is stricter than a Demand,
// because a planned move can wait: it also counts missing table rows that may be out of use, and an
// unsuitable option direction.
func AgainstHandover(s status.Status) []string {
	_, reasons := s.Findings.Verdict(status.Unfit)
	for _, member := range s.Members {
		for _, m := range s.Maps {
			if member.Self && slices.ContainsFunc(member.Missing, func(lost status.Missing) bool { return lost.Map == m.Name && lost.Unresolved > 0 }) {
				reasons = append(reasons, fmt.Sprintf("map %s: %s; add the row, or move without its connections by 'takeover' and 'standby'", m.Name, m.MissingRow))
			}
		}
	}
	for _, m := range s.Maps {
		switch {
		case m.Direction == "send" && activeMayWrite(s, m):
			reasons = append(reasons, "map "+m.Name+" has direction=send, so it gets no entries of the active host: remove that option, or move by 'takeover' and 'standby'")
		case m.Direction == "receive" && m.Role != "": // A map without roles may be a list that another host publishes.
			reasons = append(reasons, "map "+m.Name+" has direction=receive, so the agent would delete new connections: remove that option")
		}
	}
	return reasons
}

// activeMayWrite reports whether another, active member may send entries of a map that this host
// does not receive (direction=send). A status does not show the directions of other members, so
// this is inferred. In a pair, a member that sends is reported as UnbackedDeaf, because nobody
// applies its entries. A third member may apply them and so hide that sign. With more than two
// members, any active member therefore counts.
func activeMayWrite(s status.Status, m status.MapStatus) bool {
	return slices.ContainsFunc(s.Members, func(o status.Member) bool {
		return !o.Self && o.Role == status.RoleActive && (m.Members > 2 || slices.Contains(o.Unbacked, status.Unbacked{Map: m.Name, Why: gossip.UnbackedDeaf}))
	})
}
