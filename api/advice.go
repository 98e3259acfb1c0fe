package api

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
)

const (
	clockWorry = time.Second     // an offset that costs a member conflicts
	syncWorry  = 5 * time.Minute // without an exchange with an alive member
)

// advise returns what someone can do about the faults of s, most urgent first.
func advise(s node.Status, now time.Time) (advice []string) {
	add := func(format string, args ...any) { advice = append(advice, fmt.Sprintf(format, args...)) }
	if len(s.Conflicts) > 0 {
		add("resolve the conflict above: each member needs a --node and an address of its own")
	}
	if len(s.Splits) > 0 {
		add("a seed leads to another cluster: give all hosts that belong together the same --join, or run 'mapgossip merge SEED'. To move only this host there, stop its agent and remove its --state-dir")
	}
	layouts := make(map[string]bool) // maps that have more than one
	for _, m := range s.Maps {
		if layouts[m.Name] = m.Layouts != ""; layouts[m.Name] {
			add("map %s: %s: this ends when all hosts have the new release", m.Name, m.Layouts)
		}
		switch {
		case absent(m):
			add("map %s: nothing is at %s: start the program that makes it, or fix the agent's --map; the agent finds it within a second", m.Name, m.Target)
		case m.PendingApply > 0 && m.Error != "":
			add("map %s: fix the error above; every second the agent retries the writes that failed", m.Name)
		case m.Error != "":
			add("map %s: fix the error above; the other members go on without this one", m.Name)
		case full(m):
			add("map %s is full: programs can add nothing to its %s: load it with a greater max_entries on all members, and see whether they delete what has ended", m.Name, Count(m.MaxEntries, "element"))
		}
		for _, o := range s.Members {
			if m.Tombstones > 0 && o.Node == m.HeldBackBy && (o.State == "dead" || o.State == "suspect") {
				add("map %s: %s wait for %s: if it is gone for good, 'mapgossip remove %s'", m.Name, Count(m.Tombstones, "delete"), o.Node, o.Node)
			}
		}
		if m.NeedsFields != "" {
			add("map %s: some of its bytes seem to mean nothing on other hosts (%s): 'mapgossip suggest %s' says why, and what to configure", m.Name, m.NeedsFields, m.Target)
		}
		if m.Counters.FutureTimes > 0 {
			add("map %s: %s refused because of times too far in the future: fix the clock of the member that sends them, or raise --max-clock-skew", m.Name, were(m.Counters.FutureTimes))
		}
	}
	for _, text := range s.Unshared {
		add("%s", text)
	}
	// Only with two other members is it clear whose clock is wrong: the one that differs
	// from most.
	own, pair := Milliseconds(s.ClockOffsetMS), aliveOthers(s) < 2
	if pair {
		own = 0
	} else if own.Abs() >= clockWorry {
		add("this host's clock is off by %s: fix it (NTP), else its changes win or lose wrongly", Signed(s.ClockOffsetMS))
	}
	living := make(map[string]string) // by address: a host that came back under another name is there
	for _, m := range s.Members {
		if m.State == "alive" {
			living[m.Addr] = m.Node
		}
	}
	explained := make(map[string]bool) // members of which Ways says why they are not reached
	exchanges := true                  // get through to all members
	for _, w := range s.Ways {
		add("%s", w.Advice)
		explained[w.Member] = true
		exchanges = exchanges && w.Fault == "mtu"
	}
	for _, m := range s.Members {
		for _, name := range m.Alone {
			add("map %s: only %s has it, so it is not replicated: give it the same name in --map on all members", name, m.Node)
		}
		for _, lost := range m.Missing {
			noRoom := slices.ContainsFunc(m.Room, func(r node.Room) bool { return r.Map == lost.Map && r.Waiting > 0 })
			if lost.Waiting > 0 && !noRoom && !m.Self && m.State == "alive" {
				add("map %s: the kernel of %s lacks %d of the entries: 'mapgossip status' there says why", lost.Map, m.Node, lost.Waiting)
			}
			if lost.Evicted > 0 {
				add("map %s: %s lacks %d of the entries: its map evicted recent ones or is smaller than that of another member, or programs deleted them and capture missed it; load a larger map there, or set evict=delete on all members, so that they agree", lost.Map, m.Node, lost.Evicted)
			}
		}
		for _, name := range m.Lacks {
			if !m.Self && m.State == "alive" && !layouts[name] {
				add("map %s: %s has none, or one of another shape: 'mapgossip status' there says which; start the program that makes it there", name, m.Node)
			}
		}
		for _, r := range m.Room {
			if r.Waiting > 0 && !m.Self && m.State == "alive" {
				add("map %s: %s has no room for %d of the entries, its max_entries is %d: load a larger map there", r.Map, m.Node, r.Waiting, r.MaxEntries)
			}
		}
		offset := Milliseconds(m.ClockOffsetMS) + own
		switch {
		case m.Self:
		case (m.State == "dead" || m.State == "suspect") && living[m.Addr] != "":
			add("%s has gone, and %s is at its address %s: if that is the same host under another name, or %s is gone for good, 'mapgossip remove %s'",
				m.Node, living[m.Addr], m.Addr, m.Node, m.Node)
		case explained[m.Node]:
		case m.State == "dead", m.State == "suspect":
			add("%s does not answer: is its host up, and do TCP and UDP pass both ways (%s)?", m.Node, m.Addr)
		case m.State != "alive":
		case m.RTTMS > 0 && offset.Abs() >= clockWorry && pair:
			add("the clocks of this host and of %s are %s apart: fix the one that is wrong (NTP), else the one that is behind loses conflicts", m.Node, Rounded(offset.Abs()))
		case m.RTTMS > 0 && offset.Abs() >= clockWorry:
			add("the clock of %s is off by %s: fix it (NTP), else the one that is behind loses conflicts", m.Node, Signed(float64(offset)/float64(time.Millisecond)))
		case !m.InSync && !m.LastSync.IsZero() && now.Sub(m.LastSync) > syncWorry:
			add("%s has exchanged nothing for more than %s: read the logs of both agents, and check whether TCP passes to %s", m.Node, Rounded(syncWorry), m.Addr)
		}
	}
	switch {
	case s.Ready || len(advice) > 0:
	case len(s.NotReady) > 0 && aliveOthers(s) > 0 && !slices.ContainsFunc(s.NotReady, func(why string) bool { return !strings.Contains(why, ": not filled: ") }):
		add("nothing yet: this host is being filled; 'mapgossip status --wait 5m' waits for that")
	default:
		add("see above why it is not ready: a seed must be up, reachable by TCP and UDP, and have the same --cluster and --keyring")
	}
	if !s.InSync && exchanges && len(advice) == 0 {
		add("nothing yet: the next exchange (--sync-interval) repairs differences; look again then")
	}
	if len(s.Members) > 0 && !s.Encrypted && reachable(s.Members[0]) {
		add("traffic is not encrypted, and anyone who can send to this host can write into its maps: give all members one --keyring ('mapgossip keygen')")
	}
	return advice
}

// absent reports whether the agent waits for a map that does not exist.
func absent(m node.MapStatus) bool {
	return !m.Bound && strings.Contains(m.Error, mapwatch.ErrNotFound.Error())
}

// full reports whether no program can add an element to a map, though nothing of the cluster is missing there.
func full(m node.MapStatus) bool {
	shape := mapwatch.Shape{Type: m.Type}
	return m.Bound && !shape.IsArray() && !shape.Evicts() && m.PendingApply+m.Held == 0 && m.MaxEntries > 0 && m.Entries >= m.MaxEntries
}

// reachable reports whether other hosts can send to a member's address.
func reachable(self node.Member) bool {
	addr, err := netip.ParseAddrPort(self.Addr)
	return err == nil && !addr.Addr().Unmap().IsLoopback()
}

func aliveOthers(s node.Status) (n int) {
	for _, m := range s.Members {
		if !m.Self && m.State == "alive" {
			n++
		}
	}
	return n
}

func were(n uint64) string {
	if n == 1 {
		return "1 entry was"
	}
	return fmt.Sprintf("%d entries were", n)
}
