package main

import (
	"fmt"
	"log/slog"
	"strings"

	"github.com/mapgossip/mapgossip/internal/access"
)

// operators returns the users and groups that a flag names.
func (c *call) operators(flag string) (names []string) {
	for _, value := range c.list(flag) {
		for name := range strings.SplitSeq(value, ",") {
			name = strings.TrimSpace(name)
			if _, err := access.ParseOperator(name); err != nil {
				c.fault(flag, value, "%w", err)
				break
			}
			names = append(names, name)
		}
	}
	return names
}

// unknownOperators returns a warning for each operator that this host does not know. Such a name is no fault,
// because a deleted account must not keep the agent from starting.
func (o agentOptions) unknownOperators() (warnings []string) {
	for _, name := range o.operators {
		operator, _ := access.ParseOperator(name)
		if _, found := operator.Resolve(); !found {
			warnings = append(warnings, fmt.Sprintf("operator %q is unknown on this host, and admits nobody: give a user of /etc/passwd, a user ID, or group:NAME for a group of /etc/group", name))
		}
	}
	return warnings
}

func (o agentOptions) warnUnknownOperators(log *slog.Logger) {
	for _, text := range o.unknownOperators() {
		log.Warn(text)
	}
}

// accessWarnings returns what --check says about who may command the agent.
func (o agentOptions) accessWarnings() []string {
	if o.http.Network == "tcp" && len(o.operators) == 0 {
		return []string{access.OpenWarning}
	}
	return o.unknownOperators()
}
