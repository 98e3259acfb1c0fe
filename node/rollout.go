package node

import (
	"context"

	"github.com/mapgossip/mapgossip/internal/finding"
)

// ReadyForRollout reports whether a roll-out that has started this agent may go on to the next
// host. If not, it returns the reasons. It is Ready, except that entries may wait for room in a
// kernel map, for a network interface, or for this host's clock to reach their timestamps. All
// hosts tend to have these problems together, and no restart fixes them.
func (n *Node) ReadyForRollout(ctx context.Context) (bool, []string) {
	return finding.Of(n.facts(ctx)).Verdict(finding.BlocksRollout)
}
