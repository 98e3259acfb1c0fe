package gossip

import (
	"path"
	"slices"

	"github.com/mapgossip/mapgossip/gossip/wire"
)

// Census says which living members have which map. Members count once they have
// reported their maps.
type Census struct {
	Members  int                 // this one included
	Should   map[string]int      // by map name: members whose configuration has it
	Have     map[string]int      // of these, the ones that have a kernel map and take part
	Expected map[string]int      // members that are to have it
	Owners   map[string][]string // the node IDs of those that Should counts, sorted

	own        *localMaps // of this member
	living     []*member
	configured map[*member]map[string]bool // see configure
	limits     map[string][]string         // Part.Members of all members together; no entry: all are to have the map
	holders    map[string]holders
	without    map[*member][]string // maps that are missing in its configuration, although others have them and they are for it
	misnamed   map[string]bool      // maps of one member that lacks another one in exchange: their names are probably misspelled
}

// holders counts the members that take part in a map.
type holders struct{ all, standby, claiming, keeping int }

// claimsTraffic reports whether a member is active, and not merely prepared by a handover.
func claimsTraffic(part Part) bool { return part.Role == wire.RoleActive && !part.Incoming }

// Census counts this member and the other living ones.
func (c *Cluster) Census() Census {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.proofs.censusLocked()
}

// parts returns what the member says of its part in maps. nil: it does not say.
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

// limit returns limits. While members say different things, the map is for all that any of them names.
func (n *Census) limit() map[string][]string {
	limits, all := make(map[string][]string), make(map[string]bool)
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
	for name, patterns := range limits { // most members say the same
		slices.Sort(patterns)
		limits[name] = slices.Compact(patterns)
	}
	return limits
}

// isFor reports whether the member is to have a map that some member has.
func (n *Census) isFor(name string, r *member) bool {
	if _, has := n.configured[r][name]; has {
		return true
	}
	part := n.parts(r)[name]
	meant := part.LeftOut && !part.Deaf // else it is left out because the kernel map takes nothing
	limit, limited := n.limits[name]
	return !meant && (!limited || slices.ContainsFunc(limit, func(pattern string) bool {
		matches, _ := path.Match(pattern, r.Node)
		return matches
	}))
}

// isAlone reports whether one of several members has the map, and the configuration does not say that
// it is for that one only.
func (n *Census) isAlone(name string) bool {
	return n.Members > 1 && n.Should[name] == 1 && !slices.Equal(n.limits[name], n.Owners[name])
}

// unbacked returns why no other member could take over what the member does with a map: "" if
// one could.
func (n *Census) unbacked(name string, r *member) string {
	if !n.configured[r][name] {
		return ""
	}
	own, h := n.parts(r)[name], n.holders[name]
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

// Values of Member.Unbacked.
const (
	UnbackedStandby = wire.RoleStandby // all are on standby
	UnbackedActive  = wire.RoleActive  // this member and another one are active, outside a handover
	UnbackedStale   = "stale"          // this member's programs use another kernel map than the replicated one
	UnbackedDeaf    = "deaf"           // no other member keeps what this one's host writes
)

// configure returns the maps of a member's configuration. The value is false for
// those that the member lacks: its host has no kernel map, or one of another layout.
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
