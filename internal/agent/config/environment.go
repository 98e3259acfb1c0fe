package config

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/mapgossip/mapgossip/internal/text/phrase"
)

const environmentPrefix = "MAPGOSSIP_"

// trailingComment matches a comment after a value. systemd and docker pass it on as part of the
// value; after a closing quote, systemd drops the blank before the #.
var trailingComment = regexp.MustCompile(`(?s)(^|\s+)#.*|#\s.*`)

// readEnvironment sets each flag that the command line lacks from its environment variable, and splits
// lists at white space. An empty variable counts as unset, except MAPGOSSIP_HTTP, which then turns HTTP
// off.
func (c *Source) readEnvironment() {
	c.flags.VisitAll(func(f *pflag.Flag) {
		name := environmentName(f.Name)
		value, ok := c.env[name]
		if !ok || f.Changed || (value == "" && f.Name != "http") {
			return
		}
		// The flags --members and --map of 'status' ignore the environment, because their variables
		// mean something else: MAPGOSSIP_MEMBERS is the switch 'get --members' and not a number,
		// and MAPGOSSIP_MAP configures the agent.
		if c.flags.Name() == "status" && (f.Name == "members" || f.Name == "map") {
			return
		}
		// Scripts set MAPGOSSIP_FORCE for 'load', and that must not make them save a part of a map.
		if f.Name == "force" && slices.Contains([]string{"dump", "get"}, c.flags.Name()) {
			return
		}
		// A loader that inherited MAPGOSSIP_PROGRAM would wait for its own program.
		if c.flags.Name() == "status" && f.Name == "program" {
			return
		}
		// Scripts set MAPGOSSIP_WAIT for 'status --wait', and that must not make their writes wait too.
		if f.Name == "wait" && slices.Contains([]string{"put", "delete", "load"}, c.flags.Name()) {
			return
		}
		c.fromEnv[f.Name] = true
		comment := trailingComment.FindString(value)
		isList := f.Value.Type() == "stringArray"
		bare := strings.TrimSpace(value)
		switch {
		case comment != "" && !isList: // The value stays whole, because an existing state directory may have # in its path.
			c.warn("%s: the comment after the # is part of the value: move the comment to a line of its own, or give --%s if the # is meant", name, f.Name)
		case comment != "":
			value = strings.TrimSuffix(value, comment)
			c.warn("%s: the comment after the # is ignored: move it to a line of its own", name)
		case len(bare) > 1 && (bare[0] == '"' || bare[0] == '\'') && bare[len(bare)-1] == bare[0]:
			c.warn("%s: the quotes are part of the value, as docker --env-file leaves them: remove them", name)
		case bare != value && !isList:
			c.warn("%s: the white space around the value is part of it: remove the white space", name)
		}
		list := []string{value}
		if isList {
			list = strings.Fields(value)
		}
		for _, item := range list {
			if err := c.flags.Set(f.Name, item); err != nil {
				c.Fault(f.Name, item, "want true or false")
			}
		}
	})
}

// warnUnknownVariables warns of variables that look like misspelled settings. They are not errors,
// because Kubernetes sets variables such as MAPGOSSIP_PORT. The warnings omit the values, which may
// be secret.
func (c *Source) warnUnknownVariables() {
	var known, short, unknown []string
	c.flags.VisitAll(func(f *pflag.Flag) {
		name := environmentName(f.Name)
		known = append(known, name)
		short = append(short, strings.TrimPrefix(name, environmentPrefix))
	})
	for _, name := range slices.Sorted(maps.Keys(c.env)) {
		if slices.Contains(known, name) || name == environmentName("output") { // The other commands read MAPGOSSIP_OUTPUT.
			continue
		}
		meant := strings.TrimSuffix(strings.ToUpper(name), "_FILE")
		rest, ours := strings.CutPrefix(meant, environmentPrefix)
		guess := phrase.Similar(meant, known)
		if ours && phrase.Similar(rest, short) == "" { // The common prefix makes unrelated short names look similar.
			guess = ""
		}
		if guess != "" {
			c.warn("%s is ignored: did you mean %s?", name, guess)
		} else if ours {
			unknown = append(unknown, name)
		}
	}
	if len(unknown) > 0 {
		c.warn("%w: %s; 'mapgossip agent --help' lists the settings", ErrForeignVariables, strings.Join(unknown, ", "))
	}
}

// ErrForeignVariables marks the warning about variables that have the agent's prefix, but resemble no
// setting. They need not be a mistake: Kubernetes sets such variables for a service named mapgossip.
var ErrForeignVariables = errors.New("these variables are ignored, because they are no setting of the agent")

// warn records a probable mistake that does not prevent the agent from starting. The text must not
// quote a value, because the status shows it.
func (c *Source) warn(format string, args ...any) {
	c.warnings = append(c.warnings, fmt.Errorf(format, args...))
}

// WithWarnings prepends the recorded warnings to an error, because a warning may explain the error. It
// returns nil for nil.
func (c *Source) WithWarnings(fault error) error {
	if fault == nil {
		return nil
	}
	return errors.Join(append(slices.Clone(c.warnings), fault)...)
}

// Environment holds the variables of the process.
type Environment map[string]string

// EnvironmentOf reads lines of NAME=VALUE, as os.Environ returns them. If a name comes
// twice, the last line counts.
func EnvironmentOf(lines []string) Environment {
	env := make(Environment)
	for _, line := range lines {
		if name, value, ok := strings.Cut(line, "="); ok {
			env[name] = value
		}
	}
	return env
}

// environmentName returns the environment variable of a flag, such as MAPGOSSIP_STATE_DIR for
// state-dir.
func environmentName(flag string) string {
	return environmentPrefix + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
}
