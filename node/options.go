package node

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/node/reconcile"
)

// MapConfig is one map to replicate, or a pattern that stands for several.
type MapConfig struct {
	Name   string // the same on all members; of no meaning for a pattern: each map is named by the last element of its path
	Target string // on this host: a pin path, id:N, name:NAME or a pattern such as /sys/fs/bpf/lb/*, also for later maps
	MapOptions
}

// Direction says which way changes of a map go.
type Direction string

const (
	DirectionBoth    Direction = "both"
	DirectionSend    Direction = "send"    // replicate local changes, and never write to this host's map
	DirectionReceive Direction = "receive" // write the changes of others to this host's map, and undo local ones
)

// Events says which local changes of a map are replicated.
type Events string

const (
	EventsAll    Events = "all"
	EventsUpdate Events = "update" // a local delete stays local
	EventsDelete Events = "delete" // a local update stays local
)

// Evict says what happens when an LRU map evicts a key to make room.
type Evict string

const (
	EvictLocal  Evict = "local"  // the other members keep the key; this one writes it again when it changes
	EvictDelete Evict = "delete" // all members delete the key
)

// Deletes says which local deletes count for the cluster. The agent undoes the others.
type Deletes string

const (
	DeletesAll    Deletes = "all"
	DeletesNewest Deletes = "newest" // those of entries whose newest version this member wrote
	DeletesNone   Deletes = "none"
)

// Apply says when entries of other members are written to this host's map.
type Apply string

const (
	ApplyNow      Apply = "now"
	ApplyTakeover Apply = "takeover" // when this host takes over from another one, see Node.SetRole
)

// MapOptions are the options of one map. The zero value means both, all, local, all and now,
// and that nothing is refreshed or expires.
type MapOptions struct {
	Direction Direction
	Events    Events
	Evict     Evict // for BPF_MAP_TYPE_LRU_HASH only
	Deletes   Deletes
	Apply     Apply

	// Refresh is for maps with Fields. If programs change nothing but Time and Local fields of
	// an element, it gets a new version at most this often. 0: with each change of a Time field.
	Refresh time.Duration
	// Expire is the age at which all members delete an entry that none of them has written or
	// refreshed, but not before a Time field in it. Elements that seem to be connections stay until
	// they show that they are in use, see docs/connections.md. 0: never.
	Expire time.Duration
	// Timer is for maps whose programs end each element by a bpf_timer in its value. That timer runs only
	// where the element was used last. One that has moved goes when it has been idle for so long.
	// 0: they get none.
	Timer time.Duration
	// Keeps says which elements of other maps an element refers to, one map a line: NAME=KEY. While
	// the element is in use, they are, too. KEY is what makes up their key, joined by +: members or
	// bytes of key and value as in Fields, and fixed bytes, such as value.address+key.port+0x0000.
	// Maps that are named here have the same Deletes and Expire, unless they have their own.
	// Empty: none.
	Keeps string

	// Free is for programs that take free ports, addresses or the like out of lists, one a line: LIST=PORT. LIST is
	// its target. PORT is what of an element is in it while the element is not there, made up as a KEY of
	// Keeps. The agent takes it out when it writes an element, and gives it back when it deletes one.
	//
	// For programs that count ports up, it is MAP=PORT from LOWEST [to HIGHEST] [at NUMBER] [of KEY]: the
	// agent moves the number in MAP away from ports in use.
	//
	// After "when" come conditions on key and value, joined by "and", if only some elements have such a port.
	// docs/free-ports.md has examples. Empty: there are none.
	Free string

	// PerCPU is for per-CPU maps, which need it, and for no others.
	PerCPU PerCPU

	// Into is the target of another map of this host: a pin path, or OUTER/* for the maps in an
	// outer map. Every entry is written there, and to the map itself only over an older copy.
	// Programs look there for what they do not find in the map, and do not write there. Its
	// values may be the first bytes of the map's. For BPF_MAP_TYPE_LRU_HASH only. Empty: none.
	Into string
	// Group is a name that maps have in common if elements of later ones in the configuration
	// refer to elements of earlier ones. Their entries arrive in that order. Empty: none.
	Group string
	// Exclude names pins that a pattern leaves out, one a line: the last element of their paths, or
	// a whole path, with wildcards as in Target. Only for a pattern. Empty: none.
	Exclude string
	// Members are the members that are to have the map, one a line: node IDs, with wildcards as in
	// path.Match. All others leave it out, so one configuration can serve all hosts, and no one misses
	// it there. Empty: every member is to have the map.
	Members string
	// Profile names a program whose maps are known, see package profile. It sets Fields, and
	// other options that are not set here. Empty: none.
	Profile string

	// Fields are the parts of key and value that do not mean the same on every host, one a
	// line, such as "value.last_seen: time". They must be the same on all members. See
	// schema.ParseFields.
	Fields string
	// Types is an object file (ELF, compiled with -g) with the types that Fields name members
	// of. Empty: the map's own types, which take CAP_SYS_ADMIN or, since Linux 5.13, CAP_BPF and
	// CAP_PERFMON to be read.
	Types string
}

// option is one option of a map, here and in the configuration file. After a change of a text, write
// the pages that have it anew, see docs/architecture.md.
type option struct {
	name    string
	value   string   // what stands for the value in lists of options, unless there are choices
	choices []string // the first is the default
	without bool     // there is no default
	several bool     // the text has a value a line; each Set adds one

	text     *string // takes the value, or
	duration *time.Duration
	check    func(MapConfig) error // says whether a value that is set can be right, with the other options; nil: always

	help    string
	example string // its lines in an item of maps; "- " begins one of its own
}

// options lists all options, in the order of the help.
func (o *MapOptions) options() []option {
	return []option{
		{
			name: "direction", choices: []string{"both", "send", "receive"},
			text: (*string)(&o.Direction),
			help: `send: the agent never writes this host's map; receive: the map
follows the cluster, local changes are undone (default {default})`,
			example: `direction: both     # send: never write this host's map; receive: undo local changes`,
		},
		{
			name: "events", choices: []string{"all", "update", "delete"},
			text:    (*string)(&o.Events),
			help:    `which local changes count for the cluster (default {default})`,
			example: `events: all         # update: a delete here stays here; delete: an update here stays here`,
		},
		{
			name: "evict", choices: []string{"local", "delete"},
			text: (*string)(&o.Evict), check: MapConfig.checkEvict,
			help: `what happens when an LRU map evicts a key to make room: nothing
on other members, or a delete everywhere (default {default})`,
			example: `evict: local        # of an LRU map; delete: an eviction here deletes the key everywhere`,
		},
		{
			name: "deletes", choices: []string{"all", "newest", "none"},
			text: (*string)(&o.Deletes), check: MapConfig.checkDeletes,
			help: `which local deletes count for the cluster; the agent undoes the
others. newest: those of entries that this member wrote last
(default {default})`,
			example: `deletes: newest     # only those of entries that this host wrote last count. Default: all`,
		},
		{
			name: "apply", choices: []string{"now", "takeover"},
			text: (*string)(&o.Apply), check: MapConfig.checkApply,
			help: `when the agent writes entries of other members to this host's
map. takeover: when 'mapgossip takeover' tells it to, for pairs
of which one host carries the traffic (default {default})`,
			example: `apply: now          # takeover: on 'mapgossip takeover', for pairs of which one host is active`,
		},
		{
			name: "percpu", choices: []string{"same", "any", "sum"}, without: true,
			text: (*string)(&o.PerCPU), check: MapConfig.checkCPUs,
			help: `needed for per-CPU maps, and for no others. same: rules or
settings, which all CPUs have; any: connections or the like,
which the agent gives to all CPUs once one has them; sum:
counters, which the agent adds up (needs count fields)`,
			example: `percpu: same        # per-CPU maps need it. same: rules, which all CPUs have; any: connections`,
		},
		{
			name: "refresh", value: "DURATION",
			duration: &o.Refresh, check: MapConfig.checkRefresh,
			help: `for maps with fields: elements of which only time and local
fields change get a new version at most this often; take a
quarter of your program's shortest timeout (default: off)`,
			example: `refresh: 20s        # how often an element is sent of which only time and local fields change. Default: off`,
		},
		{
			name: "expire", value: "DURATION",
			duration: &o.Expire, check: MapConfig.checkExpire,
			help: `all members delete an entry that none of them has written or
refreshed for so long. Refused where elements seem to be
connections and nothing shows their use (default: never)`,
			example: `expire: 30m         # delete what no host has written or refreshed for so long. Default: never`,
		},
		{
			name: "timer", value: "DURATION",
			duration: &o.Timer, check: MapConfig.checkTimer,
			help: `for programs that end each element by a bpf_timer in its value:
the timer runs only on the host that used the element last.
One that has moved goes when it has been idle for so long.
Take your program's longest idle time (default: off)`,
			example: `- target: /sys/fs/bpf/nat/bindings
  deletes: newest
  timer: 5m           # for values with a bpf_timer: your program's longest idle time. Default: off`,
		},
		{
			name: "keeps", value: "MAP=KEY", several: true,
			text: &o.Keeps,
			help: `repeatable: while an element is in use, so is that of the other
map with this key, as in the two tables of a NAT. KEY is made
of parts of the element and of fixed bytes, such as
reverse=value.address+value.port+0x0000 (default: none)`,
			example: `keeps: reverse=value.address+value.port    # an element in use keeps that of map reverse with this key`,
		},
		{
			name: "free", value: "LIST=PORT", several: true,
			text: &o.Free, check: MapConfig.checkFree,
			help: `repeatable, for programs that take free ports out of a list or
count them up: new connections get no port that one of another
host uses. LIST is the pin of a queue, a stack, a hash map of
free ports or an array of flags, and PORT made as KEY of keeps,
such as free=/sys/fs/bpf/nat/ports=key.port. If a queue has
more than the port: free=PIN=key.port at value[0:2]. With the
number of the next port:
free=PIN=ntohs(key.port) from 1024 to 65535. If only some
elements have one: free=PIN=key.port when key.l4proto=6
(default: none)`,
			example: `- target: /sys/fs/bpf/nat/reverse
  free: /sys/fs/bpf/nat/ports=key.port    # the queue of free ports, and what of an element is in it`,
		},
		{
			name: "into", value: "TARGET",
			text: &o.Into, check: MapConfig.checkInto,
			help: `for LRU maps whose program looks what it does not find there up
in another map of this host: entries go into that one, and to
the map itself only over an older copy. A pin path or OUTER/*
(default: none)`,
			example: `into: /sys/fs/bpf/nat/others    # where the program looks for what is not in this LRU map; entries go there`,
		},
		{
			name: "group", value: "NAME",
			text: &o.Group, check: func(MapConfig) error { return validName("group name", o.Group, maxMapName) },
			help: `maps whose elements refer to each other. Name the map that the
others refer to first: its updates arrive first, and its
deletes last (default: none)`,
			example: `group: nat          # maps of a group refer to each other: the one referred to comes first`,
		},
		{
			name: "profile", value: "NAME",
			text: &o.Profile, check: func(MapConfig) error { return validName("profile name", o.Profile, maxMapName) },
			help: `the fields and options of a known program; 'mapgossip profiles'
lists them (default: none)`,
			example: `- target: name:qer_map
  name: qer_map
  profile: eupf       # the fields and options of a known program: 'mapgossip profiles' lists them`,
		},
		{
			name: "exclude", value: "PATTERN", several: true,
			text: &o.Exclude, check: MapConfig.checkExclude,
			help: `repeatable, for a pattern: pins that it leaves out, such as
exclude=*_stats. Global variables of programs, frozen maps and
maps that a loader moved aside are left out anyway
(default: none)`,
			example: `- target: /sys/fs/bpf/lb/*
  exclude: ["*_stats"]    # pins that a pattern leaves out. Global variables of programs are left out anyway`,
		},
		{
			name: "members", value: "NODE", several: true,
			text: &o.Members, check: MapConfig.checkMembers,
			help: `repeatable: the members that are to have the map, by --node,
such as members=lb-*. The others leave it out, so all hosts can
have one configuration (default: all members)`,
			example: `members: ["lb-*"]   # the node IDs of the members that are to have this map; the others leave it out. Default: all`,
		},
	}
}

// values returns what stands for the value of an option.
func (o option) values() string { return cmp.Or(o.value, strings.Join(o.choices, "|")) }

// set reports whether the option has a value.
func (o option) set() bool {
	return o.text != nil && *o.text != "" || o.duration != nil && *o.duration != 0
}

// Option describes an option of a map.
type Option struct {
	Name    string
	Value   string // what stands for its value, such as DURATION or all|newest|none
	Several bool   // it can be there several times
	Help    string
	Example string // as an item of maps in the configuration file has it
}

// Options describes the options that Set takes.
func Options() (all []Option) {
	for _, o := range new(MapOptions).options() {
		help := o.help
		if o.choices != nil {
			help = strings.ReplaceAll(help, "{default}", o.choices[0])
		}
		all = append(all, Option{o.name, o.values(), o.several, help, o.example})
	}
	return all
}

// OptionNames returns the names that Set takes.
func OptionNames() (names []string) {
	for _, o := range new(MapOptions).options() {
		names = append(names, o.name)
	}
	return names
}

// Set sets the option of that name. One of its choices may be in capitals. Of the value it checks
// only whether a duration is one; Validate does the rest.
func (o *MapOptions) Set(name, value string) error {
	var known []string
	for _, option := range o.options() {
		switch {
		case option.name != name:
			known = append(known, option.name+"="+option.values())
			continue
		case option.duration != nil:
			d, err := time.ParseDuration(value)
			if err != nil || d <= 0 {
				return fmt.Errorf("%s %q: want a duration above zero with its unit, such as 20s or 5m; leave it out to turn it off", name, value)
			}
			*option.duration = d
		case option.several && option.set():
			*option.text += "\n" + value
		default:
			*option.text = value
			for _, choice := range option.choices {
				if strings.EqualFold(choice, value) {
					*option.text = choice
				}
			}
		}
		return nil
	}
	last := len(known) - 1
	return fmt.Errorf("unknown option %q: a comma separates options, which are %s and %s", name, strings.Join(known[:last], ", "), known[last])
}

// Text returns the options as ParseMap reads them, with defaults and without what is off.
func (o MapOptions) Text() string {
	var set []string
	for _, option := range o.options() {
		switch {
		case option.choices != nil && !option.without:
			set = append(set, option.name+"="+cmp.Or(*option.text, option.choices[0]))
		case !option.set():
		case option.duration != nil:
			set = append(set, option.name+"="+option.duration.String())
		default:
			for line := range strings.SplitSeq(*option.text, "\n") {
				set = append(set, option.name+"="+line)
			}
		}
	}
	return strings.Join(set, ",")
}

// ParseMap reads NAME=TARGET[,OPTION…], or just an absolute pin path, whose last element
// becomes the name. An option is NAME=VALUE, as Set takes them; one that can be there several times
// is also NAME=VALUE,VALUE. Config.Validate checks the values.
func ParseMap(text string) (MapConfig, error) {
	head, options, _ := strings.Cut(text, ",")
	name, target, named := strings.Cut(head, "=")
	if !named {
		target = head
		name = path.Base(head)
		if !strings.HasPrefix(head, "/") {
			return MapConfig{}, fmt.Errorf("map %q: want NAME=TARGET, or an absolute pin path", text)
		}
	}
	m := MapConfig{Name: name, Target: target}
	if options != "" {
		several := "" // the last option, if it can have more values
		for part := range strings.SplitSeq(options, ",") {
			key, value, named := strings.Cut(part, "=")
			if !named && several != "" {
				key, value = several, strings.TrimSpace(part)
			}
			if err := m.Set(key, value); err != nil {
				return MapConfig{}, fmt.Errorf("map %s: %w", name, err)
			}
			several = ""
			if slices.ContainsFunc(Options(), func(o Option) bool { return o.Name == key && o.Several }) {
				several = key
			}
		}
	}
	return m, nil
}

// rules returns the options in the form that reconcile.Map takes.
func (c MapConfig) rules() reconcile.Options {
	o := c.MapOptions
	updates, deletes := o.fates()
	return reconcile.Options{
		Updates:      updates,
		Deletes:      deletes,
		OneHost:      o.Deletes == DeletesNewest || o.Apply == ApplyTakeover,
		Copies:       c.hasCopies(),
		Apart:        c.Into != "",
		SendOnly:     o.Direction == DirectionSend,
		EvictDeletes: o.Evict == EvictDelete,
		Refresh:      o.Refresh,
		Expire:       o.Expire,
		Timer:        o.Timer,
		Pair:         o.Apply == ApplyTakeover,
		PerCPU:       o.PerCPU != "",
		AnyCPU:       o.PerCPU == PerCPUAny || o.PerCPU == PerCPUSum,
	}
}

// fates returns what becomes of the changes that programs of this host make.
func (o MapOptions) fates() (updates, deletes reconcile.Fate) {
	switch {
	case o.Direction == DirectionReceive:
		return reconcile.FateUndo, reconcile.FateUndo
	case o.Events == EventsDelete:
		return reconcile.FateStay, reconcile.FateSpread
	case o.Events == EventsUpdate:
		return reconcile.FateSpread, reconcile.FateStay
	case o.Deletes == DeletesNone:
		return reconcile.FateSpread, reconcile.FateUndo
	case o.Deletes == DeletesNewest && o.Apply != ApplyTakeover: // else the active host ends what the other one wrote
		return reconcile.FateSpread, reconcile.FateOwn
	}
	return reconcile.FateSpread, reconcile.FateSpread
}
