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
func (bd *binder) parts() (parts []gossip.Part) {
	for _, c := range bd.maps.elsewhere {
		if !option.IsPattern(c.MapConfig) {
			parts = append(parts, gossip.Part{Map: c.Name, Members: c.MemberPatterns, LeftOut: true})
		}
	}
	for _, c := range bd.maps.targets {
		if bd.patterns.hasEnded(c.Name) {
			continue
		}
		b := bd.maps.byName[c.Name]
		part := gossip.Part{Map: c.Name, Members: c.MemberPatterns, Role: string(bd.maps.role(c.MapConfig)),
			Deaf: c.Direction == DirectionSend || b != nil && b.frozen, Mute: c.Direction == DirectionReceive}
		parts = append(parts, part)
	}
	for _, p := range bd.patterns.leftOutParts() {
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
