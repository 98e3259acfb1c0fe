package node

import (
	"context"
	"fmt"
	"hash/crc32"
	"log/slog"
	"slices"

	"github.com/mapgossip/mapgossip/internal/operator/finding"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/text/phrase"
	"github.com/mapgossip/mapgossip/node/status"
)

// ReadyForRollout reports whether a roll-out that has started this agent may go on to the next
// host. If not, it returns the reasons. It is Ready, except that entries may wait for room in a
// kernel map, for a network interface, or for this host's clock to reach their timestamps. All
// hosts tend to have these problems together, and no restart fixes them.
//
// A roll-out also waits while a map is held back or lacks the entries of another layout, and while
// the configuration has dropped a map of the earlier run and has a new target that no member has found.
func (n *Node) ReadyForRollout(ctx context.Context) (bool, []string) {
	facts := n.facts(ctx)
	facts.Posted = n.board.List()
	return finding.Of(facts).Verdict(status.BlocksRollout)
}

// rolloutHold stops a roll-out at its first host if the new configuration seems to misspell a
// target: it has dropped a map of the earlier run, and has a new target that no member has found.
// An absent map alone cannot stop a roll-out, because agents often start before programs. Only the
// event loop uses a rolloutHold after New.
type rolloutHold struct {
	savedRollout
	reason string // reason is empty unless the roll-out is held.
}

func (h *rolloutHold) isHeld() bool { return h.reason != "" }

// savedRollout is what the next run must know, so that a restart does not end the hold.
type savedRollout struct {
	Accepted []string `json:"accepted,omitempty"` // Accepted has the targets of the last configuration that was not held.
	Dropped  []string `json:"dropped,omitempty"`  // Dropped has the targets that were bound then, and are no longer configured.
}

// standsFor returns a test of whether a configured map has this target, or is a pattern that
// matches it.
func standsFor(target string) func(option.Parsed) bool {
	return func(c option.Parsed) bool { return c.Target == target || option.Matches(c, target) }
}

// targetSum returns the checksum by which members report to each other that they have found a map
// at a target (gossip.Part.Target).
func targetSum(target string) string { return fmt.Sprintf("%08x", crc32.ChecksumIEEE([]byte(target))) }

// resume takes over what the earlier run has saved. Call review next.
func (h *rolloutHold) resume(saved savedRollout, configured map[string]mapMeta, tb *table) {
	h.savedRollout = saved
	for _, was := range configured {
		if len(saved.Dropped) == 0 && was.Target != "" {
			h.Dropped = append(h.Dropped, was.Target)
		}
	}
	slices.Sort(h.Dropped)
	for _, c := range tb.configured { // Releases up to 0.5.0 saved only the targets that they had bound.
		if saved.Accepted == nil && slices.ContainsFunc(h.Dropped, func(target string) bool { return standsFor(target)(c) }) {
			h.Accepted = append(h.Accepted, c.Target)
		}
	}
}

// review lets the roll-out go on once the configuration has all earlier targets again, or some
// member has found each new one.
func (h *rolloutHold) review(tb *table, foundElsewhere func(targetSum string) bool, log *slog.Logger) {
	h.Dropped = slices.DeleteFunc(h.Dropped, func(target string) bool {
		return slices.ContainsFunc(tb.configured, standsFor(target)) || slices.ContainsFunc(tb.elsewhere, standsFor(target))
	})
	var all, unfound []string
	for _, c := range tb.configured {
		all = append(all, c.Target)
		mustBeFound := len(h.Dropped) > 0 && !slices.Contains(h.Accepted, c.Target)
		hasTarget := func(b *binding) bool { return b.Kernel != nil && standsFor(b.Target)(c) }
		if mustBeFound && !foundElsewhere(targetSum(c.Target)) && !slices.ContainsFunc(tb.all, hasTarget) {
			unfound = append(unfound, c.Target)
		}
	}
	if len(unfound) == 0 {
		if h.reason != "" {
			log.Info("the roll-out may go on")
		}
		*h = rolloutHold{savedRollout: savedRollout{Accepted: all}}
		return
	}
	reason := fmt.Sprintf("the configuration no longer has %s, and no member has found the new target %s", phrase.Some(h.Dropped), phrase.Some(unfound))
	if reason != h.reason {
		log.Warn("a roll-out waits for this agent: "+finding.RolloutRemedy, "because", reason)
	}
	h.reason = reason
}
