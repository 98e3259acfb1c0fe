package lifetime

import (
	"context"
	"time"

	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/conn"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/internal/feature"
)

// Config is what the features of this package need of the Node, besides a feature.Host.
type Config struct {
	Kernel  mapwatch.Kernel
	Cluster func() *gossip.Cluster // Cluster returns nil until the Node has opened the cluster.
	Scanner Scanner

	StartedAt    int64         // The agent started at this boot time.
	ScanInterval time.Duration // ScanInterval is the default time between two scans of a map with hooks.
	// ForgetAfter is how long the owner of a connection may be absent before it counts as gone. The
	// cleanup of any host may then delete its connections.
	ForgetAfter time.Duration

	// Active reports whether this host has the active role for a map with apply=takeover.
	Active func(*feature.Map) bool
	// WasStandby reports whether the agent's last run had the same kernel map, and was on standby
	// for it.
	WasStandby func(*feature.Map) bool
	// Refills reports whether the kernel map is expected to lack the saved entries, as after a reboot.
	Refills func(*feature.Map) bool
}

// Scanner is the part of detect.Scanner that this package uses.
type Scanner interface {
	Start(ctx context.Context, m *feature.Map)
	Hurry(m *feature.Map, until int64)
	Watermark(m *feature.Map) int64
}

// Lifetime has the features that govern connections, and answers the Node's questions about them.
// Only the event loop may call its methods, except for SweepDeadlines.
type Lifetime struct {
	// The Node subscribes these features in this order, and puts features of its own between them.
	Expiry      []feature.Feature // Expiry follows activity and links, and decides when entries end.
	Timers      feature.Feature   // Timers runs each bpf_timer on the host that has the packets.
	References  feature.Feature   // References corrects reference counts in dependents.
	Preexisting feature.Feature   // Preexisting decides about elements that are older than the agents.

	activity  *activity
	links     *linkFollower
	deadlines *deadlines
}

// New returns the features, which do nothing until the Node has subscribed them.
func New(host feature.Host, c Config) *Lifetime {
	activity := newActivity(host, c.ScanInterval)
	l := &Lifetime{activity: activity, links: newLinkFollower(host, activity), deadlines: &deadlines{host: host}}
	l.Expiry = []feature.Feature{
		activity,
		newImpliedTimers(host, c.Kernel, activity),
		&subsets{host: host, links: l.links},
		l.links,
		owners{host: host, cluster: c.Cluster, startedAt: c.StartedAt, forgetAfter: c.ForgetAfter},
		l.deadlines,
		&impliedExpiry{host: host, links: l.links},
		&sharedDependents{host: host, watermark: c.Scanner.Watermark, hurry: c.Scanner.Hurry},
	}
	l.Timers = &timers{host, l.links, c.Active}
	l.References = &referenceCounter{host, l.links, make(map[*feature.Map]*references)}
	l.Preexisting = &preexisting{host: host, scan: c.Scanner.Start, wasStandby: c.WasStandby, refills: c.Refills,
		living: func(name string) map[string]int64 { alive, _ := c.Cluster().Taking(name); return alive }}
	return l
}

// Rules returns the options of a map in the form that reconcile.Map takes. They also depend on the
// other maps, and on whether the values have a bpf_timer.
func (l *Lifetime) Rules(c *option.Parsed) policy.Options { return l.activity.rules(c) }

// ExpireProblem says why a map keeps entries that are old enough to expire, or returns "".
func (l *Lifetime) ExpireProblem(m *feature.Map) string { return l.activity.expireProblem(m) }

// CheckLinks returns an error for each link in maps that computes keys of the wrong size for the
// dependents' map. It skips a link if one of the two kernel maps is not open yet; the status
// reports that link later.
func (l *Lifetime) CheckLinks(maps option.Set) error { return l.links.check(maps) }

// Links returns the compiled links of a map. It returns nil if the map has no links, or no kernel map.
func (l *Lifetime) Links(m *feature.Map) []Link { return l.links.linksOf(m) }

// Misled reports whether a link to the named map seems to be wrong: the agent has followed it, and
// it has never led to an element. Nothing expires in that map meanwhile, because its elements may
// be in use.
func (l *Lifetime) Misled(name string) bool { return l.links.isMisled(name) }

// Dependents returns the function by which package reconcile follows the links of a map.
func (l *Lifetime) Dependents(m *feature.Map) conn.Links { return l.links.dependentsOf(m) }

// SweepDeadlines finds out which entries belong only to expired connections. It blocks, and must
// not run on the event loop.
func (l *Lifetime) SweepDeadlines(ctx context.Context) error { return l.deadlines.sweep(ctx) }
