package gossip

import "github.com/mapgossip/mapgossip/gossip/wire"

// Readiness never takes the last usable hosts out of service. Two rules follow: the last member of
// a cluster is ready after a restart although no seed answers, and a host with a full map is ready
// unless another host can replace it.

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

// Replaceable reports whether another member can take the traffic of this host, whose kernel map is
// missing entries. Such a member is alive, has finished its initial sync, is not on standby for the
// map, and misses no entry in any map.
//
// A host that may carry traffic trusts only answers to queries sent after its own map began to miss
// entries. Otherwise a flood that fills all maps would make all hosts rely on each other until
// their next queries.
func (c *Cluster) Replaceable(mapName string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	m := c.maps.find(mapName)
	return m != nil && len(c.members.peersWhere(func(r *member) bool { return r.evidence.polled >= m.shortSince && r.replaces(m) })) > 0
}

// pollReplacementsLocked refreshes what is known about the members that could take this host's
// traffic for the map. Load balancers probe readiness more often than the periodic polls run, so
// those polls alone would leave the answer outdated.
func (c *Cluster) pollReplacementsLocked(m *localMap) {
	now := c.cfg.Boot()
	if now < c.readiness.nextPoll || !c.life.running.Load() || c.life.closed {
		return
	}
	peers := c.members.preferDirect(func(r *member) bool { return r.replaces(m) || r.shares(m) && !r.filled(m) })
	for _, p := range peers[:min(len(peers), proofFanout)] {
		c.readiness.nextPoll = now + int64(leastProof/asksPerProof)
		if !c.members.of(p).filled(m) {
			p.sync.Request() // Only an exchange can show that the member has finished its initial sync.
		}
		c.life.launch(func() { _ = c.queries.askHoldings(p) }) // proofLoop logs a member that does not answer.
	}
}
