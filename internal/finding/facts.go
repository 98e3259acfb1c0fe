package finding

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/phrase"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/status"
)

const (
	maxClockOffset = time.Second     // A member whose clock is behind by more than maxClockOffset loses conflicts.
	maxSyncAge     = 5 * time.Minute // maxSyncAge is the longest expected time since the last exchange with a live member.

	// unready is the severity of any condition that a member must wait out before it is ready.
	unready = NotReady | BlocksRollout | Unfit | OutOfSync
)

// Facts are the input from which Of computes findings. Of ignores the verdicts in Status. A health
// probe may leave out the members, which affect only Unfit and OutOfSync.
type Facts struct {
	status.Status
	Now time.Time

	// Only the agent itself can fill in the following fields.
	Err        error    // Err says why the event loop has not answered.
	Waits      List     // Waits says what the member still needs to complete its initial sync.
	Audited    List     // Audited has the findings behind the lines of Status.Unshared, as far as they are known.
	Absent     []string // Absent names the maps whose error is that nothing is at the target.
	Reloading  []string // Reloading names the maps that a ready member still binds or fills after a reload.
	OwnSplits  []string // OwnSplits are the items of Status.Splits that a seed of this host causes.
	ClockFault string   // ClockFault says how this host's clock disagrees with most others.
	// Readiness has, by map name, the further verdicts that fail while the map has an error or has
	// not been read yet, such as NotReady. An error always fails the verdict Unhealthy as well.
	Readiness map[string]Severity
}

// AgainstHandover returns the reasons not to hand traffic over to a host. It is stricter than Fit,
// because a planned move can wait: it also counts missing table rows that may be out of use, and an
// unsuitable option direction.
func AgainstHandover(s status.Status) []string {
	_, reasons := OfStatus(s, time.Time{}).Verdict(Unfit)
	for _, member := range s.Members {
		for _, m := range s.Maps {
			if member.Self && slices.ContainsFunc(member.Missing, func(lost status.Missing) bool { return lost.Map == m.Name && lost.Unresolved > 0 }) {
				reasons = append(reasons, fmt.Sprintf("map %s: %s; add the row, or move without its connections by 'takeover' and 'standby'", m.Name, m.MissingRow))
			}
		}
	}
	for _, m := range s.Maps {
		switch {
		case m.Direction == "send" && activeMayWrite(s, m):
			reasons = append(reasons, "map "+m.Name+" has direction=send, so it gets no entries of the active host: remove that option, or move by 'takeover' and 'standby'")
		case m.Direction == "receive" && m.Role != "": // A map without roles may be a list that another host publishes.
			reasons = append(reasons, "map "+m.Name+" has direction=receive, so the agent would delete new connections: remove that option")
		}
	}
	return reasons
}

// activeMayWrite reports whether another, active member may send entries of a map that this host
// does not receive (direction=send). A status does not show the directions of other members, so
// this is inferred. In a pair, a member that sends is reported as UnbackedDeaf, because nobody
// applies its entries. A third member may apply them and so hide that sign. With more than two
// members, any active member therefore counts.
func activeMayWrite(s status.Status, m status.MapStatus) bool {
	return slices.ContainsFunc(s.Members, func(o status.Member) bool {
		return !o.Self && o.Role == status.RoleActive && (m.Members > 2 || slices.Contains(o.Unbacked, status.Unbacked{Map: m.Name, Why: gossip.UnbackedDeaf}))
	})
}

// Of returns the findings about the agent and the cluster, the most urgent first.
func Of(facts Facts) List {
	c := collector{Facts: facts}
	c.agent()
	c.rolloutHold()
	c.patterns()
	c.staleMaps()
	c.lostPrograms()
	for _, m := range c.Maps {
		c.localMap(m)
	}
	for _, line := range c.Unshared {
		c.audited(line)
	}
	c.members()
	c.fitness()
	if len(c.Members) > 0 && !c.Encrypted && isExposed(c.Members[0]) {
		c.add(Finding{code: codeUnencrypted, Kind: Encryption, Evidence: "traffic is not encrypted, and anyone who can send to this host can write into its maps",
			Remedy: "give all members one --keyring ('mapgossip keygen'), and remove --insecure"})
	}
	c.roles()
	c.redundancy()
	c.lossRisks()
	c.notices()
	return c.list
}

type collector struct {
	Facts
	list List
}

func (c *collector) add(f Finding) { c.list = append(c.list, f) }

// audited adds the finding for a line of Status.Unshared.
func (c *collector) audited(line string) {
	f := Finding{code: codeAudit, textOnly: true, Kind: UnsharedMap, Severity: Harmful, Remedy: line}
	if i := slices.Index(c.Audited.Lines(), line); i >= 0 {
		f.code = CodeOf(c.Audited[i])
		f.Map = c.Audited[i].Map
	}
	c.add(f)
}

// agent adds the findings about this agent as a whole.
func (c *collector) agent() {
	for _, conflict := range c.Conflicts {
		c.add(Finding{code: codeConflict, Kind: Conflict, Severity: Unhealthy, Evidence: conflict,
			Remedy: "resolve the conflict above: each member needs a --node and an address of its own"})
	}
	for _, split := range c.Splits {
		severity := OutOfSync
		if slices.Contains(c.OwnSplits, split) {
			severity |= Unhealthy
		}
		c.add(Finding{code: codeSplit, Kind: Split, Severity: severity, Evidence: split,
			Remedy: "a seed leads to another cluster: give all hosts that belong together the same --join, or run 'mapgossip merge SEED'. To move only this host there, stop its agent and remove its --state-dir"})
	}
	if c.StateError != "" {
		c.add(Finding{code: codeStateDir, Kind: StateDir, Severity: Unhealthy, Evidence: c.StateError})
	}
	if c.ClockFault != "" {
		c.add(Finding{code: codeClockDisagrees, textOnly: true, Kind: Clock, Severity: Unhealthy, Evidence: c.ClockFault})
	}
	for _, wait := range c.Waits {
		c.add(Finding{code: wait.code, textOnly: true, Map: wait.Map, Kind: Agent, Severity: unready, Evidence: wait.Evidence})
	}
	for _, name := range c.Reloading {
		c.add(Finding{code: CodeNotReady, Map: name, Kind: Agent, Severity: unready &^ NotReady, Evidence: "map " + name + ": its reload is not finished"})
	}
	if c.Err != nil {
		c.add(Finding{code: CodeNotReady, Kind: Agent, Severity: Unhealthy | unready, Evidence: c.Err.Error()})
	}
}

// localMap adds the findings about one map of this host.
func (c *collector) localMap(m status.MapStatus) {
	subject := "map " + m.Name
	note := func(code Code, kind Kind, evidence, remedy string) {
		c.add(Finding{code: code, Map: m.Name, Kind: kind, Evidence: subject + evidence, Remedy: remedy})
	}
	if m.Layouts != "" {
		note(codeLayout, Layout, ": "+m.Layouts, "this ends when all hosts have the new release, and the same fields")
	}
	if m.CapacityReason != "" {
		c.add(LimitedCapacity(m.Name, m.CapacityReason))
	}
	if m.Unresolved > 0 {
		note(codeMissingRow, MapFault, fmt.Sprintf(": %s that may be out of use: %s", phrase.Agree(m.Unresolved, "entry waits for a row", "entries wait for rows"), m.MissingRow),
			"add the row on this host; if it was removed for good, let its entries expire or delete them on their owner")
	}
	severity := c.Readiness[m.Name]
	if severity&NotReady != 0 {
		severity |= Unfit | OutOfSync
	}
	switch {
	case m.Error != "":
		code := codeMapError
		remedy := "fix the error above; the other members go on without this one"
		if slices.Contains(c.Absent, m.Name) {
			code = codeMapAbsent
			remedy = "nothing is at " + m.Target + ": start the program that makes it, or fix the agent's --map; the agent finds it within a second"
		} else if m.PendingApply > 0 {
			remedy = "fix the error above; every second the agent retries the writes that failed"
		}
		c.add(Finding{code: code, textOnly: true, Map: m.Name, Kind: MapFault, Severity: Unhealthy | severity, Evidence: subject + ": " + m.Error, Remedy: subject + ": " + remedy})
	case !m.Bound:
		c.add(Finding{code: CodeNotReady, textOnly: true, Map: m.Name, Kind: Agent, Severity: severity, Evidence: subject + ": not read yet"})
	case isFull(m):
		note(codeMapFull, Capacity, " is full: programs can add nothing to its "+phrase.Count(m.MaxEntries, "element"),
			"load it with a greater max_entries on all members, and see whether they delete what has ended")
	}
	for _, o := range c.Members {
		if m.Tombstones > 0 && o.Node == m.HeldBackBy && isSilent(o) {
			c.add(Finding{code: codeDeletesWait, Map: m.Name, Member: o.Node, Kind: Tombstones,
				Evidence: fmt.Sprintf("%s: %s wait for %s", subject, phrase.Count(m.Tombstones, "delete"), o.Node), Remedy: removeIfGone(o)})
		}
	}
	// This note only explains why entries stay out of the kernel map. The method fitness adds the
	// finding that affects a verdict.
	if m.Held > 0 && m.Role != status.RoleStandby {
		note(codeElementsHeld, Divergence, ": the agent keeps "+phrase.Count(m.Held, "old element")+" of a host without traffic out of this map, because ports may conflict",
			"this ends when that host uses or deletes the connections; if they are over, delete them there")
	}
	if m.UndoingFor != "" { // There is no severity: the agent works as configured, and taking this host out of service would not help.
		note(codeUndoneDeletes, UndoneDeletes, fmt.Sprintf(": the agent keeps undoing this host's deletes (%d so far), because %s owns the elements", m.Counters.Undeleted, m.UndoingFor), c.undoneRemedy(m))
	}
	if m.NeedsFields != "" {
		c.add(Finding{Map: m.Name, Kind: MissingField, Severity: Harmful, Setting: m.NeedsFields,
			Evidence: fmt.Sprintf("%s: some of its bytes seem to mean nothing on other hosts (%s)", subject, m.NeedsFields),
			Remedy:   fmt.Sprintf("'mapgossip suggest %s' says why, and what to configure", m.Target)})
	}
	if n := m.Counters.FutureTimes; n > 0 {
		note(codeFutureEntries, Clock, ": "+phrase.Agree(n, "entry was", "entries were")+" refused because of times too far in the future", "fix the clock of the member that sends them, or raise --max-clock-skew")
	}
}

// LimitedCapacity returns the finding for a map into which the agent can insert fewer elements than
// its max_entries. reason gives the cause and the remedy, as in status.MapStatus.CapacityReason.
func LimitedCapacity(mapName, reason string) Finding {
	return Finding{code: codeCapacityLimited, Map: mapName, Kind: Capacity, Remedy: "map " + mapName + ": " + reason}
}

// undoneRemedy returns the remedy for a map in which the agent keeps undoing this host's deletes.
func (c *collector) undoneRemedy(m status.MapStatus) string {
	if m.IdleTimeout == 0 {
		return fmt.Sprintf("'mapgossip delete %s KEY' works on any host; if people edit the map, as a list of bans, remove 'deletes: newest'; "+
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
		c.add(Finding{code: codeClockOff, Kind: Clock, Evidence: "this host's clock is off by " + phrase.Signed(own), Remedy: "fix it (NTP), else its changes win or lose wrongly"})
	}
	for _, w := range c.Ways {
		c.add(Finding{code: codePath, Member: w.Member, Kind: Reachability, Remedy: w.Advice})
	}
	living := make(map[string]string) // living has the live members by address, to recognize a host that came back under another name.
	for _, m := range c.Members {
		if m.State == gossip.StateAlive {
			living[m.Addr] = m.Node
		}
	}
	for _, m := range c.Members {
		if !m.InSync && (m.Absent || m.State != gossip.StateLeft) {
			c.add(Finding{code: codeOutOfSync, Member: m.Node, Kind: Divergence, Severity: OutOfSync, Evidence: m.Node + " " + strings.Join(m.WhyNot, "; ")})
		}
		c.memberMaps(m)
		note := func(code Code, kind Kind, evidence, remedy string) {
			c.add(Finding{code: code, Member: m.Node, Kind: kind, Evidence: evidence, Remedy: remedy})
		}
		offset := milliseconds(m.ClockOffsetMS) + own
		skewed := m.RTTMS > 0 && offset.Abs() >= maxClockOffset
		switch {
		case m.Self:
		case isSilent(m) && living[m.Addr] != "":
			note(codeMemberReplaced, Reachability, fmt.Sprintf("%s has gone, and %s is at its address %s", m.Node, living[m.Addr], m.Addr),
				fmt.Sprintf("if that is the same host under another name, or %s is gone for good, 'mapgossip remove %s'", m.Node, m.Node))
		case c.hasPathFault(m): // The finding about the path already says why the member is unreachable.
		case isSilent(m):
			note(codeMemberSilent, Reachability, m.Node+" does not answer", fmt.Sprintf("is its host up, and do TCP and UDP pass both ways (%s)?", m.Addr))
		case m.State != gossip.StateAlive:
		case skewed && pair:
			note(codeClockOff, Clock, fmt.Sprintf("the clocks of this host and of %s are %s apart", m.Node, phrase.Rounded(offset.Abs())),
				"fix the one that is wrong (NTP), else the one that is behind loses conflicts")
		case skewed:
			note(codeClockOff, Clock, fmt.Sprintf("the clock of %s is off by %s", m.Node, phrase.Signed(offset)), "fix it (NTP), else the one that is behind loses conflicts")
		case !m.InSync && !m.LastSync.IsZero() && c.Now.Sub(m.LastSync) > maxSyncAge:
			note(codeNoExchange, Reachability, fmt.Sprintf("%s has exchanged nothing for more than %s", m.Node, phrase.Rounded(maxSyncAge)),
				"read the logs of both agents, and check whether TCP passes to "+m.Addr)
		}
	}
}

// memberMaps adds the findings about maps and entries that one member lacks.
func (c *collector) memberMaps(m status.Member) {
	note := func(code Code, name string, kind Kind, evidence, remedy string) {
		c.add(Finding{code: code, Map: name, Member: m.Node, Kind: kind, Evidence: "map " + name + ": " + evidence, Remedy: remedy})
	}
	// The causes of missing entries are reported here only for other live members. The method
	// localMap reports those of this host.
	remote := !m.Self && m.State == gossip.StateAlive
	for _, name := range m.Alone {
		note(codeMapAlone, name, Divergence, "only "+m.Node+" has it, so it is not replicated", "give it the same name in --map on all members")
	}
	for _, lost := range m.Missing {
		full := slices.ContainsFunc(m.Room, func(r status.Room) bool { return r.Map == lost.Map && r.Waiting > 0 })
		if lost.Waiting+lost.Unresolved > 0 && !full && remote {
			note(codeEntriesMissing, lost.Map, Divergence, fmt.Sprintf("the kernel of %s lacks %d of the entries", m.Node, lost.Waiting+lost.Unresolved), "'mapgossip status' there says why")
		}
		if lost.Evicted > 0 {
			note(codeEntriesEvicted, lost.Map, Capacity, fmt.Sprintf("%s lacks %d of the entries", m.Node, lost.Evicted),
				"its map evicted recent ones or is smaller than that of another member, or programs deleted them and capture missed it; load a larger map there, or set evict=delete on all members, so that they agree")
		}
	}
	for _, name := range m.Lacks {
		layouts := slices.ContainsFunc(c.Maps, func(o status.MapStatus) bool { return o.Name == name && o.Layouts != "" })
		// A map with differing layouts, and a map that the member's configuration does not name,
		// each have a finding of their own.
		if remote && !layouts && !slices.Contains(m.Without, name) {
			note(codeMapMissing, name, Divergence, m.Node+" has none, or one of another shape", "'mapgossip status' there says which; start the program that makes it there")
		}
	}
	for _, r := range m.Room {
		if r.Waiting > 0 && remote {
			note(codeMemberTooSmall, r.Map, Capacity, fmt.Sprintf("%s has no room for %d of the entries, its max_entries is %d", m.Node, r.Waiting, r.MaxEntries), "load a larger map there")
		}
	}
}

// fitness adds the findings that make this host unfit to take over, based on a comparison with the
// other members.
//
// A host is not unfit merely because no other member could take over from it: the last live host,
// and each of two standbys, must be able to take over. A map that only this host has does not count
// either, unless the others probably have it under another name.
func (c *collector) fitness() {
	misnamed := slices.ContainsFunc(c.Maps, func(m status.MapStatus) bool { return m.Similar != "" })
	standby := slices.ContainsFunc(c.Members, func(m status.Member) bool { return m.Self && m.Role == status.RoleStandby })
	living, differ := 0, []string(nil) // differ lists the maps in which all live members differ from this member.
	for _, m := range c.Members {
		if m.Self || m.State != gossip.StateAlive {
			continue
		}
		misnamed = misnamed || len(m.Alone) > 0
		living++
		if living == 1 {
			differ = slices.Clone(m.Differ)
		}
		differ = slices.DeleteFunc(differ, func(name string) bool { return !slices.Contains(m.Differ, name) })
	}
	for _, m := range c.Members {
		misses := slices.ContainsFunc(m.Missing, func(lost status.Missing) bool { return lost.Waiting+lost.Evicted > 0 })
		if m.Self && (len(m.Lacks) > 0 || misses || len(m.Alone) > 0 && misnamed) {
			c.add(Finding{code: codeUnfit, Kind: Divergence, Severity: Unfit, Evidence: "this host " + strings.Join(m.WhyNot, "; ")})
		}
		for _, own := range c.Maps {
			if own.Layouts != "" && standby && !m.Self && m.Role == status.RoleActive && slices.Contains(m.Lacks, own.Name) {
				c.add(Finding{code: codeUnfit, Map: own.Name, Member: m.Node, Kind: Layout, Severity: Unfit,
					Evidence: "map " + own.Name + ": the active host " + m.Node + " has another layout or other fields, so this host gets none of its entries"})
			}
			if m.Self && own.CapacityReason != "" && slices.ContainsFunc(m.Missing, func(lost status.Missing) bool { return lost.Map == own.Name }) {
				c.add(Finding{code: codeUnfit, Map: own.Name, Kind: Capacity, Severity: Unfit, Evidence: "map " + own.Name + ": " + own.CapacityReason})
			}
		}
	}
	if len(differ) > 0 {
		c.add(Finding{code: codeUnfit, Kind: Divergence, Severity: Unfit, Evidence: "this host differs from all living members in " + strings.Join(differ, ", ")})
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
			c.add(Finding{code: codeMemberStopped, Member: m.Node, Kind: Redundancy, Evidence: m.Node + " stopped cleanly and is expected back", Remedy: "start its agent, or " + removeIfGone(m)})
		} else if m.Absent {
			c.add(Finding{code: codeMemberExpected, Member: m.Node, Kind: Redundancy, Evidence: m.Node + " is expected back", Remedy: removeIfGone(m)})
		}
	}
	note := func(code Code, name string, members []string, evidence, remedy string) {
		f := Finding{code: code, Map: name, Kind: Redundancy, Evidence: "map " + name + ": " + evidence, Remedy: remedy}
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
		note(codeMapUnconfigured, name, without[name], phrase.Some(without[name])+have+" no map of this name",
			"load its program there, or give it the same name in --map on all members. If it is not for them, name those that are to have it: members=NODE in --map")
	}
	for _, name := range slices.Sorted(maps.Keys(unkept)) {
		note(codeNoBackup, name, unkept[name], "no other member keeps what "+phrase.Some(unkept[name])+" writes",
			"leave direction=send out there, and see whether 'mapgossip agent --check' there can write to the map; or set direction=receive on a host that writes nothing")
	}
	for _, name := range slices.Sorted(maps.Keys(inactive)) {
		note(codeNoActiveHost, name, nil, "no host is active", "run 'mapgossip takeover' on the one that has the address, and see why keepalived did not")
	}
	for _, name := range slices.Sorted(maps.Keys(rivals)) {
		note(codeSeveralActive, name, rivals[name], "more than one host is active ("+phrase.Some(rivals[name])+")",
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
func isFull(m status.MapStatus) bool {
	shape := mapwatch.Shape{Type: m.Type}
	return !shape.IsArray() && !shape.Evicts() && m.PendingApply+m.Held == 0 && m.MaxEntries > 0 && m.Entries >= m.MaxEntries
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
