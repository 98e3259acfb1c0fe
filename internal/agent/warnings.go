package agent

import (
	"fmt"
	"log/slog"
	"os"

	"github.com/mapgossip/mapgossip/internal/access"
	"github.com/mapgossip/mapgossip/internal/config"
	"github.com/mapgossip/mapgossip/node"
)

// unknownOperators returns a warning for each --operator that names no user or group of this host. An
// unknown name is not an error, because a deleted account must not prevent the agent from starting.
func unknownOperators(o config.Options) (warnings []string) {
	for _, name := range o.Operators {
		operator, _ := access.ParseOperator(name)
		if _, found := operator.Resolve(); !found {
			warnings = append(warnings, fmt.Sprintf("operator %q is unknown on this host, and admits nobody: give a user of /etc/passwd, a user ID, or group:NAME for a group of /etc/group", name))
		}
	}
	return warnings
}

func warnUnknownOperators(log *slog.Logger, o config.Options) {
	for _, text := range unknownOperators(o) {
		log.Warn(text)
	}
}

// accessWarnings returns what --check says about who may command the agent.
func accessWarnings(o config.Options) []string {
	if o.HTTP.Network == "tcp" && len(o.Operators) == 0 {
		return []string{access.OpenWarning}
	}
	return unknownOperators(o)
}

// warnOpenKeyring logs a warning if every user of this host can read the keyring.
func warnOpenKeyring(log *slog.Logger, path string) {
	if stat, err := os.Stat(path); err == nil && stat.Mode().Perm()&0o004 != 0 {
		log.Warn("every user of this host can read the keyring: chmod 600 it", "file", path, "mode", stat.Mode().Perm())
	}
}

// warnOpenBind logs a warning if other hosts can join the cluster without a key.
func warnOpenBind(log *slog.Logger, c node.Config) {
	if len(c.Keyring) > 0 || c.Bind.Addr().Unmap().IsLoopback() {
		return
	}
	log.Warn("TRAFFIC IS NOT ENCRYPTED: anyone who reaches this address can read and change the maps of every member; "+
		"make a key with 'mapgossip keygen > FILE', give it to all members with --keyring FILE",
		"bind", c.Bind)
}
