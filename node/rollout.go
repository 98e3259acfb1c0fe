package node

import (
	"context"
	"errors"

	"github.com/mapgossip/mapgossip/internal/finding"
	"github.com/mapgossip/mapgossip/internal/schema"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// ReadyForRollout reports whether a roll-out that has started this agent may go on to the next
// host. If not, it returns the reasons. It is Ready, except that entries may wait for room in a
// kernel map, for a network interface, or for this host's clock to reach their timestamps. All
// hosts tend to have these problems together, and no restart fixes them.
func (n *Node) ReadyForRollout(ctx context.Context) (bool, []string) {
	return finding.Of(n.facts(ctx)).Verdict(finding.BlocksRollout)
}

// onlyEntriesWait reports whether the agent serves the map as configured, and no write has
// failed for another reason than a full map or a missing interface.
func (n *observer) onlyEntriesWait(b *binding) bool {
	_, refusal := b.Backlog.Pending()
	var missing *schema.MissingInterface
	return b.stage == live && n.fault(b) == "" &&
		(refusal == nil || errors.Is(refusal, mapwatch.ErrFull) || errors.As(refusal, &missing))
}
