package advisor

import (
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/sys/privilege"
	"github.com/mapgossip/mapgossip/internal/text/phrase"
)

// With idle-timeout or "deletes: newest", only the host that owns an element may delete it. So a
// cleanup on another host cannot delete what the active host uses, but the agent also undoes an
// operator's delete. So a map gets these options only with evidence of a cleanup. idle-timeout also
// lets entries expire once their owner is gone, which would lift bans and end sessions. So that
// option needs evidence that the cleanup deletes idle elements.

const usualRefresh = 15 * time.Second // usualRefresh is a quarter of the shortest common idle timeouts.

// proposeLifetime sets idle-timeout, or else deletes and refresh, from how elements are used and
// deleted.
func (c *candidate) proposeLifetime(life sample.Life) {
	changing := life.Used > 0 || life.Refreshed // Packets update timestamps or counters.
	timed := changing && c.Advice.HasKind(schema.Time)
	if c.shape.IsArray() {
		if timed && !c.Globals && life.Gone >= sample.FewElements {
			c.proposeOwners("a cleanup was seen to set elements to zeros")
		}
		if timed {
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
	if c.endsIdle(life, timesOut) {
		c.IdleTimeout = timeout
		c.explainTimeout(known)
	} else if c.sawCleanup(life, changing) {
		c.proposeOwners("a cleanup was seen to delete elements")
	}
	// A list of bans must not look like connections, not even in a comment.
	bans := changing && c.looksLikeBans() && !c.hasOwners()
	mayBeConnections := c.used || (c.programsInsert() && !c.judgement.OfClients)
	if c.IdleTimeout == 0 && mayBeConnections && !bans {
		c.Withheld["idle-timeout"] = phrase.Duration(timeout)
		c.explain("idle-timeout", "only if your program deletes idle elements: write its timeout. Then only the host that used an element last may delete it, and the elements of a dead host expire")
	}
	switch {
	case bans:
		// Bans get no option refresh, which replicates counter updates periodically. With it, a
		// host that still gets a banned client's packets would write the ban again.
		c.used = timer
		c.ask("a daemon adds its elements, and programs only count in them, so they look like bans or rules. If the daemon deletes elements whose counters stop growing, add idle-timeout (docs/maps.md)")
	case timed, changing && (c.hasOwners() || !c.judgement.OfClients):
		c.proposeRefresh(life)
	}
	if timer {
		// Unlike idle-timeout, the timer trusts any timeout that was observed or is in the code.
		// After a failover, a longer timer would delay the release of the ports of all connections
		// that have moved.
		c.proposeTimer(longest)
	}
	isUseUnknown := !c.used && len(c.samples.Uses) == 0
	hasTimeWithoutWindow := c.Advice.HasKind(schema.Time) && !c.Advice.HasKind(schema.Count)
	if isUseUnknown && hasTimeWithoutWindow {
		c.ask("no packet was seen to update its timestamps, so idle-timeout and keeps are not known: run this %s, to read the programs, or for longer", privilege.As(privilege.Perfmon))
	}
}

// endsIdle reports whether there is evidence that the program deletes elements that packets no
// longer use. The parameter "known" is true if the code or the samples show a timeout.
func (c *candidate) endsIdle(life sample.Life, known bool) bool {
	byPackets := c.programsInsert() || len(c.samples.Uses) == 0 && life.Born > 0
	// The timeout in the code of a rate limit is the length of its window.
	isRateLimit := c.judgement.Purpose == sample.Windows || c.judgement.Purpose == sample.TokenBuckets
	switch {
	case c.timerDeletes() && !known:
		return true
	case c.judgement.Ban != "", sample.HintsAtBans(c.Name) && !c.timerDeletes(), isRateLimit && life.Gone == 0:
		return false
	case known:
		return byPackets || life.Gone > 0
	case !c.used || !byPackets:
		return false
	}
	// A connection has the time of its last packet for the sake of a cleanup, which may take hours to
	// delete one. A table of clients may have that time for people to read. A plain packet counter (a
	// field of the kind local) shows nothing, because bans have such counters too.
	showsUse := c.Advice.HasKind(schema.Time) || c.Advice.HasKind(schema.Count)
	return life.Gone > 0 || (showsUse && !c.judgement.OfClients)
}

// sawCleanup reports whether elements were deleted, or are deleted by a timer, in a map where another
// host could take them for unused. In any other map, the deletes may be those of an operator.
func (c *candidate) sawCleanup(life sample.Life, changing bool) bool {
	switch {
	case c.timerDeletes():
		return true
	case life.Gone < sample.FewElements, sample.HintsAtBans(c.Name), c.judgement.Ban != "":
		return false
	case c.judgement.OfClients:
		return changing && c.Advice.HasKind(schema.Time)
	}
	return changing || c.programsInsert() || sample.HasTimer(c.samples.Value.Layout)
}

// hasOwners reports whether the proposal lets only the owner of an element delete it.
func (c *candidate) hasOwners() bool { return c.IdleTimeout > 0 || c.Deletes == option.DeletesNewest }

// proposeOwners proposes "deletes: newest", for a reason.
func (c *candidate) proposeOwners(reason string) {
	c.Deletes = option.DeletesNewest
	c.explain("deletes", reason+": only the host that last wrote or used an element may delete it. Elements outlive that host")
}

// proposeCompanions protects the tables that programs fill beside a table of connections, such as the
// reverse table of a NAT whose link was not seen. The cleanup of a connection deletes all its elements,
// so the delete that the agent undoes in one table must not spread from another.
func proposeCompanions(all []*candidate) {
	at := slices.IndexFunc(all, func(c *candidate) bool { return c.Shared && c.IdleTimeout > 0 })
	if at < 0 {
		return
	}
	for _, c := range all {
		isUnprotectedTable := c.Shared && !c.hasOwners() && option.HasPlainKeys(c.shape)
		if !isUnprotectedTable || c.judgement.OfClients || !c.programsInsert() {
			continue
		}
		c.proposeOwners("the cleanup of " + all[at].Name + " may delete elements here, too")
		if c.used {
			c.proposeRefresh(c.samples.Life(c.Advice))
		}
	}
}

// acceptsAllDeletes reports whether the purpose of a map lets an operator delete on any host. Every
// host has what a cleanup could decide by, or else a wrong delete only refills a bucket.
func (c *candidate) acceptsAllDeletes() bool {
	switch c.judgement.Purpose {
	case sample.List, sample.TimedBans:
		return true
	case sample.Quota, sample.Windows:
		return c.Advice.HasKind(schema.Count)
	case sample.TokenBuckets:
		return c.judgement.Sure
	}
	return false
}

const undoesDeletes = "agent undoes a delete on a host that did not write or use the element last, but 'mapgossip delete' works on any host"

// askDeletes adds a question for each map with "deletes: newest". That option protects sessions from
// another host's cleanup, but also undoes an operator's delete of a ban. It also asks about maps that
// may hold connections, and have no such protection. The question about a map of parents stands for
// its dependents.
func askDeletes(all []*candidate) {
	for _, c := range all {
		kept := slices.ContainsFunc(all, func(o *candidate) bool { return o != c && o.keeps(c) && !c.keeps(o) })
		switch {
		case !c.Shared || kept:
		case c.Deletes == option.DeletesNewest:
			c.ask("the %s. If people delete with other tools, as to lift a ban, and no cleanup deletes idle elements, write 'deletes: all'", undoesDeletes)
		case c.Withheld["idle-timeout"] != "" && c.judgement.Purpose == sample.Connections:
			c.ask("no cleanup was seen, so a delete on any host deletes the element on all hosts. If each host deletes idle elements, uncomment idle-timeout")
		}
	}
}

// looksLikeBans reports whether the map looks like a list of bans: a daemon inserts the elements,
// and packets change nothing but counters in them.
func (c *candidate) looksLikeBans() bool {
	hasTimeOrWindow := c.Advice.HasKind(schema.Time) || c.Advice.HasKind(schema.Count)
	return c.IdleTimeout == 0 && c.isFilledByDaemon() && !hasTimeOrWindow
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
