package api

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/node"
)

// adviseAll returns all that someone can do about the faults of s, most urgent first.
func adviseAll(s node.Status, now time.Time) []string {
	failover := adviseFailover(s)
	s.InSync = s.InSync || len(failover) > 0 // advise need not say that there is nothing to do
	s.Members = slices.Clone(s.Members)
	for i := range s.Members {
		m := &s.Members[i]
		m.Lacks = slices.DeleteFunc(slices.Clone(m.Lacks), func(name string) bool { return slices.Contains(m.Without, name) })
	}
	return append(advise(s, now), failover...)
}

// adviseFailover returns what someone can do so that another host could carry the traffic of any: about
// maps that only some members have, roles, and members that are gone.
func adviseFailover(s node.Status) (advice []string) {
	add := func(format string, args ...any) { advice = append(advice, fmt.Sprintf(format, args...)) }
	without, unkept := make(map[string][]string), make(map[string][]string) // members, by map name
	idle := make(map[string]bool)                                           // maps for which no host is active
	for _, m := range s.Members {
		for _, name := range m.Without {
			without[name] = append(without[name], m.Node)
		}
		for _, u := range m.Unbacked {
			if u.Why == "deaf" {
				unkept[u.Map] = append(unkept[u.Map], m.Node)
			} else {
				idle[u.Map] = true
			}
		}
		runs := slices.ContainsFunc(s.Ways, func(w node.Way) bool { return w.Member == m.Node })
		if m.Absent && m.State == "left" && !runs {
			add("%s stopped in order and is expected back: start its agent, or if it is gone for good, 'mapgossip remove %s'", m.Node, m.Node)
		} else if m.Absent {
			add("%s is expected back: if it is gone for good, 'mapgossip remove %s'", m.Node, m.Node)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(without)) {
		add("map %s: %s no map of this name: load its program there, or give it the same name in --map on all members. If it is not for them, name those that are to have it: members=NODE in --map",
			name, have(without[name]))
	}
	for _, name := range slices.Sorted(maps.Keys(unkept)) {
		add("map %s: no other member keeps what %s writes: leave direction=send out there, and load no frozen map; or set direction=receive on a host that writes nothing",
			name, node.Some(unkept[name]))
	}
	for _, name := range slices.Sorted(maps.Keys(idle)) {
		add("map %s: no host is active: run 'mapgossip takeover' on the one that has the address, and see why keepalived did not", name)
	}
	return advice
}

func have(members []string) string {
	if len(members) == 1 {
		return members[0] + " has"
	}
	return node.Some(members) + " have"
}
