package finding

import (
	"fmt"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/node/status"
)

// StaleRemedy says what to do if a program uses another kernel map than the replicated one.
const StaleRemedy = "pin the program's new map in place of the old one, or let the loader reuse the pinned map"

// StaleRemedyFor is like StaleRemedy, but also covers the targets that name a map without a pin.
func StaleRemedyFor(target string) string {
	if name, byName := strings.CutPrefix(target, "name:"); byName {
		return "say which map is meant by the target dev:INTERFACE/" + name + " or a pin, or run only one program with such a map"
	}
	if strings.HasPrefix(target, "id:") {
		return "an ID ends with its map: use the target dev:INTERFACE/NAME or name:NAME, which follow a loader's restarts"
	}
	return StaleRemedy
}

// RolloutRemedy says how to continue a roll-out that waits because the configuration has switched
// to a target that no member has found. status.Status.RolloutHold has the reason.
const RolloutRemedy = "correct the target, or roll back. If the change is meant, pin the new map on this host, or add the new map in one roll-out and remove the old one in the next"

// rolloutHold adds a finding if this host's configuration must not be rolled out to further hosts.
func (c *collector) rolloutHold() {
	if c.RolloutHold != "" {
		c.add(status.Finding{Code: status.CodeRolloutHeld, Severity: status.BlocksRollout, Evidence: "a roll-out waits here, because " + c.RolloutHold, Remedy: RolloutRemedy})
	}
}

// patterns adds a finding for each pattern that matches no replicated map. If other maps are
// replicated, the pattern may be meant for a program that is loaded later. It never affects
// readiness, because agents often start before loaders.
func (c *collector) patterns() {
	for _, pattern := range c.Unmatched {
		f := UnmatchedPattern(pattern)
		if len(c.Maps) == 0 {
			f.Severity |= status.Unfit | status.OutOfSync
		} else {
			f.Notice = true
		}
		c.add(f)
	}
}

// UnmatchedPattern returns the finding for a configured pattern of pins that matches no replicated map.
func UnmatchedPattern(pattern string) status.Finding {
	return status.Finding{Code: status.CodeEmptyPattern, Severity: Suspect, Evidence: "pattern " + pattern + " matches no map to replicate",
		Remedy: "start the program that pins the maps, or correct or remove the pattern"}
}

// ProgramGone returns the finding that a kernel map has lost its last program. The map still has all
// entries, so the host stays ready and in sync.
func ProgramGone(mapName string) status.Finding {
	return status.Finding{Code: status.CodeProgramGone, Map: mapName, Severity: status.Unfit,
		Evidence: "map " + mapName + ": no program uses it any longer",
		Remedy:   "this host is not fit until you load the program again, replace the kernel map, or remove the map's item from the configuration"}
}

// ProgramReplaced returns the notice that the next version of a program no longer uses a map.
func ProgramReplaced(mapName string) status.Finding {
	return status.Finding{Code: status.CodeProgramReplaced, Map: mapName,
		Evidence: "map " + mapName + ": its program was replaced by one that does not use it",
		Remedy:   "once no host needs the map, remove its pin or its item"}
}

// staleMaps adds a finding for each map that a member replicates although its programs have
// replaced the map. Readiness is not affected, because a roll-out of the program can cause this on
// all hosts while they still carry traffic.
func (c *collector) staleMaps() {
	for _, member := range c.Members {
		for _, u := range member.Unbacked {
			if u.Why != gossip.UnbackedStale {
				continue
			}
			// Another member's target is unknown, and most likely of the same kind as this host's.
			var own status.MapStatus
			i := slices.IndexFunc(c.Maps, func(m status.MapStatus) bool { return m.Name == u.Map })
			if i >= 0 {
				own = c.Maps[i]
			}
			f := status.Finding{Code: status.CodeStaleMap, Map: u.Map, Member: member.Node, Severity: status.OutOfSync,
				Evidence: "map " + u.Map + ": the program on " + member.Node + " uses another kernel map of the same name",
				Remedy:   "map " + u.Map + ": on " + member.Node + ", " + StaleRemedyFor(own.Target)}
			if member.Self && i >= 0 {
				f.Severity |= status.Unfit
				if strings.HasPrefix(own.Target, "name:") && own.OtherID != 0 {
					f.Evidence = fmt.Sprintf("map %s: two kernel maps match %s: the agent replicates ID %d, and a program uses ID %d", u.Map, own.Target, own.ID, own.OtherID)
					f.Remedy = "map " + u.Map + ": " + StaleRemedyFor(own.Target)
				} else {
					f.Evidence += ", and no program uses " + own.Target
				}
			}
			c.add(f)
		}
	}
}
