package node

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/phrase"
)

// gossip/in_sync.go decides which member is in sync. Here its reasons become words, for
// every command, page and metric alike.

func missing(known map[string]gossip.Missing) []Missing {
	list := make([]Missing, 0, len(known))
	for name, m := range known {
		list = append(list, Missing{Map: name, Waiting: m.Waiting, Evicted: m.Evicted})
	}
	slices.SortFunc(list, func(a, b Missing) int { return strings.Compare(a.Map, b.Map) })
	return list
}

// parts returns how this member takes part in the maps of its configuration, and last, what it leaves
// out. Pins of others can be many, and have names that no map of ours can have.
func (n *inventory) parts() (parts []gossip.Part) {
	for _, c := range n.elsewhere {
		if !option.IsPattern(c.MapConfig) {
			parts = append(parts, gossip.Part{Map: c.Name, Members: c.MemberPatterns, LeftOut: true})
		}
	}
	for _, c := range n.targets {
		if n.patterns.ended[c.Name] {
			continue
		}
		b := n.byName[c.Name]
		part := gossip.Part{Map: c.Name, Members: c.MemberPatterns, Role: string(n.role(c.MapConfig)),
			Deaf: c.Direction == DirectionSend || b != nil && b.frozen, Mute: c.Direction == DirectionReceive}
		parts = append(parts, part)
	}
	for _, p := range n.patterns.unshared {
		if option.ValidName("map name", p.Map, option.MaxNameBytes) == nil {
			parts = append(parts, p)
		}
	}
	return parts
}

func unbacked(known map[string]string) []Unbacked {
	list := make([]Unbacked, 0, len(known))
	for name, why := range known {
		list = append(list, Unbacked{Map: name, Why: why})
	}
	slices.SortFunc(list, func(a, b Unbacked) int { return strings.Compare(a.Map, b.Map) })
	return list
}

// whyNot returns what keeps a member from being in sync. Each reason is a predicate: the
// member's name goes before it.
func whyNot(m gossip.Member, census gossip.Census) []string {
	reasons := []string{}
	add := func(format string, args ...any) { reasons = append(reasons, fmt.Sprintf(format, args...)) }
	switch {
	case m.InSync, m.State == gossip.StateLeft && !m.Absent:
		return reasons
	case m.State == gossip.StateLeft:
		add("stopped, and is not back")
	case m.State != gossip.StateAlive:
		add("is %s", m.State)
	}
	for _, name := range m.Alone {
		if like := similarMap(name, census); like != "" {
			add("is alone with map %s (did you mean %s?)", name, like)
		} else {
			add("is alone with map %s", name)
		}
	}
	if len(m.Lacks) > 0 {
		add("lacks %s", strings.Join(m.Lacks, ", "))
	}
	for _, name := range m.Without {
		var own []string // maps that this member has and another one lacks
		for other, owners := range census.Owners {
			if slices.Contains(owners, m.Node) && len(owners) < census.Expected[other] {
				own = append(own, other)
			}
		}
		if slices.Sort(own); len(m.Alone) == 0 {
			if like := phrase.Similar(name, own); like != "" {
				add("has map %s, which may be map %s of %s under another name", like, name, phrase.Some(census.Owners[name]))
			}
		}
	}
	for _, u := range unbacked(m.Unbacked) {
		switch u.Why {
		case gossip.UnbackedStandby:
			add("is on standby with map %s, and no member is active", u.Map)
		default:
			add("writes to map %s what no other member keeps", u.Map)
		}
	}
	for _, lost := range missing(m.Missing) {
		if lost.Waiting > 0 {
			add("lacks %d of the entries in map %s", lost.Waiting, lost.Map)
		}
		if lost.Evicted > 0 {
			add("evicted %d of the entries in map %s", lost.Evicted, lost.Map)
		}
	}
	if len(m.Differ) > 0 {
		add("differs in %s", strings.Join(m.Differ, ", "))
	}
	switch {
	case len(reasons) > 0:
	case m.LastSync.IsZero():
		add("has not exchanged anything yet")
	default:
		add("does not say what its kernel maps hold")
	}
	return reasons
}

// A key that is written at this moment is in doubt, which takes some milliseconds. If the
// kernel has not told all changes for longer than doubtLimit, or this agent is behind by as much
// with its lookups, the key counts as missing.
const doubtLimit = time.Second

// missing returns what a kernel map of this host should hold and does not.
func (n *observer) missing(b *binding) gossip.Missing {
	if b.Direction == DirectionSend {
		return gossip.Missing{} // it holds what this host's programs write, and nothing else
	}
	m := gossip.Missing{Waiting: b.Backlog.Refused() + len(b.futures)}
	if recent, excess := b.Cache.Missing(); b.Standby.On() { // it evicts them when it takes over
		m.Waiting, m.Evicted = m.Waiting+excess, recent
	} else {
		m.Evicted = max(recent, excess)
	}
	if n.upto == 0 || b.Unsettled.Len() > 0 && b.Unsettled.Doubt(n.kernel.Now()) > doubtLimit {
		m.Waiting += b.Unsettled.Len()
	}
	if b.stage == bound || b.stage == importing { // a new kernel map is filled once its changes are captured
		waiting, _ := b.Backlog.Pending()
		m.Waiting = max(m.Waiting, waiting)
	}
	return m
}

// reportMissing tells the cluster what changed of missing since the last call.
func (n *owner) reportMissing() {
	for _, b := range n.maps {
		if m := n.missing(b); m != b.reported {
			b.reported = m
			n.cluster.SetMissing(b.Name, m)
		}
	}
}

// similarMap returns the map that a member probably meant by a name that other members lack: one that
// not every member has, and that no fewer have.
func similarMap(name string, census gossip.Census) string {
	var candidates []string
	for _, other := range slices.Sorted(maps.Keys(census.Should)) {
		if !strings.HasSuffix(other, countsSuffix) && other != name && census.Should[other] < census.Expected[other] && census.Should[other] >= census.Should[name] {
			candidates = append(candidates, other)
		}
	}
	return phrase.Similar(name, candidates)
}
