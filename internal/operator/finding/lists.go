package finding

import (
	"fmt"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/internal/text/phrase"
	"github.com/mapgossip/mapgossip/node/status"
)

// LoadRefused returns the finding that the agent has refused the last load of a map.
func LoadRefused(mapName string, at time.Time) status.Finding {
	return status.Finding{Code: status.CodeLoadRefused, Map: mapName,
		Evidence: "map " + mapName + ": the last load was refused at " + at.UTC().Format(time.RFC3339) + ", so the list is out of date",
		Remedy:   "the agent's log has the cause; correct that, and load the list again"}
}

// Purged returns the finding that a program on a member has deleted, at once, most of the entries
// that other hosts wrote.
func Purged(mapName, member string, deleted int) status.Finding {
	return status.Finding{Code: status.CodePurge, Map: mapName, Member: member,
		Evidence: fmt.Sprintf("map %s: a program on %s deleted most of the entries that other hosts wrote (%d), and all hosts apply these deletes", mapName, member, deleted),
		Remedy:   "if that was a mistake, restore them with 'mapgossip load'; deletes=newest lets a program delete only its own host's entries"}
}

// Fight returns the finding that the member self and some others, at least one, keep undoing each
// other's changes. deletes and values say which kinds of changes these are.
func Fight(mapName, self string, others []string, deletes, values bool) status.Finding {
	var kinds, remedies []string
	if deletes {
		kinds = append(kinds, "one deletes what another inserts")
		remedies = append(remedies, "let each host delete only its own entries, or enforce that with 'deletes: newest' on all hosts; "+
			"or keep a host's deletes local with 'events: update'; if scripts run 'mapgossip load --replace', give them the same list")
	}
	if values {
		kinds = append(kinds, "they write different values")
		remedies = append(remedies, "let all hosts write the same value, or set 'direction: receive' on those that should yield; "+
			"if each host needs its own value, declare it 'local initial' under fields on all hosts")
	}
	hosts := phrase.Some(append([]string{self}, others...))
	return status.Finding{Code: status.CodeFight, Map: mapName, Member: others[0],
		Evidence: "map " + mapName + ": " + hosts + " keep undoing each other's changes: " + strings.Join(kinds, ", and ") + examplesInLog,
		Remedy:   strings.Join(remedies, "; ")}
}

// MissedRenewals returns the finding that the agent cannot see a program write the same value
// again, so that the option expire deletes entries which the program renews that way.
func MissedRenewals(mapName string) status.Finding {
	return status.Finding{Code: status.CodeMissedRenewals, Map: mapName,
		Evidence: "map " + mapName + ": this agent cannot see a program write the same value again, so expire deletes entries that are renewed that way",
		Remedy:   "renew them with 'mapgossip load' or 'mapgossip put'"}
}

// CounterFell returns the finding that a program on a member has lowered a plain count field.
func CounterFell(mapName, member string) status.Finding {
	return status.Finding{Code: status.CodeCounterFell, Map: mapName, Member: member,
		Evidence: fmt.Sprintf("map %s: a program on %s lowered a counter, which counts as a subtraction: resets on several hosts subtract the sum several times, "+
			"and what a dead or rebooted host has added is never subtracted", mapName, member),
		Remedy: "if only resets lower the counter, declare it 'count up'; if it counts things that are open, such as connections, " +
			"correct it with 'mapgossip put --counters' after a host is lost, or declare it 'local'"}
}

// MemberCovered returns the finding that an entry covers the address of a member that has gone silent.
// Everybody may see that address, and only the log has the entry.
func MemberCovered(mapName, member, addr string) status.Finding {
	return status.Finding{Code: status.CodeMemberCovered, Map: mapName, Member: member,
		Evidence: fmt.Sprintf("map %s: an entry covers %s, the address of %s, which has gone silent", mapName, addr, member),
		Remedy:   "if the entry is a ban, delete the key that the agent's log names, and let your filter pass the agents' port"}
}
