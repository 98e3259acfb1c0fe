package option

import (
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// ErrConfig means that the configuration is invalid, either in itself or for this cluster.
var ErrConfig = errors.New("configuration")

// Invalid returns an error that matches ErrConfig, and keeps the message of err. It returns nil for nil.
func Invalid(err error) error {
	if err == nil {
		return nil
	}
	return invalid{err}
}

type invalid struct{ error }

func (e invalid) Is(target error) bool { return target == ErrConfig }

func (e invalid) Unwrap() error { return e.error }

// MaxNameBytes limits the names of maps, groups and profiles.
const MaxNameBytes = 64

// CountsSuffix ends the name of the store that holds a map's counts. No valid name has a slash.
const CountsSuffix = "/counts"

// ValidName returns an error if a name is empty, too long, or has characters that URLs,
// logs or metrics would change.
func ValidName(what, name string, limit int) error {
	if name == "" {
		return fmt.Errorf("%s is empty", what)
	}
	if len(name) > limit {
		return fmt.Errorf("%s %q has %d bytes: at most %d are allowed", what, name, len(name), limit)
	}
	for _, r := range name {
		switch {
		case 'a' <= r && r <= 'z', 'A' <= r && r <= 'Z', '0' <= r && r <= '9', r == '-', r == '_', r == '.', r == ':':
		default:
			return fmt.Errorf("%s %q has the character %q: use letters, digits and . _ : -", what, name, r)
		}
	}
	return nil
}

// checkNodes returns an error if a line of the named option is neither a node ID nor a valid pattern.
func checkNodes(name, text string) error {
	for _, line := range values(text) {
		if _, err := path.Match(line, ""); err != nil {
			return fmt.Errorf("%s %q: a [ needs a ]", name, line)
		}
		if err := ValidName(name, strings.Map(func(r rune) rune {
			if strings.ContainsRune("*?[]^", r) {
				return '-'
			}
			return r
		}, line), 128); err != nil {
			return fmt.Errorf("%s %q: want a node ID, such as lb-1, or a pattern, such as lb-*", name, line)
		}
	}
	return nil
}

// writersReceive begins each error about an option that conflicts with writers.
const writersReceive = "writers gives all other hosts direction=receive"

// checkWriters also refuses on a writer what the other hosts cannot have, because all hosts have
// one configuration.
func checkWriters(m MapConfig) error {
	if err := checkNodes("writers", m.Writers); err != nil {
		return err
	}
	if m.Direction == DirectionSend {
		return errors.New(writersReceive + ", which contradicts direction=send: leave one out")
	}
	writer, other := m, m
	writer.Writers, writer.Direction = "", DirectionBoth
	other.Writers, other.Direction = "", DirectionReceive
	for _, o := range Options() {
		if err := checkOption(other, o); err != nil && checkOption(writer, o) == nil {
			return fmt.Errorf("%s, but %w", writersReceive, err)
		}
	}
	return nil
}

const (
	MinRefresh      = 2 * time.Second // Scans run twice per refresh interval.
	minExpire       = 10 * time.Second
	expireRefreshes = 3 // Expire is at least this many times Refresh
)

// ListFaults returns the Faults of each map, and the names and targets that are invalid or repeated.
// Each Fault identifies its map by the index in maps.
func ListFaults(maps []MapConfig) (faults []Fault) {
	names := map[string]bool{}
	targets := map[string]string{}
	for i, m := range maps {
		fault := func(name, format string, args ...any) {
			faults = append(faults, Fault{Field: "Maps", Map: i, Option: name, Err: fmt.Errorf(format, args...)})
		}
		if !IsPattern(m) {
			if err := ValidName("map name", m.Name, MaxNameBytes); err != nil {
				fault("name", "%w", err)
			}
		} else if m.Name != "" && m.Name != path.Base(m.Target) {
			fault("name", "map %s: the pattern %s stands for several maps, which are named by their pins: leave the name out", m.Name, m.Target)
		}
		if names[m.Name] && !IsPattern(m) {
			fault("name", "map %s is configured twice: each map needs a NAME of its own", m.Name)
		} else if other, twice := targets[kernelTarget(m.Target)]; twice {
			fault("target", "maps %s and %s are one and the same target %s: replicate it under one name", other, m.Name, m.Target)
		}
		names[m.Name], targets[kernelTarget(m.Target)] = true, m.Name
		for _, f := range Faults(m) {
			fault(f.Option, "map %s: %w", m.Name, f.Err)
		}
	}
	return faults
}

// Faults returns all mistakes in the target, the options and the fields of m. Each Fault has only
// Option and Err set.
func Faults(m MapConfig) (faults []Fault) {
	fault := func(name string, err error) {
		if err != nil {
			faults = append(faults, Fault{Option: name, Err: err})
		}
	}
	_, err := mapwatch.ParseTarget(m.Target)
	fault("target", err)
	known, err := WithProfile(m)
	if err == nil {
		m = known
		fault("target", checkNamedOuter(m))
	}
	fault("profile", err)
	faults = append(faults, Contradictions(m)...)
	if m.Types != "" && m.Fields == "" && m.Keeps == "" && m.Free == "" && m.Only == "" {
		fault("types", fmt.Errorf("types %s: they are for fields, and there are none: add fields, or leave types out", m.Types))
	}
	for line := range strings.Lines(m.Fields) {
		_, err := schema.ParseFields(line)
		name, _, _ := strings.Cut(strings.TrimSpace(line), ": ")
		fault("fields."+name, err)
	}
	return faults
}

// Contradictions returns a Fault for each option that is invalid or conflicts with another option.
func Contradictions(m MapConfig) (faults []Fault) {
	for _, o := range Options() {
		if err := checkOption(m, o); err != nil {
			faults = append(faults, Fault{Option: o.Name, Err: err})
		}
	}
	return faults
}

// checkOption validates the value of option o in m. A default is always valid.
func checkOption(m MapConfig, o Option) error {
	value := m.Get(o.Name)
	if value == "" {
		return nil
	}
	if err := checkChoice(value, o); err != nil {
		return err
	}
	switch o.Name {
	case "evict":
		return checkEvict(m)
	case "deletes":
		return checkDeletes(m)
	case "apply":
		return checkApply(m)
	case "percpu":
		return checkCPUs(m)
	case "idle-timeout":
		return checkIdleTimeout(m)
	case "refresh":
		return checkRefresh(m)
	case "expire":
		return checkExpire(m)
	case "timer":
		return checkTimer(m)
	case "free":
		return CheckFree(m)
	case "only":
		return checkOnly(m)
	case "into":
		return checkInto(m)
	case "inner":
		return checkInner(m)
	case "group":
		return ValidName("group name", m.Group, MaxNameBytes)
	case "profile":
		return checkProfile(m)
	case "exclude":
		return checkExclude(m)
	case "members":
		return checkNodes("members", m.Members)
	case "writers":
		return checkWriters(m)
	}
	return nil
}

func checkChoice(value string, o Option) error {
	if o.Name == "inner" && value != InnerSame {
		return fmt.Errorf("inner %q: %s", value, InnerChoice)
	}
	if value != "" && len(o.Choices) > 1 && !slices.Contains(o.Choices, value) {
		last := len(o.Choices) - 1
		return fmt.Errorf("%s %q: want %s or %s", o.Name, value, strings.Join(o.Choices[:last], ", "), o.Choices[last])
	}
	return nil
}

func checkEvict(m MapConfig) error {
	if m.Evict == EvictDelete && (m.Direction == DirectionReceive || m.Events == EventsUpdate) {
		return errors.New("evict=delete makes evictions deletes, which direction=receive and events=update keep from going out: leave one out")
	}
	return nil
}

func checkDeletes(m MapConfig) error {
	undoes := fmt.Sprintf("deletes=%s makes the agent undo deletes", m.Deletes)
	switch {
	case m.Direction == DirectionSend:
		return fmt.Errorf("%s, and with direction=send it never writes to this host's map: leave one out", undoes)
	case m.Direction == DirectionReceive:
		return fmt.Errorf("%s, and direction=receive makes it undo all changes: leave deletes out", undoes)
	case m.Events == EventsUpdate:
		return fmt.Errorf("%s, and events=update leaves them as they are: leave one out", undoes)
	case m.Events == EventsDelete:
		return fmt.Errorf("%s, and events=delete replicates nothing else: leave one out", undoes)
	case m.Evict == EvictDelete:
		return fmt.Errorf("%s, and evict=delete makes evictions deletes: a full map would be written and evict without end: leave one out", undoes)
	}
	return nil
}

func checkApply(m MapConfig) error {
	if m.Apply == ApplyTakeover && m.Direction == DirectionSend {
		return errors.New("apply=takeover says when entries of other hosts are written, and direction=send that they never are: leave one out")
	}
	return nil
}

func checkCPUs(m MapConfig) error {
	if m.Direction == DirectionSend {
		return fmt.Errorf("percpu=%s makes the agent write what one CPU has for the others, and with direction=send it never writes to this host's map: leave one out", m.PerCPU)
	}
	return nil
}

func checkRefresh(m MapConfig) error {
	switch {
	case m.Refresh < MinRefresh:
		return fmt.Errorf("refresh %s: want at least %s", m.Refresh, MinRefresh)
	case schema.Effective(m.Fields) == "":
		return errors.New("refresh is for elements of which only time and local fields change: say which these are (fields)")
	case m.Direction == DirectionReceive || m.Events == EventsDelete:
		return errors.New("refresh tells other members what is in use here, and direction=receive and events=delete keep updates from going out: leave one out")
	}
	return nil
}

func checkExpire(m MapConfig) error {
	switch {
	case m.Expire < minExpire:
		return fmt.Errorf("expire %s: want at least %s", m.Expire, minExpire)
	case m.Expire < expireRefreshes*m.Refresh:
		return fmt.Errorf("expire %s: want at least %d times refresh, %s, or elements in use would go", m.Expire, expireRefreshes, expireRefreshes*m.Refresh)
	case m.Direction == DirectionSend:
		return errors.New("expire makes the agent delete what is not in use, and with direction=send it never writes to this host's map: leave one out")
	}
	return nil
}

func checkOnly(m MapConfig) error {
	if m.Evict == EvictDelete {
		return errors.New("evict=delete makes evictions deletes, and the agent cannot tell whether only had selected an evicted element: leave one out")
	}
	_, err := schema.ParseOnly(m.Only)
	return err
}

// checkInto validates the option into. It does not query the kernel, so it cannot tell whether the
// fallback map exists.
func checkInto(m MapConfig) error {
	t, err := mapwatch.ParseTarget(m.Into)
	if err != nil {
		return fmt.Errorf("into %w", err)
	}
	if _, inner := t.Outer(); !inner && (t.Path == "" || t.IsPattern()) {
		return fmt.Errorf("into %s: want the path of a pin, or the maps in an outer map: PIN/*, dev:INTERFACE/NAME/* or name:NAME/*", m.Into)
	}
	if wrong := NotWithCopies(m.MapOptions); wrong != "" {
		return fmt.Errorf("into says where entries are written, and does not go with %s: leave one out", wrong)
	}
	return nil
}

// NotWithCopies returns the name of an option in o that cannot be used with inner maps or fallback
// maps, or "".
func NotWithCopies(o MapOptions) string {
	switch {
	case o.Direction == DirectionSend: // A send-only agent would never overwrite a key's older value in the other kernel maps.
		return "direction=send"
	case o.Evict == EvictDelete: // A program may still use another copy of an evicted element.
		return "evict=delete"
	case o.Apply == ApplyTakeover:
		return "apply=takeover"
	case o.Timer != 0:
		return "timer"
	case o.Free != "":
		return "free"
	case o.Only != "":
		return "only"
	}
	return ""
}

// checkExclude returns an error if Exclude cannot match a pin of the pattern.
func checkExclude(c MapConfig) error {
	if !IsPattern(c) {
		return fmt.Errorf("exclude is for patterns, such as /sys/fs/bpf/lb/*, and %s is one map: leave exclude out", c.Target)
	}
	target, err := mapwatch.ParseTarget(c.Target)
	if err != nil {
		return nil // Faults reports an invalid target separately.
	}
	dir := path.Dir(target.Path)
	for _, line := range values(c.Exclude) {
		_, err := path.Match(line, "")
		switch {
		case line == "":
			return errors.New("exclude: a pattern is empty: want one such as *_stats")
		case err != nil:
			return fmt.Errorf("exclude %q: a [ needs a ]", line)
		case strings.Contains(line, "/") && path.Dir(line) != dir:
			return fmt.Errorf("exclude %q: no pin of %s is there: want the last element of a path, such as *_stats, or a path in %s", line, c.Target, dir)
		}
	}
	return nil
}

// LinkFaults validates the links between maps. Each Fault identifies its map by the index in maps.
func LinkFaults(maps []MapConfig) (faults []Fault) {
	s := ParseAll(maps)
	faults = s.profileLinkFaults()
	s = s.Inherit()
	patterns := slices.ContainsFunc(maps, IsPattern)
	var names []string
	for _, m := range s {
		names = append(names, m.Name)
	}
	for i, m := range s {
		counts := slices.ContainsFunc(m.FieldList, func(f schema.Field) bool { return f.References })
		if counts && !IsPattern(m.MapConfig) && !s.IsKept(m.Name) {
			faults = append(faults, Fault{Field: "Maps", Map: i, Option: "fields", Err: fmt.Errorf("map %s: it counts references: say in the map with the connections how they refer to it (keeps)", m.Name)})
		}
		if m.IsPartial() && m.Err == nil && len(m.Selected) == 0 && !patterns && !s.withProfiles().sharesSome(m) {
			faults = append(faults, Fault{Field: "Maps", Map: i, Option: "only", Err: fmt.Errorf("map %s: only kept shares nothing, because no shared element keeps one of this map: add keeps to the map that refers to it, or write a condition", m.Name)})
		}
		if len(m.Links) == 0 {
			continue
		}
		fault := func(format string, args ...any) {
			faults = append(faults, Fault{Field: "Maps", Map: i, Option: "keeps", Err: fmt.Errorf("map %s: "+format, append([]any{m.Name}, args...)...)})
		}
		if m.Direction == DirectionReceive || m.Events == EventsDelete {
			fault("keeps tells other members what is in use here, and direction=receive and events=delete keep updates from going out: leave one out")
		} else if m.Writers != "" {
			fault("%s, but keeps must tell other members what is in use on each host: leave one out", writersReceive)
		}
		if m.Expire > 0 && !s.withProfiles().showsActivity(m) {
			fault("expire would end connections in use, because nothing shows their use, here or in a map that keeps this one: name the time of the last packet (fields) or the idle time of a bpf_timer (timer), or write idle-timeout in place of expire")
		}
		for _, l := range m.Links {
			at := slices.IndexFunc(maps, func(o MapConfig) bool { return o.Name == l.Map && !IsPattern(o) })
			switch err := schema.CheckReference(l.Key); {
			case l.malformed:
				fault("keeps %q: want the name of a map, and what of this one makes up its keys, such as reverse=value.address+key.port", l.Line)
			case err != nil:
				fault("keeps %s: %w", l.Line, err)
			case at < 0 && !patterns:
				fault("keeps %s: there is no map %s in this configuration: add it, or write the name of one that is there: %s", l.Line, l.Map, strings.Join(names, ", "))
			case at >= 0 && s[at].AdoptsTimers():
				fault("keeps %s: timer would end elements there that are in use because of those here: leave it out there", l.Line)
			case at >= 0 && s[at].IdleTimeout != 0 && s[at].IdleTimeout < m.IdleTimeout:
				fault("keeps %s: idle-timeout is %s in map %s and %s here, so a connection would lose a part of itself: leave it out in map %[3]s, which inherits it", l.Line, s[at].IdleTimeout, l.Map, m.IdleTimeout)
			case at >= 0 && s[at].Expire != 0 && (m.Expire == 0 || s[at].Expire < m.Expire):
				fault("keeps %s: expire is %s there and %s here, so a connection would lose a part of itself: leave it out there", l.Line, s[at].Expire, m.Expire)
			}
		}
	}
	return faults
}
