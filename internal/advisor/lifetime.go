package advisor

import (
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/phrase"
	"github.com/mapgossip/mapgossip/internal/privilege"
	"github.com/mapgossip/mapgossip/internal/schema"
	"github.com/mapgossip/mapgossip/mapwatch/code"
)

// In every map of connections, only the host that owns an element may delete it. So a cleanup on
// another host cannot delete what the active host uses, even if the fields are wrong. idle-timeout
// also lets entries expire once their owner is gone. Such expiry would lift bans and end sessions,
// so a map gets idle-timeout only with evidence that its program deletes idle elements.

const usualRefresh = 15 * time.Second // usualRefresh is a quarter of the shortest common idle timeouts.

// proposeLifetime sets idle-timeout, or else deletes and refresh, from how elements are used and
// deleted.
func (c *candidate) proposeLifetime(life sample.Life) {
	changing := life.Used > 0 || life.Refreshed // Packets update timestamps or counters.
	if c.shape.IsArray() {                      // In an array, a cleanup deletes an element by writing zeros.
		c.Deletes = option.DeletesNewest
		c.explain("deletes", "only the host that last wrote or used an element may set it to zeros")
		if c.Advice.HasKind(schema.Time) && changing {
			c.Refresh = usualRefresh
			c.explain("refresh", "packets change its timestamps, so the agent sends such changes only at this interval")
		}
		return
	}
	if c.acceptsAllDeletes() {
		// The map gets no refresh either. With that option, a host that still counts a banned
		// client's packets would write the ban again.
		return
	}
	timer := sample.HasTimer(c.samples.Value.Layout)
	c.used = changing || timer
	timeout, known := life.IdleTimeout()
	longest, timesOut := life.LongestTimeout()
	switch {
	case c.endsIdle(life, timesOut):
		c.IdleTimeout = timeout
		c.explainTimeout(known)
	case changing || life.Born > 0 && life.Gone > 0:
		c.Withheld["idle-timeout"] = phrase.Duration(timeout)
		c.explain("idle-timeout", "only if your program deletes idle elements: write its timeout. The elements of a dead host then expire")
		fallthrough
	default:
		c.Deletes = option.DeletesNewest
		c.explain("deletes", "only the host that last wrote or used an element may delete it. Elements outlive that host")
	}
	if changing && c.looksLikeBans() {
		// Bans get no option refresh, which replicates counter updates periodically. With it, a
		// host that still gets a banned client's packets would become the ban's owner, and would
		// undo the delete by which the daemon lifts the ban.
		c.used = timer
		c.ask("a daemon adds its elements, and programs only count in them, so they look like bans or rules. If the daemon deletes elements whose counters stop growing, add idle-timeout (docs/maps.md)")
	} else if changing {
		c.proposeRefresh(life)
	}
	if timer {
		// Unlike idle-timeout, the timer trusts any timeout that was observed or is in the code.
		// After a failover, a longer timer would delay the release of the ports of all connections
		// that have moved.
		c.proposeTimer(longest)
	}
	if !c.used && len(c.samples.Uses) == 0 && c.Advice.HasKind(schema.Time) && !c.Advice.HasKind(schema.Count) {
		c.ask("no packet was seen to update its timestamps, so idle-timeout and keeps are not known: run this %s, to read the programs, or for longer", privilege.As(privilege.Perfmon))
	}
}

// endsIdle reports whether there is evidence that the program deletes elements that packets no
// longer use. The parameter "known" is true if the code or the samples show a timeout.
func (c *candidate) endsIdle(life sample.Life, known bool) bool {
	byPackets := c.programsInsert() || len(c.samples.Uses) == 0 && life.Born > 0
	switch {
	case c.judgement.Ban != "", c.judgement.Purpose == sample.TokenBuckets && c.judgement.Sure:
		return false
	case known:
		return byPackets || life.Gone > 0
	case c.timerDeletes():
		return true
	case !c.used || !byPackets || sample.HintsAtBans(c.Name):
		return false
	}
	// A plain packet counter (a field of the kind local) does not show that idle elements are
	// deleted, because bans have such counters too.
	return c.Advice.HasKind(schema.Time) || c.Advice.HasKind(schema.Count) || life.Gone > 0
}

// acceptsAllDeletes reports whether the purpose of a map lets an operator delete on any host. Every
// host has what a cleanup could decide by, so no host takes a used element for an idle one.
func (c *candidate) acceptsAllDeletes() bool {
	switch c.judgement.Purpose {
	case sample.List, sample.TimedBans:
		return true
	case sample.Quota, sample.Windows:
		return c.Advice.HasKind(schema.Count)
	}
	return false
}

const undoesDeletes = "agent undoes a delete on a host that did not write or use the element last, but 'mapgossip delete' works on any host"

// askDeletes adds a question for each map with "deletes: newest". That option protects sessions from
// another host's cleanup, but also undoes an operator's delete of a ban. The question about a map
// of parents stands for its dependents.
func askDeletes(all []*candidate) {
	for _, c := range all {
		kept := slices.ContainsFunc(all, func(o *candidate) bool { return o != c && o.keeps(c) && !c.keeps(o) })
		if c.Shared && c.Deletes == option.DeletesNewest && !kept {
			c.ask("the %s. If people delete with other tools, as to lift a ban, and no cleanup deletes idle elements, write 'deletes: all'", undoesDeletes)
		}
	}
}

// looksLikeBans reports whether the map looks like a list of bans: a daemon inserts the elements,
// and packets change nothing but counters in them.
func (c *candidate) looksLikeBans() bool {
	return c.IdleTimeout == 0 && len(c.samples.Uses) > 0 && !c.programsInsert() && !c.Advice.HasKind(schema.Time) && !c.Advice.HasKind(schema.Count)
}

func (c *candidate) explainTimeout(known bool) {
	const notForBans = "Remove idle-timeout if the map holds bans, which must outlive their host. With that option, the " + undoesDeletes
	if known {
		c.explain("idle-timeout", "the longest time after which the bpf_timer in an element deletes that element")
		c.ask("its elements look like connections. %s", notForBans)
		return
	}
	c.explain("idle-timeout", "a guess: write the longest time for which your program keeps an idle connection")
	c.ask("idle-timeout is a guess: write your program's longest timeout, also in any line of timer. If the value is too short, idle connections are lost in a failover. If it is too long, a dead host's connections stay that long. %s", notForBans)
}

// proposeRefresh sets the option refresh for a map in which packets change fields, unless
// idle-timeout already implies a short enough interval.
func (c *candidate) proposeRefresh(life sample.Life) {
	refresh := usualRefresh
	if life.Timeout > 0 {
		refresh = min(usualRefresh, max(option.MinRefresh, (life.Timeout/4).Truncate(time.Second)))
	}
	switch {
	case !slices.ContainsFunc(c.Advice.Fields, func(f sample.Advised) bool { return !schema.IsNamed(f.Kind) }):
	case c.IdleTimeout == 0:
		c.Refresh = refresh
		c.explain("refresh", "packets change its timestamps or counters, so the agent sends such changes only at this interval")
	case refresh < option.RefreshFor(c.IdleTimeout):
		c.Refresh = refresh
		c.explain("refresh", "at most a quarter of your program's shortest timeout")
	}
}

// timerDeletes reports whether the code shows that the bpf_timer in an element deletes that element.
func (o *observation) timerDeletes() bool {
	return sample.HasTimer(o.samples.Value.Layout) && sample.Does(o.samples.Uses, code.DeletesByTimer)
}

// proposeTimer proposes the option timer for a map whose values have a bpf_timer. With that option,
// the agent installs its own callback, which deletes the element. So the option needs evidence that
// the program's callback does the same.
func (c *candidate) proposeTimer(timeout time.Duration) {
	switch {
	case option.HasInner(c.MapConfig):
	case c.timerDeletes():
		c.Timer = timeout
		c.explain("timer", "a bpf_timer deletes each element. idle-timeout implies this line only if the agent can read the program at its start, and that of the systemd unit cannot")
	default:
		c.Withheld["timer"] = phrase.Duration(timeout)
		c.explain("timer", "only if the bpf_timer in an element deletes that element")
	}
}

// shareTimeouts raises the idle-timeout of each map to that of the maps that refer to it, because
// linked elements expire together. Each map states the option itself, so that its elements stay
// protected even if a line of keeps is wrong.
func shareTimeouts(all []*candidate) {
	for changed := true; changed; {
		changed = false
		for _, keeper := range all {
			for _, kept := range all {
				if !keeper.keeps(kept) || kept.IdleTimeout >= keeper.IdleTimeout {
					continue
				}
				kept.IdleTimeout = keeper.IdleTimeout
				kept.Deletes = ""
				changed = true
				if kept.Refresh >= option.RefreshFor(kept.IdleTimeout) {
					kept.Refresh = 0
				}
				delete(kept.Withheld, "idle-timeout")
				kept.explain("idle-timeout", "the same as in "+keeper.Name+", whose elements refer to this map")
			}
		}
	}
}

// withdrawTimer removes the option timer from a map that other maps refer to. The timer would
// delete elements that connections in those maps still use.
func (c *candidate) withdrawTimer() {
	delete(c.Withheld, "timer")
	if c.Timer != 0 {
		c.Timer = 0
		c.ask("a bpf_timer deletes its elements, and elements of another map refer to them: after a failover they expire by idle-timeout")
	}
}
