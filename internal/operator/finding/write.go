package finding

import (
	"slices"

	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/text/phrase"
	"github.com/mapgossip/mapgossip/node/status"
)

// Unconfirmed names the members that may be missing a write to the map, each with the reason. The
// evidence of s must be younger than the write.
func Unconfirmed(s *status.Status, name string) (reasons []string) {
	if len(s.Members) == 1 && !s.Ready {
		reasons = append(reasons, "this agent has not joined the other members")
	}
	if len(s.Splits) > 0 {
		reasons = append(reasons, "a seed leads to another cluster")
	}
	for _, m := range s.Members {
		why := ""
		switch {
		case m.State == gossip.StateAlive && slices.Contains(m.HeldBack, name):
			why = "holds the map back"
		case m.Self && slices.Contains(m.Lacks, name):
			return []string{"this host has lost the map, so it cannot compare it"}
		case m.Absent:
			why = "is down"
		case m.State == gossip.StateLeft || m.State == gossip.StateDead:
		case m.HasOtherLayout(name):
			why = "has another layout of the map"
		case slices.Contains(m.Lacks, name):
			why = "does not have the map"
		case slices.ContainsFunc(m.Missing, func(lost status.Missing) bool { return lost.Map == name && lost.Waiting > 0 }):
			why = "has a kernel map that is full or refuses writes"
		case slices.Contains(m.Unbacked, status.Unbacked{Map: name, Why: gossip.UnbackedStale}):
			why = "replicates a map that its program does not use"
		case slices.Contains(m.Unproven, name):
			why = "has not answered"
		}
		if why != "" {
			reasons = append(reasons, m.Node+" "+why)
		}
	}
	return reasons
}

// StoppedWarning returns the warning for a confirmed write that stopped members lack, or "".
func StoppedWarning(s *status.Status) string {
	if len(s.Stopped) == 0 {
		return ""
	}
	return "stopped members get the write only when they return: " + phrase.Some(s.Stopped)
}

// LayoutWarning returns the warning for a write that the named members do not get, because their
// map has another layout. converts says whether the map has the option convert.
func LayoutWarning(mapName string, members []string, converts bool) string {
	effect := "the write stays on the hosts with this host's layout, so make each write on both sides"
	if converts {
		effect = "the write reaches the other side only when a host changes sides, so repeat it there if it is urgent"
	}
	return "map " + mapName + " has another layout on " + phrase.Some(members) + ": " + effect
}
