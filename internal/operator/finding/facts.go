package finding

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/text/phrase"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/status"
)

const (
	maxClockOffset = time.Second     // A member whose clock is behind by more than maxClockOffset loses conflicts.
	maxSyncAge     = 5 * time.Minute // maxSyncAge is the longest expected time since the last exchange with a live member.

	// unready is the severity of any condition that a member must wait out before it is ready.
	unready = status.NotReady | status.BlocksRollout | status.Unfit | status.OutOfSync
)

// Facts are the input from which Of computes findings. Of ignores the verdicts in Status. A health
// probe may leave out the members, which affect only Unfit and OutOfSync.
type Facts struct {
	status.Status
	Now time.Time

	Err           error           // Err says why the event loop has not answered.
	Waits         status.Findings // Waits says what the member still needs to complete its initial sync.
	Audited       status.Findings // Audited has the findings of the latest audit of the programs.
	Holds         status.Findings // Holds has a finding without a severity for each map that this host holds back.
	Unconverted   status.Findings // Unconverted has the findings about the entries of other layouts.
	Posted        status.Findings // Posted has the findings on the Board.
	Absent        []string        // Absent names the maps whose error is that nothing is at the target.
	Detached      []string        // Detached names the maps that have left their targets, and are still replicated.
	Reloading     []string        // Reloading names the maps that a ready member still binds or fills after a reload.
	MostlyLacking []string        // MostlyLacking names the maps that fewer than half of their living members hold in full.
	OwnSplits     []string        // OwnSplits are the items of Status.Splits that a seed of this host causes.
	ClockFault    string          // ClockFault says how this host's clock disagrees with most others.
	Stray         bool            // Stray means that this host's own address may be why members are silent.
	// Readiness has, by map name, the further verdicts that fail while the map has an error or has
	// not been read yet, such as NotReady. An error always fails the verdict Unhealthy as well.
	Readiness map[string]status.Severity
}

// Of returns the findings that follow from the facts, the most urgent first.
func Of(facts Facts) status.Findings {
	c := collector{Facts: facts}
	c.agent()
	c.holds()
	c.rolloutHold()
	c.list = append(c.list, c.Unconverted...)
	c.patterns()
	c.staleMaps()
	for _, m := range c.Maps {
		c.localMap(m)
	}
	c.audited()
	c.members()
	c.unfitness()
	if len(c.Members) > 0 && !c.Encrypted && isExposed(c.Members[0]) {
		c.add(status.Finding{Code: status.CodeUnencrypted, Evidence: "traffic is not encrypted, and anyone who can send to this host can write into its maps",
			Remedy: "give all members one --keyring ('mapgossip keygen'), and remove --insecure"})
	}
	c.roles()
	c.redundancy()
	c.differingOptions()
	c.differingSizes()
	c.posted()
	return c.list
}

type collector struct {
	Facts
	list status.Findings
}

func (c *collector) add(f status.Finding) { c.list = append(c.list, f) }

// audited adds the findings of the audit as notices, unless the Board has the same fact.
func (c *collector) audited() {
	for _, f := range c.Audited {
		isPosted := slices.ContainsFunc(c.Posted, func(p status.Finding) bool {
			lostProgram := f.Code == status.CodeUnusedMap && (p.Code == status.CodeProgramGone || p.Code == status.CodeProgramReplaced)
			return p.Map == f.Map && (p.Evidence == f.Evidence || lostProgram)
		})
		if isPosted {
			continue
		}
		if _, listed := codeTraits[f.Code]; !listed {
			f.Code = status.CodeAudit
		}
		c.add(status.Finding{Code: f.Code, Map: f.Map, Evidence: f.Evidence, Remedy: f.Remedy, Notice: true})
	}
}

// posted adds the findings on the Board.
func (c *collector) posted() {
	for _, f := range c.Posted {
		stillConflicts := f.Code == status.CodeDuplicateName && len(c.Conflicts) > 0
		if !stillConflicts { // The finding about the conflict says more.
			c.add(f)
		}
	}
}

// agent adds the findings about this agent as a whole.
func (c *collector) agent() {
	for _, conflict := range c.Conflicts {
		c.add(status.Finding{Code: status.CodeConflict, Severity: status.Unhealthy, Evidence: conflict,
			Remedy: "resolve the conflict above: each member needs a --node and an address of its own"})
	}
	for _, split := range c.Splits {
		severity := status.OutOfSync
		if slices.Contains(c.OwnSplits, split) {
			severity |= status.Unhealthy
		}
		c.add(status.Finding{Code: status.CodeSplit, Severity: severity, Evidence: split,
			Remedy: "a seed leads to another cluster: give all hosts that belong together the same --join, or run 'mapgossip merge SEED'. To move only this host there, stop its agent and remove its --state-dir"})
	}
	if c.StateError != "" {
		c.add(status.Finding{Code: status.CodeStateDir, Severity: status.Unhealthy, Evidence: c.StateError})
	}
	if c.ClockFault != "" {
		c.add(status.Finding{Code: status.CodeClockDisagrees, Severity: status.Unhealthy, Evidence: c.ClockFault})
	}
	for _, wait := range c.Waits {
		f := status.Finding{Code: wait.Code, Map: wait.Map, Severity: unready, Evidence: wait.Evidence}
		if c.Stray && wait.Code == status.CodeNotReady && wait.Map == "" {
			f.Remedy = "check this host's network: 'ip address' must show the interface or address of --bind and --advertise, and the other members must reach it"
		}
		c.add(f)
	}
	for _, name := range c.Reloading {
		c.add(status.Finding{Code: status.CodeNotReady, Map: name, Severity: unready &^ status.NotReady, Evidence: "map " + name + ": its reload is not finished"})
	}
	if c.Err != nil {
		c.add(status.Finding{Code: status.CodeNotReady, Severity: status.Unhealthy | unready, Evidence: c.Err.Error()})
	}
}

// localMap adds the findings about one map of this host.
func (c *collector) localMap(m status.MapStatus) {
	subject := "map " + m.Name
	note := func(code status.Code, evidence, remedy string) {
		c.add(status.Finding{Code: code, Map: m.Name, Evidence: subject + evidence, Remedy: remedy})
	}
	if m.Layouts != "" {
		note(status.CodeLayout, ": "+m.Layouts, "give the map the same definition and fields on all hosts: finish the roll-out of your BPF program, or load the right version on the hosts that differ")
	}
	if m.CapacityReason != "" {
		c.add(LimitedCapacity(m.Name, m.CapacityReason))
	}
	if m.Unresolved > 0 {
		note(status.CodeMissingRow, fmt.Sprintf(": %s that may be out of use: %s", phrase.Agree(m.Unresolved, "entry waits for a row", "entries wait for rows"), m.MissingRow),
			"add the row on this host; if it was removed for good, let its entries expire or delete them on their owner")
	}
	severity := c.Readiness[m.Name]
	if severity&status.NotReady != 0 {
		severity |= status.Unfit | status.OutOfSync
	}
	switch {
	case m.Hold != nil: // The method holds adds the finding.
	case m.Error != "":
		code := status.CodeMapError
		remedy := "fix the error above; the other members go on without this one"
		if slices.Contains(c.Absent, m.Name) {
			code = status.CodeMapAbsent
			remedy = "nothing is at " + m.Target + ": start the program that makes it, or fix the agent's --map; the agent finds it within a second"
		} else if slices.Contains(c.Detached, m.Name) {
			remedy = "put a map at " + m.Target + " again, or correct the map's target and reload; until then, the agent cannot tell which map your program uses"
		} else if m.PendingApply > 0 {
			remedy = "fix the error above; every second the agent retries the writes that failed"
		}
		c.add(status.Finding{Code: code, Map: m.Name, Severity: status.Unhealthy | severity, Evidence: subject + ": " + m.Error, Remedy: subject + ": " + remedy})
	case !m.Bound:
		c.add(status.Finding{Code: status.CodeNotReady, Map: m.Name, Severity: severity, Evidence: subject + ": not read yet"})
	case isFull(m):
		note(status.CodeMapFull, " is full: programs can add nothing to its "+phrase.Count(m.MaxEntries, "element"),
			"load it with a greater max_entries on all members, and see whether they delete what has ended")
	}
	for _, o := range c.Members {
		if m.Tombstones > 0 && o.Node == m.HeldBackBy && isSilent(o) {
			c.add(status.Finding{Code: status.CodeDeletesWait, Map: m.Name, Member: o.Node,
				Evidence: fmt.Sprintf("%s: %s wait for %s", subject, phrase.Count(m.Tombstones, "delete"), o.Node), Remedy: removeIfGone(o)})
		}
	}
	// This note only explains why entries stay out of the kernel map. The method unfitness adds the
	// finding that affects a verdict.
	if m.Held > 0 && m.Role != status.RoleStandby {
		note(status.CodeElementsHeld, ": the agent keeps "+phrase.Count(m.Held, "old element")+" of a host without traffic out of this map, because ports may conflict",
			"this ends when that host uses or deletes the connections; if they are over, delete them there")
	}
	if m.UndoingFor != "" { // There is no severity: the agent works as configured, and taking this host out of service would not help.
		note(status.CodeUndoneDeletes, fmt.Sprintf(": the agent keeps undoing this host's deletes (%d so far), because %s owns the elements", m.Counters.Undeleted, m.UndoingFor), c.undoneRemedy(m))
	}
	if m.NeedsFields != "" {
		c.add(status.Finding{Code: status.CodeMissingField, Map: m.Name,
			Evidence: fmt.Sprintf("%s: some of its bytes seem to mean nothing on other hosts (%s)", subject, m.NeedsFields),
			Remedy:   fmt.Sprintf("'mapgossip suggest %s' says why, and what to configure", m.Target)})
	}
	if n := m.Counters.FutureTimes; n > 0 {
		note(status.CodeFutureEntries, ": "+phrase.Agree(n, "entry was", "entries were")+" refused because of times too far in the future", "fix the clock of the member that sends them, or raise --max-clock-skew")
	}
}

// LimitedCapacity returns the finding for a map into which the agent can insert fewer elements than
// its max_entries. reason gives the cause and the remedy, as in status.MapStatus.CapacityReason.
func LimitedCapacity(mapName, reason string) status.Finding {
	return status.Finding{Code: status.CodeCapacityLimited, Map: mapName, Evidence: "map " + mapName + ": " + reason}
}

// undoneRemedy returns the remedy for a map in which the agent keeps undoing this host's deletes.
func (c *collector) undoneRemedy(m status.MapStatus) string {
	if m.IdleTimeout == 0 {
		return fmt.Sprintf("'mapgossip delete %s KEY' works on any host; if people edit the map, as a list of bans, remove 'deletes: newest'; "+
			"if a program prunes what it does not know, let it skip other hosts' entries, or set 'events: update' here instead; "+
			"if a cleanup takes connections for idle, name the time of the last packet in fields; if %s is gone for good, 'mapgossip remove %[2]s'", m.Name, m.UndoingFor)
	}
	if slices.ContainsFunc(c.Members, func(o status.Member) bool { return o.Node == m.UndoingFor && o.State == gossip.StateAlive }) {
		return fmt.Sprintf("if a cleanup takes them for idle, name the time of the last packet in fields ('mapgossip suggest %s'); to delete them, do so on %s", m.Target, m.UndoingFor)
	}
	return fmt.Sprintf("if %[1]s is gone for good, 'mapgossip remove %[1]s'; with idle-timeout, such connections end by themselves", m.UndoingFor)
}

// members adds the findings about the clock, the reachability and the maps of each member.
func (c *collector) members() {
	// It takes two other members to tell whose clock is wrong, namely the clock that differs from most.
	own := milliseconds(c.ClockOffsetMS)
	pair := livingOthers(c.Status) < 2
	if pair {
		own = 0
	} else if own.Abs() >= maxClockOffset {
		c.add(status.Finding{Code: status.CodeClockOff, Evidence: "this host's clock is off by " + phrase.Signed(own), Remedy: "fix it (NTP), else its changes win or lose wrongly"})
	}
	for _, w := range c.Ways {
		c.add(status.Finding{Code: status.CodePath, Member: w.Member, Evidence: w.Advice})
	}
	living := make(map[string]string) // living has the live members by address, to recognize a host that came back under another name.
	for _, m := range c.Members {
		if m.State == gossip.StateAlive {
			living[m.Addr] = m.Node
		}
	}
	for _, m := range c.Members {
		if !m.InSync && (m.Absent || m.State != gossip.StateLeft) {
			c.add(status.Finding{Code: status.CodeOutOfSync, Member: m.Node, Severity: status.OutOfSync, Evidence: m.Node + " " + strings.Join(m.WhyNot, "; ")})
		}
		c.memberMaps(m)
		note := func(code status.Code, evidence, remedy string) {
			c.add(status.Finding{Code: code, Member: m.Node, Evidence: evidence, Remedy: remedy})
		}
		offset := milliseconds(m.ClockOffsetMS) + own
		skewed := m.RTTMS > 0 && offset.Abs() >= maxClockOffset
		switch {
		case m.Self:
		case isSilent(m) && living[m.Addr] != "":
			note(status.CodeMemberReplaced, fmt.Sprintf("%s has gone, and %s is at its address %s", m.Node, living[m.Addr], m.Addr),
				fmt.Sprintf("if that is the same host under another name, or %s is gone for good, 'mapgossip remove %s'", m.Node, m.Node))
		case c.hasPathFault(m): // The finding about the path already says why the member is unreachable.
		case isSilent(m) && !c.Stray:
			note(status.CodeMemberSilent, m.Node+" does not answer", fmt.Sprintf("is its host up, and do TCP and UDP pass both ways (%s)?", m.Addr))
		case m.State != gossip.StateAlive:
		case skewed && pair:
			note(status.CodeClockOff, fmt.Sprintf("the clocks of this host and of %s are %s apart", m.Node, phrase.Rounded(offset.Abs())),
				"fix the one that is wrong (NTP), else the one that is behind loses conflicts")
		case skewed:
			note(status.CodeClockOff, fmt.Sprintf("the clock of %s is off by %s", m.Node, phrase.Signed(offset)), "fix it (NTP), else the one that is behind loses conflicts")
		case !m.InSync && !m.LastSync.IsZero() && c.Now.Sub(m.LastSync) > maxSyncAge:
			note(status.CodeNoExchange, fmt.Sprintf("%s has exchanged nothing for more than %s", m.Node, phrase.Rounded(maxSyncAge)),
				"read the logs of both agents, and check whether TCP passes to "+m.Addr)
		}
	}
}

// memberMaps adds the findings about maps and entries that one member lacks.
func (c *collector) memberMaps(m status.Member) {
	note := func(code status.Code, name string, evidence, remedy string) {
		c.add(status.Finding{Code: code, Map: name, Member: m.Node, Evidence: "map " + name + ": " + evidence, Remedy: remedy})
	}
	// The causes of missing entries are reported here only for other live members. The method
	// localMap reports those of this host.
	remote := !m.Self && m.State == gossip.StateAlive
	for _, name := range m.Alone {
		note(status.CodeMapAlone, name, "only "+m.Node+" has it, so it is not replicated", "give it the same name in --map on all members")
	}
	for _, lost := range m.Missing {
		full := slices.ContainsFunc(m.Room, func(r status.Room) bool { return r.Map == lost.Map && r.Waiting > 0 })
		if lost.Waiting+lost.Unresolved > 0 && !full && remote {
			note(status.CodeEntriesMissing, lost.Map, fmt.Sprintf("the kernel of %s lacks %d of the entries", m.Node, lost.Waiting+lost.Unresolved), "'mapgossip status' there says why")
		}
		if lost.Evicted > 0 {
			note(status.CodeEntriesEvicted, lost.Map, fmt.Sprintf("%s lacks %d of the entries", m.Node, lost.Evicted),
				"its map evicted recent ones or is smaller than that of another member, or programs deleted them and capture missed it; load a larger map there, or set evict=delete on all members, so that they agree")
		}
	}
	for _, name := range m.Lacks {
		layouts := slices.ContainsFunc(c.Maps, func(o status.MapStatus) bool { return o.Name == name && o.Layouts != "" })
		// A map with differing layouts, a map that the member's configuration does not name, and a
		// map that it holds back each have a finding of their own.
		if remote && !layouts && !slices.Contains(m.Without, name) && !slices.Contains(m.HeldBack, name) {
			note(status.CodeMapMissing, name, m.Node+" has none, or one of another shape", "'mapgossip status' there says which; start the program that makes it there")
		}
	}
	for _, r := range m.Room {
		if r.Waiting > 0 && remote {
			note(status.CodeMemberTooSmall, r.Map, fmt.Sprintf("%s has no room for %d of the entries, its max_entries is %d", m.Node, r.Waiting, r.MaxEntries), "load a larger map there")
		}
	}
}

// redundancy adds the findings that leave some host without a replacement: absent members, maps
// that only some members have, and missing or conflicting active roles.
func (c *collector) redundancy() {
	// Both list members by map name.
	without := make(map[string][]string)
	unkept := make(map[string][]string)
	inactive := make(map[string]bool) // inactive marks the maps for which no host is active.
	// rivals lists the members that are active at once, by map name.
	rivals := make(map[string][]string)
	for _, m := range c.Members {
		for _, name := range m.Without {
			without[name] = append(without[name], m.Node)
		}
		for _, u := range m.Unbacked {
			switch u.Why {
			case gossip.UnbackedDeaf:
				unkept[u.Map] = append(unkept[u.Map], m.Node)
			case gossip.UnbackedActive:
				rivals[u.Map] = append(rivals[u.Map], m.Node)
			case gossip.UnbackedStandby:
				inactive[u.Map] = true
			}
		}
		if m.Absent && m.State == gossip.StateLeft && !c.hasPathFault(m) { // A path fault shows that the member's agent still runs.
			c.add(status.Finding{Code: status.CodeMemberStopped, Member: m.Node, Evidence: m.Node + " stopped cleanly and is expected back", Remedy: "start its agent, or " + removeIfGone(m)})
		} else if m.Absent {
			c.add(status.Finding{Code: status.CodeMemberExpected, Member: m.Node, Evidence: m.Node + " is expected back", Remedy: removeIfGone(m)})
		}
	}
	note := func(code status.Code, name string, members []string, evidence, remedy string) {
		f := status.Finding{Code: code, Map: name, Evidence: "map " + name + ": " + evidence, Remedy: remedy}
		if len(members) == 1 {
			f.Member = members[0]
		}
		c.add(f)
	}
	for _, name := range slices.Sorted(maps.Keys(without)) {
		have := " have"
		if len(without[name]) == 1 {
			have = " has"
		}
		note(status.CodeMapUnconfigured, name, without[name], phrase.Some(without[name])+have+" no map of this name",
			"load its program there, or give it the same name in --map on all members. If it is not for them, name those that are to have it: members=NODE in --map")
	}
	for _, name := range slices.Sorted(maps.Keys(unkept)) {
		note(status.CodeNoBackup, name, unkept[name], "no other member keeps what "+phrase.Some(unkept[name])+" writes",
			"leave direction=send out there, and see whether 'mapgossip agent --check' there can write to the map; or set direction=receive on a host that writes nothing")
	}
	for _, name := range slices.Sorted(maps.Keys(inactive)) {
		note(status.CodeNoActiveHost, name, nil, "no host is active", "run 'mapgossip takeover' on the one that has the address, and see why keepalived did not")
	}
	for _, name := range slices.Sorted(maps.Keys(rivals)) {
		note(status.CodeSeveralActive, name, rivals[name], "more than one host is active ("+phrase.Some(rivals[name])+")",
			"if several have the address, check that VRRP passes between them; run 'mapgossip standby' on each host that does not have it")
	}
}

func (c *collector) hasPathFault(m status.Member) bool {
	return slices.ContainsFunc(c.Ways, func(w status.Way) bool { return w.Member == m.Node })
}

func removeIfGone(m status.Member) string {
	return fmt.Sprintf("if it is gone for good, 'mapgossip remove %s'", m.Node)
}

// isSilent reports whether a member has stopped answering without leaving cleanly.
func isSilent(m status.Member) bool {
	return m.State == gossip.StateDead || m.State == gossip.StateSuspect
}

// isFull reports whether a map has reached its capacity, so that programs cannot insert, while no
// replicated entry is waiting for it.
// A hash map of one element holds a variable, as bpftrace's sum() without a key does.
func isFull(m status.MapStatus) bool {
	shape := mapwatch.Shape{Type: m.Type}
	return !shape.IsArray() && !shape.Evicts() && m.PendingApply+m.Held == 0 && m.MaxEntries > 1 && m.Entries >= m.MaxEntries
}

// isExposed reports whether other hosts can send to a member's address.
func isExposed(m status.Member) bool {
	addr, err := netip.ParseAddrPort(m.Addr)
	return err == nil && !addr.Addr().Unmap().IsLoopback()
}

func livingOthers(s status.Status) (n int) {
	for _, m := range s.Members {
		if !m.Self && m.State == gossip.StateAlive {
			n++
		}
	}
	return n
}

func milliseconds(ms float64) time.Duration { return time.Duration(ms * float64(time.Millisecond)) }
