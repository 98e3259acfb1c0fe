package inspect

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/text/phrase"
	"github.com/mapgossip/mapgossip/node/status"
)

// Members returns the status of each known member: this member first, then the others by node ID. Pass
// known through FoldCounts first, so that the internal stores for count fields do not appear as maps.
func Members(known []gossip.Member, census gossip.Census) []status.Member {
	members := make([]status.Member, 0, len(known))
	for _, m := range known {
		members = append(members, status.Member{
			Node: m.Node, Name: m.Name, Addr: m.Addr, State: m.State, Self: m.Self,
			BootID: m.BootID, Version: m.Version, Zone: m.Zone, Role: status.Role(m.Role), InSync: m.InSync, LastSync: m.LastSync,
			ClockOffsetMS: phrase.Milliseconds(m.ClockOffset), RTTMS: phrase.Milliseconds(m.RTT),
			WhyNot: whyNot(m, census), Differ: append([]string{}, m.Differ...), Lacks: append([]string{}, m.Lacks...),
			Alone: append([]string{}, m.Alone...), Missing: missing(m.Missing), Room: rooms(m.Room),
			Without: append([]string{}, m.Without...), Unbacked: unbacked(m.Unbacked), Absent: m.Absent, HeldBack: m.HeldBack,
			OtherLayouts: otherLayouts(m),
		})
	}
	slices.SortFunc(members, func(a, b status.Member) int {
		if a.Self != b.Self {
			if a.Self {
				return -1
			}
			return 1
		}
		return strings.Compare(a.Name, b.Name)
	})
	return members
}

// MarkUnproven marks a member as not in sync if its entries of some map were last confirmed equal
// to this member's longer ago than the user accepts (Status.Within). outdated lists these maps for
// each Member.Name.
func MarkUnproven(members []status.Member, outdated map[string][]string) {
	for i := range members {
		if m := &members[i]; len(outdated[m.Name]) > 0 {
			m.Unproven = withoutCounts(outdated[m.Name], true)
			if m.InSync {
				m.InSync = false
				m.WhyNot = []string{"has not confirmed " + strings.Join(m.Unproven, ", ") + " since the command began"}
			}
		}
	}
}

// MarkReloading lists, among the maps that this member lacks, those that it still binds or fills
// after a reload. The member is ready meanwhile, so only this mark shows a reader of the status
// that the member is not fit.
func MarkReloading(members []status.Member, mapNames []string) {
	i := slices.IndexFunc(members, func(m status.Member) bool { return m.Self })
	if i < 0 || len(mapNames) == 0 {
		return
	}
	m := &members[i]
	m.InSync, m.Lacks = false, slices.Compact(slices.Sorted(slices.Values(slices.Concat(m.Lacks, mapNames))))
	m.WhyNot = append(m.WhyNot, "has not finished the reload of "+strings.Join(mapNames, ", "))
}

// FoldCounts hides the separate store that replicates a map's count fields, and reports its faults
// under the map's own name. It changes known in place, and returns it.
func FoldCounts(known []gossip.Member) []gossip.Member {
	for i := range known {
		m := &known[i]
		m.Differ = withoutCounts(m.Differ, true)
		for _, names := range []*[]string{&m.Lacks, &m.Without, &m.Alone} {
			if plain := withoutCounts(*names, false); len(plain) > 0 {
				*names = plain // The list names real maps, so leave out the internal stores for their count fields.
			} else {
				*names = withoutCounts(*names, true)
			}
		}
		for name := range m.Unbacked {
			if strings.HasSuffix(name, option.CountsSuffix) {
				delete(m.Unbacked, name)
			}
		}
	}
	return known
}

// withoutCounts removes from a list of map names the internal stores that replicate count fields,
// such as "flows/counts". If named is true, it replaces each by the name of its map instead.
func withoutCounts(names []string, named bool) []string {
	var of []string
	for _, name := range names {
		plain, counts := strings.CutSuffix(name, option.CountsSuffix)
		if (named || !counts) && !slices.Contains(of, plain) {
			of = append(of, plain)
		}
	}
	return of
}

func rooms(known map[string]gossip.Room) []status.Room {
	list := make([]status.Room, 0, len(known))
	for name, r := range known {
		list = append(list, status.Room{Map: name, MaxEntries: r.MaxEntries, Waiting: r.Waiting})
	}
	slices.SortFunc(list, func(a, b status.Room) int { return strings.Compare(a.Map, b.Map) })
	return list
}

func missing(known map[string]gossip.Missing) []status.Missing {
	list := make([]status.Missing, 0, len(known))
	for name, m := range known {
		list = append(list, status.Missing{Map: name, Waiting: m.Waiting, Evicted: m.Evicted, Unresolved: m.Unresolved})
	}
	slices.SortFunc(list, func(a, b status.Missing) int { return strings.Compare(a.Map, b.Map) })
	return list
}

// otherLayouts returns the maps that count as missing on a member because of their layout.
func otherLayouts(m gossip.Member) (list []status.OtherLayout) {
	for _, name := range m.Lacks {
		if layout := m.OtherLayouts[name]; layout != "" {
			list = append(list, status.OtherLayout{Map: name, Layout: layout})
		}
	}
	return list
}

func unbacked(known map[string]string) []status.Unbacked {
	list := make([]status.Unbacked, 0, len(known))
	for name, why := range known {
		list = append(list, status.Unbacked{Map: name, Why: why})
	}
	slices.SortFunc(list, func(a, b status.Unbacked) int { return strings.Compare(a.Map, b.Map) })
	return list
}

// gossip/in_sync.go decides which member is in sync. The functions below put the reasons into
// words, so that all commands, the page and the metrics agree.

// whyNot returns the reasons why a member is not in sync. Each reason continues a sentence that begins
// with the member's name, such as "lacks flows".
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
		if like := SimilarMap(name, census); like != "" {
			add("is alone with map %s (did you mean %s?)", name, like)
		} else {
			add("is alone with map %s", name)
		}
	}
	if len(m.HeldBack) > 0 {
		add("holds back %s", strings.Join(m.HeldBack, ", "))
	}
	for _, o := range otherLayouts(m) {
		add("has another layout of map %s (%s)", o.Map, o.Layout)
	}
	isExplained := func(name string) bool { return slices.Contains(m.HeldBack, name) || m.OtherLayouts[name] != "" }
	lacks := slices.DeleteFunc(slices.Clone(m.Lacks), isExplained)
	isUnconfigured := func(name string) bool { return slices.Contains(m.Without, name) }
	if slices.ContainsFunc(lacks, isUnconfigured) {
		add("lacks %s", strings.Join(lacks, ", "))
	} else if len(lacks) > 0 { // The member may still replicate a kernel map that has left its target.
		add("lacks %s at the configured target", strings.Join(lacks, ", "))
	}
	for _, name := range m.Without {
		var own []string // own lists the maps that m has and some other member lacks.
		for other, owners := range census.Owners {
			if slices.Contains(owners, m.Node) && len(owners) < census.Expected[other] {
				own = append(own, other)
			}
		}
		slices.Sort(own)
		if len(m.Alone) == 0 {
			if like := phrase.Similar(name, own); like != "" {
				add("has map %s, which may be map %s of %s under another name", like, name, phrase.Some(census.Owners[name]))
			}
		}
	}
	for _, u := range unbacked(m.Unbacked) {
		switch u.Why {
		case gossip.UnbackedStandby:
			add("is on standby with map %s, and no member is active", u.Map)
		case gossip.UnbackedActive:
			add("is active for map %s, and so is another member", u.Map)
		case gossip.UnbackedStale:
			add("replicates a stale copy of map %s, which its program does not use", u.Map)
		default:
			add("writes to map %s what no other member keeps", u.Map)
		}
	}
	for _, lost := range missing(m.Missing) {
		if lost.Waiting > 0 {
			add("lacks %d of the entries in map %s", lost.Waiting, lost.Map)
		}
		if lost.Unresolved > 0 {
			add("lacks the rows for %d of the entries in map %s", lost.Unresolved, lost.Map)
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

// SimilarMap returns the map of which name is probably a misspelling, or "". A candidate must be
// missing on some member, and at least as many members must have it as have name.
func SimilarMap(name string, census gossip.Census) string {
	var candidates []string
	for _, other := range slices.Sorted(maps.Keys(census.Should)) {
		if !strings.HasSuffix(other, option.CountsSuffix) && other != name && census.Should[other] < census.Expected[other] && census.Should[other] >= census.Should[name] {
			candidates = append(candidates, other)
		}
	}
	return phrase.Similar(name, candidates)
}

// Layouts describes which members have which layout of a map's keys and values. It returns "" for
// an empty list.
func Layouts(layouts []gossip.Layout) string {
	if len(layouts) == 0 {
		return ""
	}
	var parts []string
	for i := range layouts {
		l := layouts[len(layouts)-1-i] // The text begins with the newest layout.
		noun := "another layout"
		switch { // If the last layout has no start time, no living member knows which layout is newer.
		case layouts[len(layouts)-1].Since == 0:
			noun = "the layout"
		case i == 0:
			noun = "the new layout"
		case len(layouts) == 2:
			noun = "the old"
		}
		hosts := "hosts have"
		if len(l.Members) == 1 {
			hosts = "host has"
		}
		if i > 0 {
			hosts = ""
		}
		parts = append(parts, strings.Join(strings.Fields(fmt.Sprintf("%d %s %s", len(l.Members), hosts, noun)), " ")+
			fmt.Sprintf(" (%s; %s)", l.String(), strings.Join(l.Members, ", ")))
	}
	return strings.Join(parts, ", ") + "; entries pass only between hosts with the same layout"
}
