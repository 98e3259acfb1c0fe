package finding

import (
	"fmt"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/internal/text/phrase"
	"github.com/mapgossip/mapgossip/node/status"
)

// differingOptions adds a notice for each map whose members differ in an option that deletes
// entries, or that says who may change them.
func (c *collector) differingOptions() {
	for _, m := range c.Maps {
		if m.DifferingOptions != "" {
			c.add(status.Finding{Code: status.CodeOptionsDiffer, Map: m.Name, Evidence: "map " + m.Name + ": " + m.DifferingOptions,
				Remedy: "each host changes the map on all hosts by its own options, so finish the roll-out, or give all hosts the same options and reload their agents"})
		}
	}
}

// FirstRead returns the finding that says what the first read of a kernel map has changed, on this
// host and in the cluster. At least one count of r must be above zero.
func FirstRead(mapName string, r status.FirstRead) status.Finding {
	var lost, effects, remedies []string
	if r.Replaced > 0 {
		lost = append(lost, fmt.Sprintf("replaced %d", r.Replaced))
	}
	if r.Deleted > 0 {
		lost = append(lost, fmt.Sprintf("deleted %d", r.Deleted))
	}
	if len(lost) > 0 {
		effects = append(effects, "the cluster's entries "+strings.Join(lost, " and ")+" of this host's values")
		remedies = append(remedies, "a loader can change at its start only what it alone has written, so write settings after /fitz?map="+mapName+" answers 200, or use 'mapgossip put'")
	}
	if r.Added > 0 {
		effects = append(effects, "this host added "+phrase.Count(r.Added, "key")+" to the running cluster")
		remedies = append(remedies, "an old image or file can add keys that the cluster has never had or has forgotten, so check the added keys, and empty the map before a host joins")
	}
	if r.Restored > 0 {
		effects = append(effects, "the agent restored "+phrase.Count(r.Restored, "key")+" that this host's loader wrote last time, but was not seen to write now")
		remedies = append(remedies, "removing a key from a loader's list does not revoke it, so if you meant to, run 'mapgossip delete "+mapName+" KEY'")
	}
	if r.Guessed > 0 {
		effects = append(effects, "it guessed whether the counters of "+phrase.Count(r.Guessed, "key")+" are copies or new counts")
		remedies = append(remedies, "a wrong guess loses counts, so set 'loader: fresh' if your loader starts with empty counters, or 'loader: copies' if it copies them")
	}
	evidence := "map " + mapName + ": when the agent first read the map at " + r.At.UTC().Format(time.RFC3339) + ", " + strings.Join(effects, ", and ") + examplesInLog
	return status.Finding{Code: status.CodeFirstRead, Map: mapName,
		Evidence: evidence, Remedy: strings.Join(remedies, "; ")}
}

// KeysReleased returns the finding that keys which had stayed on this host have reached the cluster,
// because the map's options now let this host send.
func KeysReleased(mapName string, keys int) status.Finding {
	return status.Finding{Code: status.CodeKeysReleased, Map: mapName,
		Evidence: "map " + mapName + ": its options no longer keep new keys on this host, so this host added " + phrase.Count(keys, "key") + " to the cluster" + examplesInLog,
		Remedy:   "check these keys, and remove unwanted ones with 'mapgossip delete'"}
}

// DuplicateName returns the finding that an agent at another address has used this member's name.
func DuplicateName(name, addr string) status.Finding {
	return status.Finding{Code: status.CodeDuplicateName, Evidence: "another agent, at " + addr + ", has tried to join under this member's name " + name,
		Remedy: "give that host a --node of its own, and start its agent again"}
}

// examplesInLog stands in for the keys that a finding is about, because findings are public.
const examplesInLog = " (the agent's log has examples)"
