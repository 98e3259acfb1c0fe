package node

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/mapgossip/mapgossip/internal/advisor"
	"github.com/mapgossip/mapgossip/internal/advisor/audit"
	"github.com/mapgossip/mapgossip/internal/advisor/rehearsal"
	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/finding"
	"github.com/mapgossip/mapgossip/internal/garbage"
	"github.com/mapgossip/mapgossip/internal/host"
	"github.com/mapgossip/mapgossip/internal/inspect"
	"github.com/mapgossip/mapgossip/internal/keytext"
	"github.com/mapgossip/mapgossip/internal/metrics"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/phrase"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/layout"
	"github.com/mapgossip/mapgossip/node/status"
)

// Released names whose definitions are in internal packages.

// OptionNames returns the names that MapOptions.Set takes.
func OptionNames() []string { return option.Names() }

// Keys are the keys of a map that a text stands for: one key, or several if the text leaves out fields or
// can be read in two ways. ParseKeys makes them. The zero Keys stand for none.
type Keys = keytext.Keys

// ParseKeys reads what people type for a key, and everything that is printed of one: Entry.Key and
// Entry.KeyText. by is the key's type; it may be unknown. Errors wrap ErrKey. The forms are listed by
// go doc github.com/mapgossip/mapgossip/internal/keytext.Parse.
func ParseKeys(text string, shape mapwatch.Shape, by layout.Layout) (Keys, error) {
	return keytext.Parse(text, shape, by)
}

// KeyOf reads the text of one key of that many bytes, see ParseKeys. by is the key's type; it may be
// unknown. Of two readings it returns the bytes in hex, and fields that are left out are zero.
// Errors wrap ErrKey.
//
// Deprecated: use ParseKeys, which returns all readings.
func KeyOf(text string, bytes int, by layout.Layout) ([]byte, error) {
	keys, err := keytext.Parse(text, mapwatch.Shape{KeyBytes: bytes}, by)
	if err != nil {
		return nil, err
	}
	return keytext.First(keys), nil
}

// What a member has of a map. The JSON names are a contract. The documentation of each field is at its definition:
// go doc github.com/mapgossip/mapgossip/internal/inspect.
type (
	// Entry is what one member has of a key.
	Entry = inspect.Entry
	// KernelValue is what a kernel map holds for a key.
	KernelValue = inspect.KernelValue
	// Copy is one member's answer to Node.Copies.
	Copy = inspect.Copy
	// Difference is a key of which two members have different entries, or whose entry one of the two kernel maps lacks.
	Difference = inspect.Difference
	// Change is one change of a map, as it happens.
	Change = inspect.Change
	// Writer says who made a local change.
	Writer = inspect.Writer
	// View is what one member says of its maps and of the other members.
	View = inspect.View
	// MapView is one map of a View.
	MapView = inspect.MapView
	// MemberView is one other member of a View.
	MemberView = inspect.MemberView
)

// Origins of a Change.
const (
	OriginLocal  = inspect.OriginLocal
	OriginRemote = inspect.OriginRemote
)

// The roles of a host.
const (
	RoleActive  = status.RoleActive  // it carries the traffic: the map is like any other
	RoleStandby = status.RoleStandby // entries of other members wait until it is active
)

// Some returns "a", "a and b" or, of many names, "a, b and 5 others".
//
// Deprecated: it only formats messages of the command.
func Some(names []string) string { return phrase.Some(names) }

// Similar returns the candidate that text was probably meant to be, or "".
//
// Deprecated: it only serves messages of the command.
func Similar(text string, candidates []string) string { return phrase.Similar(text, candidates) }

// Proposal says what to do with a map: whether hosts should share it, with which options, and why.
type Proposal = advisor.Proposal

// Study reads a map of this host again and again, until some time has passed or ctx ends. What comes
// back can tell which Fields the map needs. types is as MapOptions.Types. Study writes nothing.
func Study(ctx context.Context, kernel mapwatch.Kernel, target, types string, duration time.Duration) (mapwatch.Shape, *sample.Watched, error) {
	return advisor.Sample(ctx, kernel, host.NewView(nil, time.Now), target, types, duration)
}

// Suggest watches the maps of a program, as Study does one, and says which of them hosts should share, and
// how. A target can be a directory with pins (/sys/fs/bpf/nat/) or a pattern.
func Suggest(ctx context.Context, kernel mapwatch.Kernel, targets []string, types string, duration time.Duration) ([]Proposal, error) {
	return advisor.Suggest(ctx, kernel, host.NewView(nil, time.Now), targets, types, duration)
}

// ProposeTakeover changes what Suggest has returned into proposals for hosts of which one at a time carries the traffic.
func ProposeTakeover(all []Proposal) { advisor.ProposeTakeover(all) }

// PerCPUFor returns the option percpu for a map that was watched and gets the fields of a.
//
// Deprecated: it was exported for the command suggest. Suggest returns the option.
func PerCPUFor(w *sample.Watched, a sample.Advice) PerCPU { return advisor.PerCPUFor(w, a) }

// Observation is what a Node knows of itself at one moment, in numbers.
type Observation = metrics.Observation

// NewCollector returns a collector as Node.Collector does, of what observe returns.
//
// Deprecated: use Node.Collector.
func NewCollector(observe func(context.Context) Observation) prometheus.Collector {
	return metrics.NewCollector(observe)
}

// HostFacts is what programs on a host see of it. Fields of maps are translated by it.
type HostFacts = host.Facts

// The result of Node.Rehearse. The JSON names are a contract. The documentation of each field is at its definition:
// go doc github.com/mapgossip/mapgossip/internal/advisor/rehearsal.
type (
	// Rehearsal says what would become of the connections of another host if that died now.
	Rehearsal = rehearsal.Rehearsal
	// Obstacle is a reason why connections would not go on.
	Obstacle = rehearsal.Obstacle
	// Question is a reason why a rehearsal cannot tell.
	Question = rehearsal.Question
	// Survey is the result of Node.Survey.
	Survey = audit.Survey
)

// Kinds of obstacles. There are others, and more may come.
const (
	ObstacleMap       = rehearsal.KindMap       // this host lacks the map, or it has another layout
	ObstacleProgram   = rehearsal.KindProgram   // no program on this host uses the map
	ObstacleDirection = rehearsal.KindDirection // the map never gets entries of other hosts
	ObstacleFrozen    = rehearsal.KindFrozen    // likewise, because its loader has frozen it
	ObstacleStandby   = rehearsal.KindStandby   // nothing would make this host take over
	ObstacleInterface = rehearsal.KindInterface // this host lacks a network interface
	ObstacleRow       = rehearsal.KindRow       // a table of this host lacks a row that entries name
	ObstacleRoom      = rehearsal.KindRoom      // the map is too small
	ObstacleRefused   = rehearsal.KindRefused   // the kernel does not take the entries
	ObstacleRemoved   = rehearsal.KindRemoved   // something on this host has removed them
	ObstacleLate      = rehearsal.KindLate      // they are not here yet
	ObstacleTime      = rehearsal.KindTime      // the clocks of the two hosts differ, so times in the entries are over here
	ObstacleFields    = rehearsal.KindFields    // bytes of the map mean something else here
	ObstacleFree      = rehearsal.KindFree      // new connections would get ports or the like that are in use
	ObstacleBehind    = rehearsal.KindBehind    // the other host's latest changes may be missing
	ObstacleKeeps     = rehearsal.KindKeeps     // the option keeps of the map leads nowhere
	ObstacleTimer     = rehearsal.KindTimer     // a bpf_timer deletes elements, and the map lacks the option timer
	ObstacleUnshared  = rehearsal.KindUnshared  // programs keep state in a map that is not replicated
	ObstacleExpire    = rehearsal.KindExpire    // the option expire ends connections that the program would keep
	ObstacleOther     = rehearsal.KindOther     // none of these
)

// AddUnnamedFree adds to an agent's rehearsals the allocators of ports that only the code of programs shows.
// configured and bound are the agent's maps. It reports whether it has added anything.
//
// Deprecated: it only served the command.
func AddUnnamedFree(ctx context.Context, kernel mapwatch.Kernel, configured []MapConfig, bound []MapStatus, to []Rehearsal) (added bool) {
	setup, ok := audit.OfAgent(kernel, nil, configured, bound)
	if !ok {
		return false
	}
	r, _ := audit.Run(ctx, setup) // without the privilege, there is nothing to add
	return rehearsal.AddFindings(to, r.Findings.OfKind(finding.UnnamedAllocator), setup.Configs)
}

// LimitGarbage is for a program whose memory is mostly that of a Node. It bounds the garbage to about 8 to 32 MiB
// until ctx ends. It changes nothing if the environment has GOGC.
func LimitGarbage(ctx context.Context) { garbage.Limit(ctx) }
