package finding

import (
	"fmt"
	"slices"

	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/text/phrase"
	"github.com/mapgossip/mapgossip/node/status"
)

// holds adds the findings about maps that are held back. A hold stops a roll-out at its first host,
// and takes no filled host out of service, because all hosts tend to have the same programs. Only a standby
// is unfit, which has no entries to take over with.
func (c *collector) holds() {
	onStandby := slices.ContainsFunc(c.Members, func(m status.Member) bool { return m.Self && m.Role == status.RoleStandby })
	for _, f := range c.Holds {
		f.Severity = status.OutOfSync | status.BlocksRollout
		if onStandby {
			f.Severity |= status.Unfit
		}
		c.add(f)
	}
	for _, m := range c.Members {
		if m.Self || m.State != gossip.StateAlive {
			continue
		}
		for _, name := range m.HeldBack {
			if c.mapNamed(name).Hold != nil { // This host's own finding has the lines.
				continue
			}
			f := HeldBackOn(m.Node, name)
			if onStandby && m.Role == status.RoleActive {
				f.Severity |= status.Unfit
			}
			c.add(f)
		}
	}
}

// HeldBackOn returns the finding that another member holds a map back.
func HeldBackOn(member, mapName string) status.Finding {
	return status.Finding{Code: status.CodeHeldBack, Map: mapName, Member: member, Severity: status.OutOfSync,
		Evidence: fmt.Sprintf("map %s is held back on %s, because its programs there need more fields", mapName, member),
		Remedy:   "'mapgossip status' there has the lines, which all hosts need"}
}

// Unchecked returns the finding that the agent replicates maps whose programs it could not read.
func Unchecked(mapNames []string, cause error) status.Finding {
	return status.Finding{Code: status.CodeUnchecked,
		Evidence: fmt.Sprintf("the agent could not check whether programs keep a time, an interface or a counter in %s, so it copies all bytes that have no field (%v)", phrase.Some(mapNames), cause),
		Remedy:   "look that up in the source, declare such bytes in fields, and then add 'value: same' for the rest"}
}
