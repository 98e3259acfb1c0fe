package agent

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"

	"github.com/mapgossip/mapgossip/internal/agent/config"
	"github.com/mapgossip/mapgossip/internal/operator/access"
	"github.com/mapgossip/mapgossip/internal/operator/finding"
	"github.com/mapgossip/mapgossip/node/status"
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

func checkOperators(board *finding.Board, o config.Options) {
	var list status.Findings
	for _, text := range unknownOperators(o) {
		list = append(list, status.Finding{Evidence: text})
	}
	board.Replace(status.CodeUnknownOperator, "", list)
}

// checkEnvironment posts the probable mistakes in the environment, and the settings that override
// those of the file.
func checkEnvironment(board *finding.Board, log *slog.Logger, source *config.Source, file string) {
	var mistakes status.Findings
	for _, warning := range source.Warnings() {
		if errors.Is(warning, config.ErrForeignVariables) {
			log.Warn(warning.Error())
			continue
		}
		mistakes = append(mistakes, status.Finding{Evidence: warning.Error()})
	}
	board.Replace(status.CodeEnvironmentMistake, "", mistakes)
	all, inFile := source.Overrides()
	if len(inFile) > 0 {
		f := status.Finding{Code: status.CodeEnvironment, Evidence: "the environment overrides settings of the configuration file (" + strings.Join(inFile, ", ") + ")",
			Remedy: "remove them from one of the two; the systemd unit takes the environment from /etc/mapgossip/mapgossip.env"}
		board.Set(f, "file", file, "overridden", strings.Join(inFile, " "), "from_environment", strings.Join(all, " "))
	} else if len(all) > 0 {
		log.Info("settings come from the environment, which wins over the configuration file", "file", file, "from_environment", strings.Join(all, " "))
	}
}
