package option

import (
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/schema"
)

// ErrConfig means that the configuration is wrong, by itself or for this cluster.
var ErrConfig = errors.New("configuration")

// MaxNameBytes limits the names of maps, groups and profiles.
const MaxNameBytes = 64

// Fault is one fault of a Config, and says where it is.
type Fault struct {
	Field  string // of Config, such as "Bind"
	Map    int    // the index in Maps, if Field is "Maps"
	Option string // of that map, by its name in ParseMap, or "name", "target", "types", or "fields." and the name of a field
	Err    error
}

func (f Fault) Error() string { return f.Err.Error() }

func (f Fault) Unwrap() error { return f.Err }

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

// checkMembers returns an error if Members has what cannot be a node ID.
func (o MapOptions) checkMembers() error {
	for line := range strings.SplitSeq(o.Members, "\n") {
		if _, err := path.Match(line, ""); err != nil {
			return fmt.Errorf("members %q: a [ needs a ]", line)
		}
		if err := ValidName("members", strings.Map(func(r rune) rune {
			if strings.ContainsRune("*?[]^", r) {
				return '-'
			}
			return r
		}, line), 128); err != nil {
			return fmt.Errorf("members %q: want a node ID, such as lb-1, or a pattern, such as lb-*", line)
		}
	}
	return nil
}

const (
	MinRefresh      = 2 * time.Second // scans run twice as often
	minExpire       = 10 * time.Second
	expireRefreshes = 3 // Expire is at least this many times Refresh
)

// Faults returns what is wrong with the target, the options and the fields. Only Option and Err are
// set.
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
	}
	fault("profile", err)
	faults = append(faults, Contradictions(m)...)
	if m.Types != "" && m.Fields == "" && m.Keeps == "" && m.Free == "" {
		fault("types", fmt.Errorf("types %s: they are for fields, and there are none: add fields, or leave types out", m.Types))
	}
	for line := range strings.Lines(m.Fields) {
		_, err := schema.ParseFields(line)
		name, _, _ := strings.Cut(strings.TrimSpace(line), ": ")
		fault("fields."+name, err)
	}
	return faults
}

// Contradictions returns what is wrong with the options, each by itself and beside the others.
func Contradictions(m MapConfig) (faults []Fault) {
	for _, o := range m.options() {
		var err error
		switch {
		case !o.set():
		case o.choices != nil && !slices.Contains(o.choices, *o.text):
			last := len(o.choices) - 1
			err = fmt.Errorf("%s %q: want %s or %s", o.name, *o.text, strings.Join(o.choices[:last], ", "), o.choices[last])
		case o.check != nil:
			err = o.check(m)
		}
		if err != nil {
			faults = append(faults, Fault{Option: o.name, Err: err})
		}
	}
	return faults
}

func (m MapConfig) checkEvict() error {
	if m.Evict == EvictDelete && (m.Direction == DirectionReceive || m.Events == EventsUpdate) {
		return errors.New("evict=delete makes evictions deletes, which direction=receive and events=update keep from going out: leave one out")
	}
	return nil
}

func (m MapConfig) checkDeletes() error {
	if m.Deletes == DeletesAll {
		return nil
	}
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

func (m MapConfig) checkApply() error {
	if m.Apply == ApplyTakeover && m.Direction == DirectionSend {
		return errors.New("apply=takeover says when entries of other hosts are written, and direction=send that they never are: leave one out")
	}
	return nil
}

func (m MapConfig) checkCPUs() error {
	if m.Direction == DirectionSend {
		return fmt.Errorf("percpu=%s makes the agent write what one CPU has for the others, and with direction=send it never writes to this host's map: leave one out", m.PerCPU)
	}
	return nil
}

func (m MapConfig) checkRefresh() error {
	switch {
	case m.Refresh < MinRefresh:
		return fmt.Errorf("refresh %s: want at least %s", m.Refresh, MinRefresh)
	case m.Fields == "":
		return errors.New("refresh is for elements of which only time and local fields change: say which these are (fields)")
	case m.Direction == DirectionReceive || m.Events == EventsDelete:
		return errors.New("refresh tells other members what is in use here, and direction=receive and events=delete keep updates from going out: leave one out")
	}
	return nil
}

func (m MapConfig) checkExpire() error {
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

// checkInto cannot know whether there is such a map: it does not use the kernel.
func (m MapConfig) checkInto() error {
	t, err := mapwatch.ParseTarget(m.Into)
	if err != nil {
		return fmt.Errorf("into %w", err)
	}
	if _, inner := t.Outer(); !inner && (t.Path == "" || t.IsPattern()) {
		return fmt.Errorf("into %s: want the path of a pin, or the maps in an outer map: PIN/* or name:NAME/*", m.Into)
	}
	if wrong := NotWithCopies(m.MapOptions); wrong != "" {
		return fmt.Errorf("into says where entries are written, and does not go with %s: leave one out", wrong)
	}
	return nil
}

// NotWithCopies returns an option that several kernel maps cannot have as one, or "".
func NotWithCopies(o MapOptions) string {
	switch {
	case o.Direction == DirectionSend: // then old copies would stay
		return "direction=send"
	case o.Evict == EvictDelete: // a program may use another copy
		return "evict=delete"
	case o.Apply == ApplyTakeover:
		return "apply=takeover"
	case o.Timer != 0:
		return "timer"
	case o.Free != "":
		return "free"
	}
	return ""
}

// checkExclude returns an error if Exclude cannot match a pin of the pattern.
func (c MapConfig) checkExclude() error {
	if !IsPattern(c) {
		return fmt.Errorf("exclude is for patterns, such as /sys/fs/bpf/lb/*, and %s is one map: leave exclude out", c.Target)
	}
	target, err := mapwatch.ParseTarget(c.Target)
	if err != nil {
		return nil // Validate has another fault for it
	}
	dir := path.Dir(target.Path)
	for line := range strings.SplitSeq(c.Exclude, "\n") {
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

// checkTimer returns what is wrong with Timer beside other options.
func (o MapOptions) checkTimer() error {
	switch {
	case o.Timer == 0:
	case o.Timer < expireRefreshes*o.Refresh:
		return fmt.Errorf("timer %s: want at least %d times refresh, %s, or elements in use on another host would go", o.Timer, expireRefreshes, expireRefreshes*o.Refresh)
	case o.Direction == DirectionSend:
		return errors.New("timer is for elements that the agent writes, and with direction=send it never writes to this host's map: leave one out")
	case o.Direction == DirectionReceive || o.Deletes == DeletesNone || o.Events == EventsUpdate:
		return errors.New("timer makes the kernel delete what is idle, and direction=receive, deletes=none and events=update keep deletes from going out: leave one out")
	case o.Deletes != DeletesNewest && o.Apply != ApplyTakeover:
		return errors.New("timer: a connection that has moved to another host would end everywhere when its timer here does: write deletes=newest")
	}
	return nil
}
