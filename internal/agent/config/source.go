package config

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/text/phrase"
)

// Source looks up the flags of one command: on the command line, then in the environment, and for the
// agent in the configuration file. All flags but switches are strings, so that Source can collect every
// invalid value and report them together. A Source is not safe for concurrent use.
type Source struct {
	flags    *pflag.FlagSet
	env      Environment
	args     []string        // args is the command line, which Reload parses again.
	file     *File           // file is nil without --config.
	fromEnv  map[string]bool // fromEnv marks the flags that the environment has set.
	fromFile map[string]bool // fromFile marks the flags that the configuration file has set.
	faults   []error
	warnings []error

	places       Places // places is zero for a program that embeds a Node, and so gets no default files.
	mapsOptional bool   // mapsOptional accepts a file without maps, for a program that adds its own.
}

// NewSource returns a Source for a flag set that is named after its command. It silences the flag
// set's own output.
func NewSource(flags *pflag.FlagSet, env Environment) *Source {
	flags.SetOutput(io.Discard)
	flags.Usage = func() {}
	return &Source{flags: flags, env: env, fromEnv: make(map[string]bool), fromFile: make(map[string]bool)}
}

func newAgentSource(env Environment) *Source {
	flags := pflag.NewFlagSet("agent", pflag.ContinueOnError)
	AgentFlags(flags)
	return NewSource(flags, env)
}

// SetPlaces sets the defaults for the agent's files. Call it before ParseAgent.
func (c *Source) SetPlaces(places Places) { c.places = places }

// Load returns the agent's options for a command line and an environment, which may be nil.
func Load(args []string, env Environment, places Places) (Options, error) {
	c := newAgentSource(env)
	c.SetPlaces(places)
	if err := c.ParseAgent(args); err != nil {
		return Options{}, err
	}
	return c.Options()
}

// Reload returns the agent's options for the original command line and environment, and the current
// content of the files.
func (c *Source) Reload() (Options, error) { return Load(c.args, c.env, c.places) }

// Parse reads the command line, and then the environment for the remaining flags. It returns
// pflag.ErrHelp for --help.
func (c *Source) Parse(args []string) error {
	c.args = args
	if err := c.flags.Parse(args); err != nil {
		if errors.Is(err, pflag.ErrHelp) {
			return err
		}
		return Usage(c.explain(err))
	}
	c.readEnvironment()
	return nil
}

// ParseAgent is Parse for the flags of AgentFlags, and also reads the configuration file.
// Invalid values are left for Options to report.
func (c *Source) ParseAgent(args []string) error {
	if err := c.Parse(args); err != nil {
		return err
	}
	c.warnUnknownVariables()
	return Usage(c.WithWarnings(errors.Join(c.NoArguments(), c.readFile())))
}

// NoArguments returns an error if the command line has anything but flags.
func (c *Source) NoArguments() error {
	switch first := c.flags.Arg(0); {
	case c.flags.NArg() == 0:
		return nil
	case c.flags.Lookup("config") != nil && strings.HasSuffix(first, ".yaml"):
		return fmt.Errorf("unexpected argument %q: write --config %s", first, first)
	default:
		return fmt.Errorf("unexpected argument %q: %s takes flags only; 'mapgossip %s --help' lists them", first, c.flags.Name(), c.flags.Name())
	}
}

// Err returns the faults that have been recorded so far, or nil.
func (c *Source) Err() error { return errors.Join(c.faults...) }

// Warnings returns the probable mistakes in the environment, such as a misspelled variable.
func (c *Source) Warnings() []error { return c.warnings }

// Getenv returns the value of an environment variable, or "" if the variable is not set.
func (c *Source) Getenv(name string) string { return c.env[name] }

// readFile reads the file of --config, or else the default file if no map is given. It sets the flags
// that neither the command line nor the environment has set.
func (c *Source) readFile() (err error) {
	path := c.Text("config")
	if path == "" {
		if c.places.Config == "" || len(c.List("map")) > 0 {
			return nil
		}
		if _, err := os.Stat(c.places.Config); errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		path = c.places.Config
		if err := c.flags.Set("config", path); err != nil {
			return err
		}
	}
	c.file, err = readConfigFile(path)
	if err != nil {
		return err
	}
	set := make(map[string]bool)
	c.flags.Visit(func(f *pflag.Flag) { set[f.Name] = true })
	for _, s := range c.file.Settings {
		if set[s.Flag] {
			continue
		}
		c.fromFile[s.Flag] = true
		if err := c.flags.Set(s.Flag, s.value); err != nil { // Only a boolean flag can refuse a value.
			c.Fault(s.Flag, s.value, "want true or false")
		}
	}
	c.fromFile["map"] = !set["map"]
	c.faults = append(c.faults, c.file.Faults...)
	return nil
}

// Overrides returns the names of all settings that come from the environment, and the subset that
// hides a value in the configuration file. Both are nil without a configuration file.
func (c *Source) Overrides() (all, inFile []string) {
	if c.file == nil {
		return nil, nil
	}
	for _, s := range new(Options).settings() {
		name := s.name
		if !c.fromEnv[name] || s.example == "" {
			continue
		}
		all = append(all, name)
		if name == "map" && len(c.file.Maps) > 0 || slices.ContainsFunc(c.file.Settings, func(v fileValue) bool { return v.Flag == name }) {
			inFile = append(inFile, name)
		}
	}
	slices.Sort(all)
	slices.Sort(inFile)
	return all, inFile
}

// explain rewrites an error of pflag as a message with a remedy.
func (c *Source) explain(err error) error {
	var unknown *pflag.NotExistError
	var missing *pflag.ValueRequiredError
	var invalid *pflag.InvalidValueError
	switch {
	case errors.As(err, &unknown):
		name := unknown.GetSpecifiedName()
		if short := unknown.GetSpecifiedShortnames(); short != "" {
			word, _, _ := strings.Cut(short, "=")
			if c.flags.Lookup(word) != nil {
				return fmt.Errorf("unknown flag -%s: long flags have two dashes: --%s", word, word)
			}
			return fmt.Errorf("unknown flag -%s: 'mapgossip %s --help' lists all", word, c.flags.Name())
		}
		var known []string
		c.flags.VisitAll(func(f *pflag.Flag) { known = append(known, f.Name) })
		if guess := phrase.Similar(name, known); guess != "" {
			return fmt.Errorf("unknown flag --%s: did you mean --%s?", name, guess)
		}
		if c.flags.Lookup("map") != nil && slices.Contains(optionNames(), name) {
			return fmt.Errorf("--%s is an option of a map: write --map NAME=TARGET,%s=VALUE", name, name)
		}
		return fmt.Errorf("unknown flag --%s: 'mapgossip %s --help' lists all", name, c.flags.Name())
	case errors.As(err, &missing):
		f := missing.GetFlag()
		return fmt.Errorf("--%s: needs a value; 'mapgossip %s --help' says which", f.Name, c.flags.Name())
	case errors.As(err, &invalid):
		return fmt.Errorf("--%s %q: want true or false", invalid.GetFlag().Name, invalid.GetValue())
	}
	return err
}

// Fault records that a flag's value is invalid. The message names the value's origin: the flag, the
// variable or the file's line.
func (c *Source) Fault(flag, value, format string, args ...any) {
	source := "--" + flag
	switch {
	case c.fromEnv[flag]:
		source = environmentName(flag)
	case c.fromFile[flag]:
		source = flag
	}
	c.faults = append(c.faults, c.withLine(flag, value, fmt.Errorf("%s %q: %w", source, value, fmt.Errorf(format, args...))))
}

// withLine adds the file and line to err, if the flag's value came from the configuration file.
func (c *Source) withLine(flag, value string, err error) error {
	if !c.fromFile[flag] {
		return err
	}
	return fileFault{c.file.path, c.file.lineOf(flag, value), err}
}

// Text returns the value of a flag that is a string or a switch.
func (c *Source) Text(flag string) string { return c.flags.Lookup(flag).Value.String() }

// List returns the values of a repeatable flag.
func (c *Source) List(flag string) []string {
	return c.flags.Lookup(flag).Value.(pflag.SliceValue).GetSlice()
}

// Duration returns the value of a flag. It records a fault and returns fallback unless
// the value is a positive duration.
func (c *Source) Duration(flag string, fallback time.Duration) time.Duration {
	text := c.Text(flag)
	if text == "" {
		return fallback
	}
	d, err := option.ParseDuration(text)
	if err != nil || d <= 0 {
		c.Fault(flag, text, "want a duration above zero with its unit, such as 500ms, 10s or 2m")
		return fallback
	}
	return d
}

// OneOf returns the value of a flag. It records a fault and returns the default unless
// the value is one of the choices, in upper or lower case.
func (c *Source) OneOf(flag string, choices ...string) string {
	text := c.Text(flag)
	for _, choice := range choices {
		if strings.EqualFold(choice, text) {
			return choice
		}
	}
	last := len(choices) - 1
	c.Fault(flag, text, "want %s or %s", strings.Join(choices[:last], ", "), choices[last])
	return c.flags.Lookup(flag).DefValue
}
