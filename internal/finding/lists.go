package finding

import (
	"fmt"
	"time"
)

// lossRisks adds the findings about entries or deletes that can get lost although the agent works
// as configured. These findings have no severity.
func (c *collector) lossRisks() {
	for _, m := range c.Maps {
		if m.Purged > 0 {
			c.add(Purged(m.Name, c.Node, m.Purged))
		}
		if !m.LoadRefused.IsZero() {
			c.add(Finding{Map: m.Name, Kind: LossRisk, Evidence: "map " + m.Name + ": the last load was refused at " + m.LoadRefused.UTC().Format(time.RFC3339) + ", so the list is out of date",
				Remedy: "the agent's log has the cause; correct that, and load the list again"})
		}
		if m.MissesRenewals {
			c.add(MissedRenewals(m.Name))
		}
		if m.CounterFell {
			c.add(CounterFell(m.Name, c.Node))
		}
	}
	if c.Stateless {
		c.add(Finding{Kind: notice, Evidence: "this agent keeps no state, so a restart can undo writes and deletes", Remedy: "give it --state-dir DIR"})
	}
}

// Purged returns the finding that a program on a member has deleted, at once, most of the entries
// that other hosts wrote.
func Purged(mapName, member string, deleted int) Finding {
	return Finding{Map: mapName, Member: member, Kind: LossRisk,
		Evidence: fmt.Sprintf("map %s: a program on %s deleted most of the entries that other hosts wrote (%d), and all hosts apply these deletes", mapName, member, deleted),
		Remedy:   "if that was a mistake, restore them with 'mapgossip load'; deletes=newest lets a program delete only its own host's entries"}
}

// MissedRenewals returns the finding that the agent cannot see a program write the same value
// again, so that the option expire deletes entries which the program renews that way.
func MissedRenewals(mapName string) Finding {
	return Finding{Map: mapName, Kind: notice,
		Evidence: "map " + mapName + ": this agent cannot see a program write the same value again, so expire deletes entries that are renewed that way",
		Remedy:   "renew them with 'mapgossip load' or 'mapgossip put'"}
}

// CounterFell returns the finding that a program on a member has lowered a plain count field.
func CounterFell(mapName, member string) Finding {
	return Finding{Map: mapName, Member: member, Kind: notice,
		Evidence: fmt.Sprintf("map %s: a program on %s lowered a counter, which counts as a subtraction: resets on several hosts subtract the sum several times, "+
			"and what a dead or rebooted host has added is never subtracted", mapName, member),
		Remedy: "if only resets lower the counter, declare it 'count up'; if it counts things that are open, such as connections, " +
			"correct it with 'mapgossip put --counters' after a host is lost, or declare it 'local'"}
}
