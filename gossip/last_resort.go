package gossip

import (
	"slices"

	"github.com/mapgossip/mapgossip/internal/wire"
)

// Readiness never takes the last usable hosts out of service. Two rules follow: the last member of
// a cluster is ready after a restart although no seed answers, and a host with a full map is ready
// unless at least half of the hosts can replace it.

// isLastLocked reports whether this member is the last one of its cluster: it has finished its initial
// sync and has no peers, or it was in that state when it stopped and has met no member since.
func (rd *readiness) isLastLocked() bool {
	if !rd.isReady() || !rd.maps.allFilled() {
		return rd.wasLast && rd.members.met.IsZero()
	}
	return len(rd.members.peers()) == 0
}

// survivesLocked reports whether this member has restarted and is the only remaining member of its
// cluster.
func (rd *readiness) survivesLocked() bool {
	if !rd.maps.filledBefore || rd.identity.Stage < wire.Forming || len(rd.members.peers()) > 0 || !rd.contacts.deserted() {
		return false
	}
	if rd.isLastLocked() {
		return true
	}
	// The wait counts from this agent's start, because its own downtime says nothing about the
	// other members.
	waited := rd.cfg.Boot()-rd.openedAt > int64(rd.cfg.ForgetAfter)
	for _, r := range rd.members.missed() {
		if rd.members.awaits(r) || !r.removed && !waited {
			return false
		}
	}
	return true
}

// ReachesMost reports whether the living members, this one included, outnumber the dead ones that are
// expected back. Otherwise this member may be the one that is cut off.
func (c *Cluster) ReachesMost() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	dead, _ := c.members.awaited()
	return len(dead) == 0 || len(c.members.peers()) >= len(dead)
}

// HalfComplete reports whether at least half of the living members of a map, this one included, are
// other members that have filled the map and lack nothing of it.
func (c *Cluster) HalfComplete(mapName string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.halfCompleteLocked(mapName)
}

// halfCompleteLocked is HalfComplete. If entries wait for this host's map, the members that it polls must have
// answered since. Otherwise a flood that fills all maps would make all hosts rely on each other.
func (c *Cluster) halfCompleteLocked(mapName string) bool {
	var since int64
	if m := c.maps.find(mapName); m != nil && m.missing.Waiting > 0 {
		since = m.shortSince
		c.pollReplacementsLocked(m)
	}
	living, complete, confirmed := 1, 0, 0
	for _, r := range c.members.peersWhere(func(r *member) bool { return r.state == StateAlive }) {
		member := c.members.of(r)
		theirs, has := member.report.maps[mapName]
		lacks := slices.Contains(member.report.lacking, mapName)
		if (!has && !lacks) || member.report.parts[mapName].Deaf {
			continue
		}
		living++
		if missing := member.evidence.missing[mapName]; lacks || !theirs.Filled || missing.Waiting+missing.Evicted > 0 {
			continue
		}
		complete++
		if member.evidence.polled >= since {
			confirmed++
		}
	}
	half := (living + 1) / 2
	return complete >= half && confirmed >= min(half, proofFanout)
}

// Replaceable reports whether other members can take the traffic of this host, whose kernel map is
// missing entries. That needs HalfComplete, and a member that is alive, has finished its initial sync,
// is not on standby for the map, and has lately answered that it misses no entry in any map.
func (c *Cluster) Replaceable(mapName string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	m := c.maps.find(mapName)
	if m == nil || !c.halfCompleteLocked(mapName) {
		return false
	}
	return len(c.members.peersWhere(func(r *member) bool { return r.evidence.polled >= m.shortSince && r.replaces(m) })) > 0
}

// pollReplacementsLocked refreshes what is known about the members that could take this host's
// traffic for the map. Load balancers probe readiness more often than the periodic polls run, so
// those polls alone would leave the answer outdated.
func (c *Cluster) pollReplacementsLocked(m *localMap) {
	now := c.cfg.Boot()
	if now < c.readiness.nextPoll || !c.life.running.Load() || c.life.closed {
		return
	}
	peers := c.members.preferDirect(func(r *member) bool {
		missing := r.evidence.missing[m.Name]
		return r.shares(m) && (!r.filled(m) || missing.Waiting+missing.Evicted == 0)
	})
	for _, p := range peers[:min(len(peers), proofFanout)] {
		c.readiness.nextPoll = now + int64(leastProof/asksPerProof)
		if !c.members.of(p).filled(m) {
			p.sync.Request() // Only an exchange can show that the member has finished its initial sync.
		}
		c.life.launch(func() { _ = c.queries.askHoldings(p) }) // proofLoop logs a member that does not answer.
	}
}
