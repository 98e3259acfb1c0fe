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

// Purged returns the finding that some members, at least one, have deleted or overwritten most entries
// from the time since on. canUndo says that this member can take that back.
func Purged(mapName string, members []string, lost, entries int, since time.Time, canUndo bool) status.Finding {
	remedy := "run '" + UndoCommand(mapName, since, members) + "'"
	if !canUndo {
		remedy += " on a member that has the history of that time and may write, or else load a dump"
	}
	return status.Finding{Code: status.CodePurge, Map: mapName, Member: members[0],
		Evidence: fmt.Sprintf("map %s: %s deleted or overwrote %d of %d entries within a minute, on all hosts", mapName, strings.Join(members, ", "), lost, entries),
		Remedy:   "if that was a mistake, stop the program there, and " + remedy + "; if the program only ends or renews entries by a time in the value, declare that field"}
}

// UndoCommand returns the command that takes back the changes of some members.
func UndoCommand(mapName string, since time.Time, members []string) string {
	return fmt.Sprintf("mapgossip undo %s --since %s --by %s", mapName, since.UTC().Format(time.RFC3339Nano), strings.Join(members, ","))
}

// HistoryIncomplete returns the finding that this member could not record some changes of a map.
func HistoryIncomplete(mapName string, cause error) status.Finding {
	return status.Finding{Code: status.CodeHistoryIncomplete, Map: mapName,
		Evidence: fmt.Sprintf("map %s: an undo on this host may be incomplete: %v", mapName, cause),
		Remedy:   "check the disk of the state directory, or set 'history: off' if the map is no list"}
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
