package chaos

import (
	"bufio"
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// chaosStory is what befalls a cluster: data, so that it can be printed, written
// to a file, read again and shortened. The package comment says what is the same
// when a story is told twice.
type chaosStory struct {
	seed      uint64 // of what is not a step: the random numbers of the network and of the agents
	members   int
	keys      int           // the programs use keys 0 to keys-1
	room      int           // max_entries of each map, fillers included
	scan      time.Duration // Config.ScanInterval
	sync      time.Duration // Config.SyncInterval
	minAge    time.Duration // Config.TombstoneMinAge
	forget    time.Duration // Config.ForgetAfter
	lasts     bool          // lists remember their deletes, although minAge is short enough to collect them
	link      simnet.Link   // when no step says otherwise
	capture   []mapwatch.Mode
	absent    []int     // members that no step of the beginning starts
	disks     bool      // members have state directories
	fields    bool      // values have a time and a counter, see fieldValue
	tracks    bool      // there is a connection tracker, see flows_test.go
	nat       string    // who ends the connections of a NAT, see nat_test.go; empty: there is none
	counts    bool      // the NAT counts ports up, and has no queue of free ones
	list      string    // natStack or natSet; "": free ports are in a queue
	timerOnly bool      // packets change nothing in a session but its timer
	standby   bool      // only one host at a time has the packets of the NAT
	returns   bool      // hosts have a spare map, and keys have promises: see returns_test.go
	zones     int       // members are in so many zones in turn; 0: all in one
	pool      poolStory // if it has a kind, an autoscaler tells the story: see autoscaler_test.go
	twin      twinStory // if it has a kind, the hosts run twins: see twin_test.go
	steps     []chaosStep
}

// random returns the Config.Random of one run of a member. No other run has the same numbers.
func (s *chaosStory) random(member string, run int) rand.Source {
	return rand.NewChaCha8(sha256.Sum256(fmt.Append(nil, s.seed, " ", member, " ", run)))
}

// has reports whether the story has a step with one of the verbs.
func (s *chaosStory) has(verbs ...string) bool {
	return slices.ContainsFunc(s.steps, func(step chaosStep) bool { return slices.Contains(verbs, step.verb) })
}

// hasOnly reports whether each step of the story has one of the verbs.
func (s *chaosStory) hasOnly(verbs ...string) bool {
	return !slices.ContainsFunc(s.steps, func(step chaosStep) bool { return !slices.Contains(verbs, step.verb) })
}

// chaosStep is one line of a story: at some time after the cluster has formed
// something is done. What the arguments are called is in chaosVerbs.
type chaosStep struct {
	at   time.Duration
	verb string
	args []int
}

// chaosVerbs are the steps there are, and their arguments; member is one's
// index, times are milliseconds, shares are percent.
var chaosVerbs = map[string][]string{
	// Programs, which don't care whether an agent runs.
	"write":  {"member", "key"},
	"delete": {"member", "key"},
	"poke":   {"member", "key"},                                      // write in place, which no hook sees
	"burst":  {"member", "ops", "every_ms", "first", "keys", "dice"}, // of all three
	"fill":   {"member", "elements"},                                 // writes keys of its own, as far as there is room
	"load":   {"member", "first", "keys", "new_keys", "dice"},        // a loader pins a new map that it has filled

	// The NAT.
	"route":    {"connection", "member"}, // its packets come there from now on
	"hangUp":   {"connection"},
	"crash":    {"member"}, // the host; it comes back at once, without an agent
	"takeOver": {"member"},

	// The network.
	"link":   {"loss", "duplicate", "reorder", "hold_ms", "delay_ms", "jitter_ms"},
	"cut":    {"from", "to"}, // one way
	"part":   {"mask"},       // both ways, between the members whose bit is set and the others
	"heal":   {},
	"stall":  {"member"}, // a process that is stopped, as others see it
	"resume": {"member"},
	"poison": {"member", "count", "dice"},       // garbage from a stranger, in packets and streams
	"alien":  {"member", "as", "count", "dice"}, // well-formed frames that no member of this version sends

	// Agents.
	"kill":    {"member"}, // -9
	"leave":   {"member"},
	"start":   {"member"},       // at its address
	"move":    {"member"},       // at a new one
	"swap":    {"member", "by"}, // the addresses of two hosts without agents
	"inherit": {"member"},       // a host of another cluster gets the address of one without an agent
	"remove":  {"member", "by"},
	"drop":    {"member"}, // a reload takes the map out of the configuration
	"restore": {"member"}, // and puts it back
	"clock":   {"member", "step_ms"},
	"drift":   {"member", "ppm"},
	"badDisk": {"member", "kind"},

	// Kernels.
	"lose":    {"member", "records", "loss"}, // a fake.Loss
	"reverse": {"member", "records"},
	"misread": {"member", "lookups"},
	"refuse":  {"member", "writes", "why"}, // 0: busy, 1: full
	"slow":    {"member", "apply_ms"},
	"replace": {"member"}, // a loader pins a new, empty map

	// Time, which stands still for one and goes on for the others.
	"preempt": {"member", "writes", "ms"},          // the next writers, between write and record
	"freeze":  {"member", "percent", "ms", "dice"}, // an agent's owner, before and after so many of its calls to the kernel, for up to ms
	"linger":  {"member", "ms"},                    // an agent's scans, between reading a chunk and using it
	"fall":    {"member", "calls"},                 // kill -9 in the middle of a step: before or after that call to the kernel

	// The autoscaler, whose stories have no other steps. A member is a slot, which holds one host at a time.
	"launch":    {"member", "name", "address", "disk"}, // each is launchKept or launchNew; the address also launchRecycled
	"terminate": {"member", "goodbye"},
	"put":       {"member", "entries"},    // its program writes new keys
	"outage":    {"member", "kind", "ms"}, // of the name or the virtual address of its pool
	"settle":    {"in_sync"},              // the story waits until each pool is one cluster with all entries; 1: and says so
	"retire":    {"member", "goodbye"},    // terminate in a settled pool, which must soon be in sync again

	// The twins, whose stories also have hangUp, start, kill, leave, remove, part, heal and linger.
	"falsify":  {"mistake", "dice"},       // the configuration of all hosts, before any agent starts
	"send":     {"connection", "every_s"}, // its packets come to the active host from now on
	"close":    {"connection"},            // the program deletes it; a later packet begins it again
	"stray":    {"member", "connection"},  // one packet comes to another host
	"renumber": {"member", "dice"},        // its daemon changes the table of servers
	"handover": {"member"},                // from the active host to that one; the address does not move
	"recall":   {},                        // a takeover on the active host undoes the handover

	// All packets of a twin move to that member. In a pair, the roles follow.
	"reroute":    {"member"},
	"switchover": {"member"}, // A handover comes first.
	"failover":   {"member"}, // The host that had the packets dies.
}

func (s chaosStep) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%-9s %s", s.at, s.verb)
	for i, name := range chaosVerbs[s.verb] {
		fmt.Fprintf(&b, " %s=%d", name, s.args[i])
	}
	return b.String()
}

// String is what parseChaosStory reads.
func (s chaosStory) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "seed %d\nmembers %d\nkeys %d\nroom %d\nscan %s\nsync %s\nminAge %s\nforget %s\n",
		s.seed, s.members, s.keys, s.room, s.scan, s.sync, s.minAge, s.forget)
	fmt.Fprintf(&b, "link %s %s %g %g %g %s\ncapture", s.link.Delay, s.link.Jitter, s.link.Loss, s.link.Duplicate, s.link.Reorder, s.link.Hold)
	for _, mode := range s.capture {
		fmt.Fprintf(&b, " %s", mode)
	}
	b.WriteString("\nabsent")
	for _, i := range s.absent {
		fmt.Fprintf(&b, " %d", i)
	}
	fmt.Fprintf(&b, "\ndisks %t\nfields %t\ntracks %t\nzones %d\n", s.disks, s.fields, s.tracks, s.zones)
	if s.lasts {
		b.WriteString("lasts true\n")
	}
	if s.nat != "" {
		fmt.Fprintf(&b, "nat %s\ncounts %t\nstandby %t\n", s.nat, s.counts, s.standby)
	}
	if s.list != "" {
		fmt.Fprintf(&b, "list %s\n", s.list)
	}
	if s.returns {
		b.WriteString("returns true\n")
	}
	if s.timerOnly {
		b.WriteString("timerOnly true\n")
	}
	if p := s.pool; p.kind != "" {
		fmt.Fprintf(&b, "pool %s\nseeds %d\nlag %s\nstrangers %d\n", p.kind, p.seeds, p.lag, p.strangers)
	}
	if t := s.twin; t.kind != "" {
		fmt.Fprintf(&b, "twin %s %d %s\nstandby %t\n", t.kind, t.oldest, t.ending, s.standby)
	}
	b.WriteString("---\n")
	for _, step := range s.steps {
		fmt.Fprintln(&b, step)
	}
	return b.String()
}

// parseChaosStory reads a transcript. Lines that begin with # are for people.
func parseChaosStory(text string) (s chaosStory, err error) {
	head := true
	lines := bufio.NewScanner(strings.NewReader(text))
	for number := 1; lines.Scan(); number++ {
		words := strings.Fields(lines.Text())
		switch {
		case len(words) == 0 || strings.HasPrefix(words[0], "#"):
			continue
		case words[0] == "---":
			head = false
			continue
		case head:
			err = s.parseHead(words[0], words[1:])
		default:
			err = s.parseStep(words)
		}
		if err != nil {
			return s, fmt.Errorf("line %d: %w", number, err)
		}
	}
	if s.members < 1 || len(s.capture) != s.members {
		return s, fmt.Errorf("%d members with %d kinds of capture", s.members, len(s.capture))
	}
	return s, nil
}

func (s *chaosStory) parseHead(name string, words []string) (err error) {
	fields := map[string][]any{
		"seed": {&s.seed}, "members": {&s.members}, "keys": {&s.keys}, "room": {&s.room},
		"scan": {&s.scan}, "sync": {&s.sync}, "minAge": {&s.minAge}, "forget": {&s.forget}, "disks": {&s.disks}, "fields": {&s.fields}, "tracks": {&s.tracks}, "zones": {&s.zones}, "nat": {&s.nat}, "counts": {&s.counts}, "standby": {&s.standby}, "list": {&s.list}, "timerOnly": {&s.timerOnly},
		"returns": {&s.returns}, "lasts": {&s.lasts},
		"pool": {&s.pool.kind}, "seeds": {&s.pool.seeds}, "lag": {&s.pool.lag}, "strangers": {&s.pool.strangers},
		"twin": {&s.twin.kind, &s.twin.oldest, &s.twin.ending},
		"link": {&s.link.Delay, &s.link.Jitter, &s.link.Loss, &s.link.Duplicate, &s.link.Reorder, &s.link.Hold},
	}
	switch name {
	case "capture":
		for _, word := range words {
			s.capture = append(s.capture, mapwatch.Mode(word))
		}
		return nil
	case "absent":
		for _, word := range words {
			i, err := strconv.Atoi(word)
			if err != nil {
				return err
			}
			s.absent = append(s.absent, i)
		}
		return nil
	}
	targets := fields[name]
	if len(targets) == 0 || len(targets) != len(words) {
		return fmt.Errorf("%s with %d words", name, len(words))
	}
	for i, target := range targets {
		switch target := target.(type) {
		case *time.Duration:
			*target, err = time.ParseDuration(words[i])
		default:
			_, err = fmt.Sscan(words[i], target)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return nil
}

func (s *chaosStory) parseStep(words []string) error {
	if len(words) < 2 {
		return fmt.Errorf("step %q", words)
	}
	at, err := time.ParseDuration(words[0])
	if err != nil {
		return err
	}
	step := chaosStep{at: at, verb: words[1]}
	names, known := chaosVerbs[step.verb]
	if !known || len(names) != len(words)-2 {
		return fmt.Errorf("step %q: want %s and %q", words, step.verb, names)
	}
	for i, name := range names {
		text, ok := strings.CutPrefix(words[2+i], name+"=")
		n, err := strconv.Atoi(text)
		if !ok || err != nil {
			return fmt.Errorf("step %q: want %s=NUMBER, not %s", words, name, words[2+i])
		}
		if name == "member" || name == "from" || name == "to" || name == "by" || name == "as" {
			if n < 0 || n >= s.members {
				return fmt.Errorf("step %q: there are %d members", words, s.members)
			}
		}
		step.args = append(step.args, n)
	}
	s.steps = append(s.steps, step)
	return nil
}

// add puts a step at its time, after those of the same time.
func (s *chaosStory) add(at time.Duration, verb string, args ...int) {
	if len(args) != len(chaosVerbs[verb]) {
		panic(fmt.Sprintf("%s wants %q", verb, chaosVerbs[verb]))
	}
	s.steps = append(s.steps, chaosStep{at.Round(time.Millisecond), verb, args})
}

func (s *chaosStory) sort() {
	slices.SortStableFunc(s.steps, func(a, b chaosStep) int { return int(a.at - b.at) })
}
