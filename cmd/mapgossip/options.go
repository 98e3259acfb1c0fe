package main

import (
	"cmp"
	"crypto/fips140"
	"errors"
	"log/slog"
	"os"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/node"
)

// agentOptions are the values of the flags of agent.
type agentOptions struct {
	config    node.Config  // without Logger
	http      api.Endpoint // zero: off
	metrics   api.Endpoint // zero: off
	file      string       // the configuration file, or ""
	keyring   string       // path, or ""
	onEvent   string       // path of a program, or ""
	operators []string     // USER or group:GROUP
	check     bool
	rights    string // that the systemd unit gives; empty: there is no unit
	level     slog.Level
	logFormat string // text or json
}

// options returns the values of the flags of agent; the error holds all faults, those of
// the configuration file by line. It reads the keyring and the host name, and touches
// neither the kernel nor the network.
func (c *call) options() (agentOptions, error) {
	o := agentOptions{config: node.DefaultConfig()}
	o.config.Version = readBuild().short()
	settings := o.settings()
	for _, s := range settings {
		switch {
		case s.text != nil && s.choices != nil:
			*s.text = c.oneOf(s.name, s.choices...)
		case s.text != nil:
			*s.text = c.text(s.name)
		case s.duration != nil:
			*s.duration = c.duration(s.name, *s.duration)
		}
	}
	for _, s := range settings {
		if s.read != nil {
			s.read(c, s)
		}
	}

	whole := o.config
	if len(whole.Maps) == 0 { // reported above: check the rest with a valid map
		whole.Maps = []node.MapConfig{{Name: "any", Target: "id:1"}}
	}
	if faults, ok := whole.Validate().(interface{ Unwrap() []error }); ok {
		for _, err := range faults.Unwrap() {
			c.faults = append(c.faults, c.placedFault(err))
		}
	}
	slices.SortStableFunc(c.faults, func(a, b error) int {
		var first, second fileFault
		errors.As(a, &first)
		errors.As(b, &second)
		return first.line - second.line
	})
	return o, usage(errors.Join(c.faults...))
}

// placedFault returns a fault that node.Config.Validate found with its line in the
// configuration file, if it is from there.
func (c *call) placedFault(err error) error {
	var f node.Fault
	if !errors.As(err, &f) {
		return err
	}
	if f.Field == "Maps" {
		if !c.fromFile["map"] {
			return err
		}
		m := c.file.maps[f.Map]
		return fileFault{c.file.path, cmp.Or(m.lines[f.Option], m.line), err}
	}
	c.flags.VisitAll(func(flag *pflag.Flag) {
		if strings.EqualFold(strings.ReplaceAll(flag.Name, "-", ""), f.Field) {
			err = c.placed(flag.Name, "", err)
		}
	})
	return err
}

// identity returns the value of a flag, or the name of the host if there is none.
func (c *call) identity(flag string) string {
	if id := c.text(flag); id != "" {
		return id
	}
	name, err := os.Hostname()
	if err != nil {
		c.fault(flag, "", "%w: the host has no name; give --%s ID", err, flag)
	}
	return name
}

// keyring returns the keys in the file that a flag names, if any.
func (c *call) keyring(flag string) [][]byte {
	path := c.text(flag)
	if path == "" {
		return nil
	}
	if fips140.Enforced() {
		c.fault(flag, path, "GODEBUG=fips140=only forbids AES-GCM as members use it: set fips140=on, or leave out the keyring and encrypt the network with IPsec")
	}
	keys, err := readKeyring(path)
	if err != nil {
		c.faults = append(c.faults, c.placed(flag, path, err))
	}
	return keys
}

// checkProgram records a fault if a flag names what cannot be run.
func (c *call) checkProgram(flag string) {
	if path := c.text(flag); path != "" {
		if err := executable(path); err != nil {
			c.fault(flag, path, "%w", err)
		}
	}
}

// level returns the value of a flag. It knows the names that other programs have for levels.
func (c *call) level(s setting) (level slog.Level) {
	switch strings.ToLower(c.text(s.name)) {
	case "warning":
		return slog.LevelWarn
	case "err":
		return slog.LevelError
	}
	_ = level.UnmarshalText([]byte(c.oneOf(s.name, s.choices...))) // it knows all of them
	return level
}

// maps returns those of the configuration file, if no flag names any.
func (c *call) maps(flag string) (maps []node.MapConfig) {
	if c.fromFile[flag] {
		for _, m := range c.file.maps {
			maps = append(maps, m.MapConfig)
		}
		if len(maps) == 0 && len(c.file.faults) == 0 {
			c.faults = append(c.faults, fileFault{c.file.path, 1, errors.New("no map to replicate: add " + exampleMaps)})
		}
		return maps
	}
	list := c.list(flag)
	for _, text := range list {
		m, err := node.ParseMap(text)
		if err != nil {
			c.faults = append(c.faults, err)
			continue
		}
		maps = append(maps, m)
	}
	if len(list) == 0 {
		c.faults = append(c.faults, errors.New("no map to replicate: give --map NAME=TARGET at least once, or --config FILE"))
	}
	return maps
}

// local returns the values of a flag that name maps.
func (c *call) local(flag string) (items []string) {
	for _, item := range c.list(flag) {
		if err := option.CheckLocal(item); err != nil {
			c.fault(flag, item, "%w", err)
		} else {
			items = append(items, item)
		}
	}
	return items
}

// configOf returns the values in force, for /v1/config.
func configOf(o agentOptions) (c api.Config) {
	for _, s := range o.settings() {
		if s.show != nil {
			s.show(&c)
		}
	}
	return c
}
