package node

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/option"
)

// gossip/in_sync.go decides which member is in sync. Here its reasons become words, for
// every command, page and metric alike.

// Missing counts the entries that a kernel map of one member should hold and does not. The
// JSON names are a contract.
type Missing struct {
	Map     string `json:"map"`
	Waiting int    `json:"waiting"` // the kernel did not take them, their time is too far ahead, or it is in doubt what the kernel has
	Evicted int    `json:"evicted"` // from an LRU map: recent ones, or those that a larger map of another member holds
}

func missing(known map[string]gossip.Missing) []Missing {
	list := make([]Missing, 0, len(known))
	for name, m := range known {
		list = append(list, Missing{name, m.Waiting, m.Evicted})
	}
	slices.SortFunc(list, func(a, b Missing) int { return strings.Compare(a.Map, b.Map) })
	return list
}

// parts returns how this member takes part in the maps of its configuration, and last, what it leaves
// out. Pins of others can be many, and have names that no map of ours can have.
func (n *inventory) parts() (parts []gossip.Part) {
	for _, c := range n.elsewhere {
		if !option.IsPattern(c) {
			parts = append(parts, gossip.Part{Map: c.Name, Members: strings.Split(c.Members, "\n"), LeftOut: true})
		}
	}
	for _, c := range n.targets {
		if n.patterns.ended[c.Name] {
			continue
		}
		b := n.byName[c.Name]
		part := gossip.Part{Map: c.Name, Role: string(n.role(c)),
			Deaf: c.Direction == DirectionSend || b != nil && b.frozen, Mute: c.Direction == DirectionReceive}
		if c.Members != "" {
			part.Members = strings.Split(c.Members, "\n")
		}
		parts = append(parts, part)
	}
	for _, p := range n.patterns.unshared {
		if option.ValidName("map name", p.Map, option.MaxNameBytes) == nil {
			parts = append(parts, p)
		}
	}
	return parts
}

// Unbacked is a map that a member uses, and that no other member could take over. The JSON names are a
// contract.
type Unbacked struct {
	Map string `json:"map"`
	Why string `json:"why"` // standby: all members are; deaf: no other member keeps what this one's host writes
}

func unbacked(known map[string]string) []Unbacked {
	list := make([]Unbacked, 0, len(known))
	for name, why := range known {
		list = append(list, Unbacked{name, why})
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
			if like := Similar(name, own); like != "" {
				add("has map %s, which may be map %s of %s under another name", like, name, Some(census.Owners[name]))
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

// Some returns "a", "a and b" or, of many names, "a, b and 5 others".
func Some(names []string) string {
	switch n := len(names); {
	case n == 0:
		return ""
	case n == 1:
		return names[0]
	case n <= 3:
		return strings.Join(names[:n-1], ", ") + " and " + names[n-1]
	default:
		return fmt.Sprintf("%s, %s and %d others", names[0], names[1], n-2)
	}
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
	return Similar(name, candidates)
}

// Similar returns the candidate that text was probably meant to be, or "". It differs by at
// most two letters, by fewer in a short word.
func Similar(text string, candidates []string) string {
	best, found := min(2, (len(text)+1)/3), ""
	for _, c := range candidates {
		if d := distance(text, c); d <= best && (found == "" || d < best) {
			best, found = d, c
		}
	}
	return found
}

// distance counts the letters to insert, delete, replace or swap with a neighbour to turn
// a into b (optimal string alignment).
func distance(a, b string) int {
	before, row := make([]int, len(b)+1), make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := 1; i <= len(a); i++ {
		next := make([]int, len(b)+1)
		next[0] = i
		for j := 1; j <= len(b); j++ {
			cost := 1
			if a[i-1] == b[j-1] {
				cost = 0
			}
			next[j] = min(row[j]+1, next[j-1]+1, row[j-1]+cost)
			if i > 1 && j > 1 && a[i-1] == b[j-2] && a[i-2] == b[j-1] {
				next[j] = min(next[j], before[j-2]+1)
			}
		}
		before, row = row, next
	}
	return row[len(b)]
}
