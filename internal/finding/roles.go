package finding

import (
	"fmt"
	"slices"

	"github.com/mapgossip/mapgossip/node/status"
)

// roles adds the findings about a host with apply=takeover: it has no second host, or a handover is
// incomplete. None affects a verdict: a handover is a planned state, and the first host of a pair
// must become ready and fit before the second one starts.
func (c *collector) roles() {
	if c.Unjoined && slices.ContainsFunc(c.Maps, func(m status.MapStatus) bool { return m.Role != "" }) {
		c.add(Finding{code: codeNoSecondHost, Kind: Redundancy, Evidence: "apply=takeover needs a second host, but this host has no seed and no other host has joined it",
			Remedy: "list both hosts under 'join' (--join) on both, and restart the agents"})
	}
	if c.HandoverTo != "" {
		c.add(Finding{code: codeHandover, Member: c.HandoverTo, Kind: Redundancy, Evidence: fmt.Sprintf("the handover to %s is not complete", c.HandoverTo),
			Remedy: fmt.Sprintf("move the address and run 'mapgossip takeover' on %s, or undo the handover with 'mapgossip takeover' here", c.HandoverTo)})
	}
	if c.HandoverFrom != "" {
		c.add(Finding{code: codeHandover, Member: c.HandoverFrom, Kind: Redundancy,
			Evidence: fmt.Sprintf("the handover from %s is not complete, so this host's deletes count only for connections that it has used", c.HandoverFrom),
			Remedy:   "run 'mapgossip takeover' here when this host has the address"})
	}
}
