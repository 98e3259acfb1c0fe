package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"reflect"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/spf13/pflag"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/internal/agent/config"
	"github.com/mapgossip/mapgossip/internal/text/phrase"
)

// call is one run of a command: its flags, with the environment behind them, and where
// its output goes.
type call struct {
	*config.Source
	palette
	command        command
	flags          *pflag.FlagSet
	stdout, stderr io.Writer

	agent    api.Client    // asks the agent
	format   string        // table or json
	typed    bool          // typed makes the format json print keys and values as JSON values.
	wait     time.Duration // the value of --wait
	deadline time.Time     // when that wait ends; zero until it begins
}

// newCall prepares a run of the command with that name, which must exist.
func newCall(name string, env config.Environment, stdout, stderr io.Writer) *call {
	all := commands()
	c := &call{
		command: all[slices.IndexFunc(all, func(c command) bool { return c.name == name })],
		flags:   pflag.NewFlagSet(name, pflag.ContinueOnError), palette: paletteFor(stdout, env), stdout: stdout, stderr: stderr,
	}
	c.Source = config.NewSource(c.flags, env)
	if c.command.flags != nil {
		c.command.flags(c.flags)
	}
	return c
}

// outputFlag defines the flag of a command that can print JSON.
func outputFlag(flags *pflag.FlagSet) { flags.StringP("output", "o", "table", "") }

// clientFlags defines the flags of a command that queries an agent.
func clientFlags(flags *pflag.FlagSet) {
	flags.String("http", "", "")
	outputFlag(flags)
}

// parse reads the flags. It returns pflag.ErrHelp for --help, and leaves invalid values for check to report.
func (c *call) parse(args []string) error {
	if c.command.name == "agent" {
		return c.ParseAgent(args)
	}
	if c.command.key { // no flag is a digit, so -1 is a key: the blank makes it an argument
		args = slices.Clone(args)
		for i, arg := range args {
			if len(arg) > 1 && arg[0] == '-' && '0' <= arg[1] && arg[1] <= '9' {
				args[i] = " " + arg
			}
		}
	}
	if err := c.Parse(args); err != nil {
		return err
	}
	if http := c.flags.Lookup("http"); http != nil && http.Changed { // else the client finds this host's agent
		at, err := api.ParseEndpoint(c.Text("http"))
		if err == nil && at.Off() {
			err = errors.New("want the address of an agent: HOST:PORT or unix:PATH")
		}
		if err != nil {
			c.Fault("http", c.Text("http"), "%w", err)
		}
		c.agent.At = []api.Endpoint{at}
	}
	if c.flags.Lookup("wait") != nil {
		c.wait = c.Duration("wait", 0)
	}
	switch {
	case c.command.name == "dump":
		c.format = c.OneOf("output", "table", "json", "typed", "list")
	case c.command.name == "diff":
		c.format = c.OneOf("output", "table", "json", "typed")
	case c.flags.Lookup("output") != nil:
		c.format = c.OneOf("output", "table", "json")
	}
	if c.format == "typed" {
		c.format = "json"
		c.typed = true
	}
	return nil
}

// check reports a wrong number of arguments, and invalid values of flags. It may query the agent for a missing NAME.
func (c *call) check(ctx context.Context) error {
	if c.command.name == "agent" { // The agent reports all its invalid settings together.
		return nil
	}
	if err := c.argumentsFit(); err != nil && !c.addOnlyMap(ctx) {
		return config.Usage(err)
	}
	return config.Usage(c.Err())
}

// addOnlyMap supplies a missing argument NAME if the agent has exactly one map, and reports whether it did.
func (c *call) addOnlyMap(ctx context.Context) bool {
	args, takes := c.flags.Args(), c.command.takes
	if !c.command.optionalName || len(args) != len(takes)-1 || slices.Contains(args, "") || c.Err() != nil {
		return false
	}
	names := mapNames(ctx, c.agent)
	if len(names) != 1 || c.flags.Arg(0) == names[0] { // After the map's own name, it is another argument that is missing.
		return false
	}
	return c.flags.Parse(slices.Concat([]string{"--"}, names, args)) == nil
}

func (c *call) argumentsFit() error {
	blank := slices.Contains(c.flags.Args(), "")
	extra := c.flags.NArg() - len(c.command.takes)
	switch fits := (extra == 0 || extra > 0 && c.command.key || extra == -1 && c.command.optionalLast) && !blank; {
	case c.command.more && !blank, fits:
		return nil
	case len(c.command.takes) == 0 && !c.command.more:
		return c.NoArguments()
	case len(c.command.takes) == 1 && c.command.key:
		return fmt.Errorf("%s needs %s; 'mapgossip %s --help' says what may follow", c.flags.Name(), c.command.takes[0], c.flags.Name())
	case len(c.command.takes) == 1:
		return fmt.Errorf("%s takes one argument, %s; 'mapgossip %s --help' says which", c.flags.Name(), c.command.takes[0], c.flags.Name())
	case blank:
		return fmt.Errorf("%s: an argument is empty; 'mapgossip %s --help' says what it takes", c.flags.Name(), c.flags.Name())
	}
	return c.wrongCount()
}

// wrongCount returns the error for a wrong number of arguments of a command that takes several.
func (c *call) wrongCount() error {
	return fmt.Errorf("%s takes %d arguments, %s; 'mapgossip %s --help' says which", c.flags.Name(), len(c.command.takes), phrase.Some(c.command.takes), c.flags.Name())
}

// explainAddress adds a remedy to err if nothing listens at an --http that is neither loopback nor a unix socket.
func (c *call) explainAddress(err error) error {
	if len(c.agent.At) != 1 || c.agent.At[0].IsLocal() || !errors.Is(err, syscall.ECONNREFUSED) {
		return err
	}
	return errors.Join(err, errors.New("by default, an agent listens only on "+api.DefaultHTTP+" or a unix socket: run the command on the agent's host, and leave out --http"))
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
		n.Add(1)
		if c.typed {
			a.JSON, err = t.typedJSON(ctx, &a.Value)
		} else {
			err = describe(ctx, t, &a)
		}
		if err != nil {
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
