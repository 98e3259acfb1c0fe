package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/spf13/pflag"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/node"
)

// environment holds the variables of the process.
type environment map[string]string

// environmentOf reads lines of NAME=VALUE, as os.Environ returns them. If a name comes
// twice, the last line counts.
func environmentOf(lines []string) environment {
	env := make(environment)
	for _, line := range lines {
		if name, value, ok := strings.Cut(line, "="); ok {
			env[name] = value
		}
	}
	return env
}

// call is one run of a command: its flags, with the environment behind them, and where
// its output goes. All flags are strings or lists of strings, except switches, so that
// their faults are found in one place and reported all at once.
type call struct {
	flags *pflag.FlagSet
	palette
	env            environment
	stdout, stderr io.Writer
	args           []string        // as parse got them
	fromEnv        map[string]bool // flags whose value came from the environment
	file           *configFile     // nil: there is no --config
	fromFile       map[string]bool // flags whose value came from file
	takes          []string        // names of the arguments, all of them required
	key            bool            // the words after them are a key, see types.read
	more           bool            // the command checks its arguments itself
	faults         []error
	warnings       []error // about the environment; the agent logs them

	agent  api.Client    // asks the agent
	format string        // table or json
	wait   time.Duration // how long status waits
}

// newCall defines the flags of a command. Their help is in help/COMMAND.txt.
func newCall(command string, env environment, stdout, stderr io.Writer) *call {
	c := &call{
		flags: pflag.NewFlagSet(command, pflag.ContinueOnError), palette: paletteFor(stdout, env),
		env: env, stdout: stdout, stderr: stderr, fromEnv: make(map[string]bool), fromFile: make(map[string]bool),
	}
	c.flags.SetOutput(io.Discard)
	c.flags.Usage = func() {}
	switch command {
	case "agent":
		for _, s := range new(agentOptions).settings() {
			s.define(c.flags)
		}
	case "status":
		c.flags.String("members", "", "")
		c.flags.Bool("self", false, "")
		c.flags.String("wait", "", "")
		c.flags.Bool("wide", false, "")
	case "get":
		c.takes, c.key = []string{"NAME", "KEY"}, true
		c.flags.Bool("members", false, "")
	case "dump":
		c.takes, c.key = []string{"NAME"}, true
		c.flags.Bool("tombstones", false, "")
	case "watch":
		c.takes, c.key = []string{"NAME or TARGET"}, true
	case "diff":
		c.more, c.key = true, true
		c.flags.Bool("exit-code", false, "")
	case "scan":
		c.takes = []string{"NAME"}
	case "suggest":
		c.more = true
		c.flags.String("for", "", "")
		c.flags.String("apply", string(node.ApplyNow), "")
		c.flags.String("program", "", "")
		c.flags.String("types", "", "")
	case "merge", "handover":
		c.takes = []string{"HOST"}
	case "keys", "rehearse", "remove", "report", "profiles", "takeover", "standby":
		c.more = true
	case "completion":
		c.takes = []string{"SHELL"}
	}
	switch command {
	case "agent", "keygen", "completion":
	case "version", "suggest", "profiles":
		c.flags.StringP("output", "o", "table", "")
	default:
		c.flags.String("http", "", "")
		c.flags.StringP("output", "o", "table", "")
	}
	return c
}

// environmentName returns the variable that stands for a flag.
func environmentName(flag string) string {
	return environmentPrefix + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
}

// parse reads the command line, then the environment for flags that are not on it, then
// the configuration file for those that are in neither. An
// empty variable counts as not set, except for --http, whose empty value has a meaning. A
// list is split at white space. parse returns pflag.ErrHelp for --help.
func (c *call) parse(args []string) error {
	c.args = args
	if c.key { // no flag is a digit, so -1 is a key: the blank makes it an argument
		args = slices.Clone(args)
		for i, arg := range args {
			if len(arg) > 1 && arg[0] == '-' && '0' <= arg[1] && arg[1] <= '9' {
				args[i] = " " + arg
			}
		}
	}
	if err := c.flags.Parse(args); err != nil {
		if errors.Is(err, pflag.ErrHelp) {
			return err
		}
		return usage(c.explain(err))
	}
	c.readEnvironment()
	if c.flags.Name() == "agent" { // options reads the other flags, and reports all faults together
		c.warnUnknownVariables()
		return usage(c.withWarnings(errors.Join(c.argumentsFit(), c.readFile())))
	}
	if http := c.flags.Lookup("http"); http != nil && http.Changed { // else the client finds this host's agent
		at, err := api.ParseEndpoint(c.text("http"))
		if err == nil && at.Off() {
			err = errors.New("want the address of an agent: HOST:PORT or unix:PATH")
		}
		if err != nil {
			c.fault("http", c.text("http"), "%w", err)
		}
		c.agent.At = []api.Endpoint{at}
	}
	if c.flags.Lookup("wait") != nil {
		c.wait = c.duration("wait", 0)
	}
	if c.flags.Lookup("output") != nil {
		c.format = c.oneOf("output", "table", "json")
	}
	if err := c.argumentsFit(); err != nil {
		return usage(err)
	}
	return usage(errors.Join(c.faults...))
}

// readFile takes the values of flags that are not set yet from --config.
func (c *call) readFile() (err error) {
	path := c.text("config")
	if path == "" {
		return nil
	}
	if c.file, err = readConfigFile(path); err != nil {
		return err
	}
	set := make(map[string]bool)
	c.flags.Visit(func(f *pflag.Flag) { set[f.Name] = true })
	for _, s := range c.file.settings {
		if !set[s.flag] {
			c.fromFile[s.flag] = true
			err = errors.Join(err, c.flags.Set(s.flag, s.value))
		}
	}
	c.fromFile["map"] = !set["map"]
	c.faults = append(c.faults, c.file.faults...)
	return err
}

// fromElsewhere returns the settings that the environment takes from the configuration file: all
// that it sets, and those of them that the file has, too.
func (c *call) fromElsewhere() (all, inFile []string) {
	if c.file == nil {
		return nil, nil
	}
	for _, s := range new(agentOptions).settings() {
		name := s.name
		if !c.fromEnv[name] || s.example == "" {
			continue
		}
		all = append(all, name)
		if name == "map" && len(c.file.maps) > 0 || slices.ContainsFunc(c.file.settings, func(v fileValue) bool { return v.flag == name }) {
			inFile = append(inFile, name)
		}
	}
	slices.Sort(all)
	slices.Sort(inFile)
	return all, inFile
}

func (c *call) argumentsFit() error {
	blank := slices.Contains(c.flags.Args(), "")
	switch fits := (c.flags.NArg() == len(c.takes) || c.key && c.flags.NArg() > len(c.takes)) && !blank; {
	case c.more && !blank, fits:
		return nil
	case c.flags.Lookup("config") != nil && strings.HasSuffix(c.flags.Arg(0), ".yaml"):
		return fmt.Errorf("unexpected argument %q: write --config %s", c.flags.Arg(0), c.flags.Arg(0))
	case len(c.takes) == 0 && !c.more:
		return fmt.Errorf("unexpected argument %q: %s takes flags only; 'mapgossip %s --help' lists them", c.flags.Arg(0), c.flags.Name(), c.flags.Name())
	case len(c.takes) == 1 && c.key:
		return fmt.Errorf("%s needs %s; 'mapgossip %s --help' says what may follow", c.flags.Name(), c.takes[0], c.flags.Name())
	case len(c.takes) == 1:
		return fmt.Errorf("%s takes one argument, %s; 'mapgossip %s --help' says which", c.flags.Name(), c.takes[0], c.flags.Name())
	case blank:
		return fmt.Errorf("%s: an argument is empty; 'mapgossip %s --help' says what it takes", c.flags.Name(), c.flags.Name())
	}
	return fmt.Errorf("%s takes %d arguments, %s; 'mapgossip %s --help' says which", c.flags.Name(), len(c.takes), strings.Join(c.takes, " and "), c.flags.Name())
}

// show prints an agent's answer: the JSON as it came, or what table prints of the value in
// it. It returns err if that is not nil.
func show[T any](c *call, a api.Answer[T], err error, table func(T)) error {
	if err != nil {
		return err
	}
	if c.format == "json" {
		_, err := c.stdout.Write(a.JSON)
		return err
	}
	printable(reflect.ValueOf(&a.Value).Elem())
	table(a.Value)
	return nil
}

// showRows prints answers about the map of t, which come one by one: a line of JSON each, or
// what row prints of the value and the agent's time. It counts them in n, and ends with the first error.
func showRows[T any](ctx context.Context, c *call, t *types, w io.Writer, answers iter.Seq2[api.Answer[T], error], n *atomic.Int64, row func(T, time.Time) error) error {
	for a, err := range answers {
		if err != nil {
			return err
		}
		if !t.wants(&a.Value) {
			continue
		}
		n.Add(1)
		if err = describe(ctx, t, &a); err != nil {
			return err
		}
		if c.format == "json" {
			_, err = w.Write(append(a.JSON, '\n'))
		} else {
			printable(reflect.ValueOf(&a.Value).Elem())
			err = row(a.Value, a.Now)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// explain turns an error of pflag into a sentence with a way out.
func (c *call) explain(err error) error {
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
		if guess := closest(name, known); guess != "" {
			return fmt.Errorf("unknown flag --%s: did you mean --%s?", name, guess)
		}
		if c.flags.Lookup("map") != nil && slices.ContainsFunc(node.Options(), func(o node.Option) bool { return o.Name == name }) {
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

// fault records what is wrong with the value of a flag, of its variable, or of its line in
// the configuration file.
func (c *call) fault(flag, value, format string, args ...any) {
	source := "--" + flag
	switch {
	case c.fromEnv[flag]:
		source = environmentName(flag)
	case c.fromFile[flag]:
		source = flag
	}
	c.faults = append(c.faults, c.placed(flag, value, fmt.Errorf("%s %q: %w", source, value, fmt.Errorf(format, args...))))
}

// placed returns err with the line of the value, if that is from the configuration file.
func (c *call) placed(flag, value string, err error) error {
	if !c.fromFile[flag] {
		return err
	}
	return fileFault{c.file.path, c.file.place(flag, value), err}
}

// text returns the value of a flag that is a string or a switch.
func (c *call) text(flag string) string { return c.flags.Lookup(flag).Value.String() }

// list returns the values of a repeatable flag.
func (c *call) list(flag string) []string {
	return c.flags.Lookup(flag).Value.(pflag.SliceValue).GetSlice()
}

// duration returns the value of a flag. It records a fault and returns fallback unless
// the value is a positive duration.
func (c *call) duration(flag string, fallback time.Duration) time.Duration {
	text := c.text(flag)
	if text == "" {
		return fallback
	}
	d, err := option.ParseDuration(text)
	if err != nil || d <= 0 {
		c.fault(flag, text, "want a duration above zero with its unit, such as 500ms, 10s or 2m")
		return fallback
	}
	return d
}

// oneOf returns the value of a flag. It records a fault and returns the default unless
// the value is one of the choices, in upper or lower case.
func (c *call) oneOf(flag string, choices ...string) string {
	text := c.text(flag)
	for _, choice := range choices {
		if strings.EqualFold(choice, text) {
			return choice
		}
	}
	last := len(choices) - 1
	c.fault(flag, text, "want %s or %s", strings.Join(choices[:last], ", "), choices[last])
	return c.flags.Lookup(flag).DefValue
}
