package gossip

import (
	"path"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/wire"
)

// Census counts, for each map, the living members that have it. A member is counted only after it
// has reported its maps.
type Census struct {
	Members  int                 // Members counts the living members, including this member.
	Should   map[string]int      // Should counts, by map name, the members that have the map configured.
	Have     map[string]int      // Have counts the configured members that have a kernel map and replicate it.
	Expected map[string]int      // Expected counts the members that ought to have the map, whether configured or not.
	Owners   map[string][]string // Owners lists the sorted node IDs of the members that Should counts.

	own        *localMaps // own has this member's maps.
	living     []*member
	configured map[*member]map[string]bool // configured caches the result of configure for each member.
	// limits says which members are meant to have each map: the union of the node ID patterns that
	// members have configured for it (Part.Members), by map name. A map that any member replicates
	// without patterns is meant for all members, and has no entry.
	limits  map[string][]string
	holders map[string]holders
	// without lists the maps that other members expect a member to have, but that it has not
	// configured.
	without map[*member][]string
	// misnamed marks probable typos: maps that only one member has, while that member is missing
	// another map.
	misnamed map[string]bool
}

// holders counts the members that take part in a map: all of them, those on standby, those that claim
// its traffic, and those whose kernel map accepts other members' entries, at once or at a takeover.
type holders struct{ all, standby, claiming, keeping int }

// claimsTraffic reports whether a member has the active role for a map. A member that is active only
// because of an incomplete handover does not count, because the traffic may not have moved to it yet.
func claimsTraffic(part Part) bool { return part.Role == wire.RoleActive && !part.Incoming }

// Census counts this member and the other living ones.
func (c *Cluster) Census() Census {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.proofs.censusLocked()
}

// parts returns the member's role and settings for each map, or nil before its first answer.
func (n *Census) parts(r *member) map[string]Part {
	if r.self {
		return n.own.parts
	}
	return r.report.parts
}

func (h holders) with(part Part) holders {
	h.all++
	if part.Role == wire.RoleStandby {
		h.standby++
	}
	if claimsTraffic(part) {
		h.claiming++
	}
	if !part.Deaf {
		h.keeping++
	}
	return h
}

// limit returns, by map name, the node ID patterns of the members that are meant to have the map.
// If members disagree about who should have a map, the result is the union of their lists.
func (n *Census) limit() map[string][]string {
	limits := make(map[string][]string)
	all := make(map[string]bool)
	for _, r := range n.living {
		for name, part := range n.parts(r) {
			if len(part.Members) > 0 {
				limits[name] = append(limits[name], part.Members...)
			} else if !part.LeftOut {
				all[name] = true
			}
		}
	}
	for name := range all {
		delete(limits, name)
	}
	for name, patterns := range limits { // Most members report the same patterns.
		slices.Sort(patterns)
		limits[name] = slices.Compact(patterns)
	}
	return limits
}

// isFor reports whether member r is expected to have the named map, which at least one member has
// configured.
func (n *Census) isFor(name string, r *member) bool {
	if _, has := n.configured[r][name]; has {
		return true
	}
	if n.holdsOwner(name, r) {
		return false
	}
	part := n.parts(r)[name]
	// A member that leaves the map out because its kernel map accepts no entries (Deaf) is still
	// expected to have it.
	meant := part.LeftOut && !part.Deaf
	limit, limited := n.limits[name]
	return !meant && (!limited || matchesNode(limit, r.Node))
}

// matchesNode reports whether a pattern of Part.Members matches a node ID.
func matchesNode(patterns []string, node string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		matches, _ := path.Match(pattern, node)
		return matches
	})
}

// isAlone reports whether only one of several members has the map, although the configuration does
// not restrict the map to that member.
func (n *Census) isAlone(name string) bool {
	isSingle := n.Members > 1 && n.Should[name] == 1 && !slices.Equal(n.limits[name], n.Owners[name])
	return isSingle && !slices.ContainsFunc(n.living, func(r *member) bool { return n.holdsOwner(name, r) })
}

// holdsOwner reports whether a name such as "flows/counts" belongs to a map that r holds back. Member r
// cannot know that name before it has the map's fields.
func (n *Census) holdsOwner(name string, r *member) bool {
	owner, _, isOwned := strings.Cut(name, "/")
	return isOwned && n.parts(r)[owner].HeldBack
}

// unbacked returns why no other member could take over the named map from member r, or "" if a
// failover is possible.
func (n *Census) unbacked(name string, r *member) string {
	if !n.configured[r][name] {
		return ""
	}
	own := n.parts(r)[name]
	h := n.holders[name]
	if !own.Deaf {
		h.keeping--
	}
	switch {
	case own.Stale:
		return UnbackedStale
	case h.standby == h.all:
		return UnbackedStandby
	case h.keeping == 0 && h.all > 1 && !own.Mute:
		return UnbackedDeaf
	case h.claiming > 1 && claimsTraffic(own):
		return UnbackedActive
	}
	return ""
}

// These values of Member.Unbacked say why no failover is possible for a map.
const (
	UnbackedStandby = wire.RoleStandby // All members are on standby.
	UnbackedActive  = wire.RoleActive  // This member and another member are both active, outside a handover.
	UnbackedStale   = "stale"          // This member's programs use another kernel map than the replicated one.
	UnbackedDeaf    = "deaf"           // No other member applies this host's writes to its kernel map.
)

// configure returns the names of the maps that a member has configured. The value is false if the
// member's host has no such kernel map, or has one with another layout.
func (n *Census) configure(r *member) map[string]bool {
	names := make(map[string]bool)
	lacking := r.report.lacking
	if r.self {
		lacking = n.own.lacking
		for _, m := range n.own.all() {
			names[m.Name] = true
		}
	}
	for name, theirs := range r.report.maps {
		ours := n.own.find(name)
		names[name] = ours == nil || !ours.differs(theirs.Map)
	}
	for _, name := range lacking {
		names[name] = false
	}
	return names
}
