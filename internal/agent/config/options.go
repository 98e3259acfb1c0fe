package config

import (
	"cmp"
	"crypto/fips140"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/internal/operator/access"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/text/phrase"
	"github.com/mapgossip/mapgossip/internal/text/textfile"
	"github.com/mapgossip/mapgossip/node"
)

// Options are the validated settings of the agent.
type Options struct {
	Config      node.Config  // Config lacks Version, Logger and KeepKeyring, which the caller sets.
	HTTP        api.Endpoint // HTTP is where the API listens. The zero value turns the API off.
	Metrics     api.Endpoint // Metrics is a second listener, for metrics and probes only. It may be off too.
	File        string       // File is the path of the configuration file, or "".
	FileSum     FileSum      // FileSum identifies the text that File had when it was read.
	KeyringFile string       // KeyringFile is the path from which Config.Keyring was read, or "".
	OnEvent     string       // OnEvent is the path of the program that handles events, or "".
	Operators   []string     // Operators may command the agent. Each is USER or group:GROUP.
	HTTPHosts   []string     // HTTPHosts are further names under which the API answers reads.
	Check       bool
	LogLevel    slog.Level
	LogFormat   string // LogFormat is "text" or "json".

	// LoopbackKey means that KeyringFile is the private key of the user's agents on loopback.
	// Config.Keyring is empty until the file exists, see CreateLoopbackKey.
	LoopbackKey bool
	// LoopbackState means that Config.StateDir is the default for a loopback address, which the
	// command leave discards.
	LoopbackState bool
	// DefaultState means that Config.StateDir is the default that all other agents of the user have, too.
	DefaultState bool
	// NamedByHost means that Config.Node is the host name, and changes with that name.
	NamedByHost bool
}

// Options converts and validates the agent's settings. Call it once, after ParseAgent. The error
// lists all faults, in the order of their lines. Options reads the keyring file and the host name,
// and the kernel's name of a map that has only an ID. It opens no socket, and creates no file.
func (c *Source) Options() (Options, error) {
	o := Options{Config: node.DefaultConfig()}
	if c.file != nil {
		o.FileSum = c.file.sum
	}
	settings := o.settings()
	for _, s := range settings {
		switch {
		case s.text != nil && s.choices != nil:
			*s.text = c.OneOf(s.name, s.choices...)
		case s.text != nil:
			*s.text = c.Text(s.name)
		case s.duration != nil:
			*s.duration = c.Duration(s.name, *s.duration)
		case s.enabled != nil:
			*s.enabled = c.Text(s.name) == "true"
		}
	}
	for _, s := range settings {
		if s.read != nil {
			s.read(c, s)
		}
	}

	whole := o.Config
	if len(whole.Maps) == 0 { // A placeholder map lets Validate check the other settings.
		whole.Maps = []node.MapConfig{{Name: "any", Target: "id:1"}}
	}
	if faults, ok := whole.Validate().(interface{ Unwrap() []error }); ok {
		for _, err := range faults.Unwrap() {
			c.faults = append(c.faults, c.locateFault(err))
		}
	}
	// A faulty file may name a keyring in a line that was not read.
	if len(c.faults) == 0 && c.places != (Places{}) {
		c.applyPlaces(&o)
	}
	if o.KeyringFile != "" && fips140.Enforced() {
		c.Fault("keyring", o.KeyringFile, "GODEBUG=fips140=only forbids AES-GCM as members use it: set fips140=on, or encrypt the network with IPsec, and give --insecure and no keyring")
	}
	slices.SortStableFunc(c.faults, func(a, b error) int {
		var first, second fileFault
		errors.As(a, &first)
		errors.As(b, &second)
		return first.line - second.line
	})
	return o, Usage(c.Err())
}

// locateFault adds the file and line to an error of node.Config.Validate, if the invalid value came
// from the configuration file.
func (c *Source) locateFault(err error) error {
	var f node.Fault
	if !errors.As(err, &f) {
		return err
	}
	if f.Field == "Maps" {
		if !c.fromFile["map"] {
			return err
		}
		m := c.file.Maps[f.Map]
		return fileFault{c.file.path, cmp.Or(m.lines[f.Option], m.line), err}
	}
	c.flags.VisitAll(func(flag *pflag.Flag) {
		if strings.EqualFold(strings.ReplaceAll(flag.Name, "-", ""), f.Field) {
			err = c.withLine(flag.Name, "", err)
		}
	})
	return err
}

// identity returns the member's ID: the flag's value, or the host name if the flag is empty.
func (c *Source) identity(flag string) string {
	if id := c.Text(flag); id != "" {
		return id
	}
	name, err := os.Hostname()
	if err != nil {
		c.Fault(flag, "", "%w: the host has no name; give --%s ID", err, flag)
	}
	return name
}

// keyring reads the keyring file that a flag names. It returns nil if the flag is empty.
func (c *Source) keyring(flag string, read func(path string) ([][]byte, error)) [][]byte {
	path := c.Text(flag)
	if path == "" {
		return nil
	}
	keys, err := read(path)
	if err != nil {
		c.faults = append(c.faults, c.withLine(flag, path, err))
	}
	return keys
}

// checkProgram records a fault if a flag names a file that is not executable.
func (c *Source) checkProgram(flag string) {
	if path := c.Text(flag); path != "" {
		if err := checkExecutable(path); err != nil {
			c.Fault(flag, path, "%w", err)
		}
	}
}

// level parses the log level. It also accepts syslog's spellings "warning" and "err".
func (c *Source) level(s setting) (level slog.Level) {
	switch strings.ToLower(c.Text(s.name)) {
	case "warning":
		return slog.LevelWarn
	case "err":
		return slog.LevelError
	}
	_ = level.UnmarshalText([]byte(c.OneOf(s.name, s.choices...))) // slog parses every level that OneOf can return.
	return level
}

// maps returns the maps to replicate: from --map or its variable, or else from the configuration file.
func (c *Source) maps(flag string) (maps []node.MapConfig) {
	if c.fromFile[flag] {
		for _, m := range c.file.Maps {
			maps = append(maps, m.MapConfig)
		}
		if len(maps) == 0 && len(c.file.Faults) == 0 && !c.mapsOptional {
			c.faults = append(c.faults, fileFault{c.file.path, 1, errors.New("no map to replicate: add " + exampleMaps)})
		}
		return maps
	}
	list := c.List(flag)
	for _, text := range list {
		text, err := withNameOfID(text)
		if err != nil {
			c.faults = append(c.faults, err)
			continue
		}
		m, err := node.ParseMap(text)
		if err != nil {
			c.faults = append(c.faults, err)
			continue
		}
		maps = append(maps, m)
	}
	switch {
	case len(list) > 0:
	case c.Text("config") == "" && c.places.Config != "":
		c.faults = append(c.faults, errors.New("no map to replicate, because "+c.places.Config+" does not exist: create that file, or give --config FILE or --map NAME=TARGET"))
	default:
		c.faults = append(c.faults, errors.New("no map to replicate: give --map NAME=TARGET at least once, or --config FILE"))
	}
	return maps
}

// local returns the valid targets of --local, and records a fault for each invalid target.
func (c *Source) local(flag string) (items []string) {
	for _, item := range c.List(flag) {
		if err := option.CheckLocal(item); err != nil {
			c.Fault(flag, item, "%w", err)
		} else {
			items = append(items, item)
		}
	}
	return items
}

// Describe returns the options as the route /v1/config shows them. The result contains no key.
func Describe(o Options) (c api.Config) {
	for _, s := range o.settings() {
		if s.show != nil {
			s.show(&c)
		}
	}
	return c
}

// OptionText formats one option of a map as a user would write it, with one value on each line. It
// returns "" if the option has its default.
func OptionText(m node.MapConfig, name string) string {
	value := m.Get(name)
	isDuration := func(o node.Option) bool { return o.Name == name && o.Value == "DURATION" }
	if d, err := time.ParseDuration(value); err == nil && slices.ContainsFunc(node.Options(), isDuration) {
		return phrase.Duration(d)
	}
	return value
}

// checkExecutable returns an error unless path is absolute and names a file that this process may
// execute.
func checkExecutable(path string) error {
	if !filepath.IsAbs(path) {
		return errors.New("want the path of a program, such as /etc/mapgossip/on-event")
	}
	stat, err := os.Stat(path)
	if err != nil {
		return textfile.WithoutPath(err)
	}
	if !stat.Mode().IsRegular() {
		return errors.New("this is no program")
	}
	if unix.Access(path, unix.X_OK) != nil {
		return errors.New("it cannot be executed: chmod +x it")
	}
	return nil
}

// operators returns the users and groups that a flag names.
func (c *Source) operators(flag string) (names []string) {
	for _, value := range c.List(flag) {
		for name := range strings.SplitSeq(value, ",") {
			name = strings.TrimSpace(name)
			if _, err := access.ParseOperator(name); err != nil {
				c.Fault(flag, value, "%w", err)
				break
			}
			names = append(names, name)
		}
	}
	return names
}

// hostNames returns the host names that a flag lists.
func (c *Source) hostNames(flag string) (names []string) {
	for _, value := range c.List(flag) {
		for name := range strings.SplitSeq(value, ",") {
			name = strings.TrimSpace(name)
			if err := access.CheckHostName(name); err != nil {
				c.Fault(flag, value, "%w", err)
				break
			}
			names = append(names, name)
		}
	}
	return names
}

// NeedRestart returns the sorted names of the settings that differ in next and that a reload cannot
// apply. It compares parsed values, so 60s equals 1m.
func (o Options) NeedRestart(next Options) (names []string) {
	before := o.settings()
	for i, s := range next.settings() {
		if s.reloaded || s.show == nil {
			continue
		}
		var was, is api.Config
		before[i].show(&was)
		s.show(&is)
		if !reflect.DeepEqual(was, is) {
			names = append(names, s.name)
		}
	}
	slices.Sort(names)
	return names
}
