package main

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// inventory is what "replay describe" prints about the program of one host.
type inventory struct {
	Suggest []string
	Maps    []loadedMap
}

type loadedMap struct {
	Handle, Name string
	ID           int
}

// named finds a map of the program by its kernel name. It fails if no map or several maps have that
// name.
func (inv inventory) named(name string) (loadedMap, bool) {
	found := slices.DeleteFunc(slices.Clone(inv.Maps), func(m loadedMap) bool { return m.Name != name })
	if len(found) != 1 {
		return loadedMap{}, false
	}
	return found[0], true
}

// setup is what an operator takes from the output of suggest.
type setup struct {
	config string
	pins   map[string]string // the pins that suggest asks for, by the handle of the map
}

var (
	pinCommand = regexp.MustCompile(`(?m)^# bpftool map pin id (\d+) (\S+)\n`)
	pinPath    = regexp.MustCompile(`/sys/fs/bpf/[\w/-]*\w`)
	nameTarget = regexp.MustCompile(`\bname:[\w.]+`)
	idTarget   = regexp.MustCompile(`\bid:\d+`)
	innerMaps  = regexp.MustCompile(`[\w/-]+/\*`)
)

// setupOf reads the output of suggest, which asks for a pin of each map that has neither a pin nor
// a unique name. If the name is ambiguous only because other hosts share the kernel, the map gets
// the target name: as on a real host.
func setupOf(suggested string, inv inventory) setup {
	s := setup{pins: make(map[string]string)}
	targets := make(map[string]string) // by pin
	s.config = pinCommand.ReplaceAllStringFunc(suggested, func(command string) string {
		words := pinCommand.FindStringSubmatch(command)
		for _, m := range inv.Maps {
			if fmt.Sprint(m.ID) != words[1] {
				continue
			}
			if _, unique := inv.named(m.Name); unique {
				targets[words[2]] = "name:" + m.Name
				return ""
			}
			s.pins[m.Handle] = words[2]
		}
		return command
	})
	s.config = pinPath.ReplaceAllStringFunc(s.config, func(pin string) string {
		if target, found := targets[pin]; found {
			return target
		}
		return pin
	})
	return s
}

// withIDs returns a configuration with one host's IDs in place of its name: targets. Hosts that
// share a kernel need IDs, because each name then matches a map of every host. Items of local stay,
// because the agent does not open them.
func withIDs(text string, inv inventory) (string, error) {
	c, err := parse(text)
	if err != nil {
		return "", err
	}
	for i, m := range c.Maps {
		if strings.HasPrefix(m.Target, "name:") {
			c.Maps[i].Name = m.name()
		}
	}
	local := c.Local
	c.Local = nil
	c, err = parse(nameTarget.ReplaceAllStringFunc(c.String(), func(target string) string {
		if m, unique := inv.named(strings.TrimPrefix(target, "name:")); unique {
			return fmt.Sprint("id:", m.ID)
		}
		return target
	}))
	c.Local = local
	return c.String(), err
}

// capabilities returns the bounding set of the systemd unit, as setpriv takes it. The set has
// CAP_SYS_ADMIN from the unit's drop-in only if the configuration names a map by ID, by name or
// through a map of maps. folder has the program's pins.
func capabilities(text, folder string) (string, error) {
	const unit = "-all,+bpf,+perfmon"
	c, err := parse(text)
	if err != nil {
		return "", err
	}
	text = config{Maps: c.Maps}.String()
	inner := slices.ContainsFunc(innerMaps.FindAllString(text, -1), func(target string) bool { return target != folder+"/*" })
	if inner || nameTarget.MatchString(text) || idTarget.MatchString(text) {
		return unit + ",+sys_admin", nil
	}
	return unit, nil
}
