package gossip

import (
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/gossip/internal/antientropy"
)

// A comparison of two members' maps is evidence that they are in sync, and normally counts for
// proofAge. A command that has just written needs evidence from after its write, and requests a
// renewal through this file. The members that this member polls directly are compared at once. In a
// large cluster, the request also travels in this member's summary. Each member then compares its
// own neighbours, and publishes the results in a new summary. So no member contacts more than its
// neighbours.

// Outdated returns, by Member.Name, the maps that have not been proven in sync with a living member
// since the given Config.Boot time. It starts new comparisons for these members, and does not wait
// for them.
func (c *Cluster) Outdated(since int64) map[string][]string {
	since += bootOffset
	outdated, direct, distant := c.proofs.olderThan(since)
	for _, p := range direct {
		c.queries.renew(p)
	}
	if distant {
		c.relay.wanted.Store(max(c.relay.wanted.Load(), since))
	}
	return outdated
}

// olderThan computes the result of Cluster.Outdated. direct lists the outdated members that this
// member polls itself, and distant reports whether any other member is outdated.
func (pr *proofs) olderThan(since int64) (outdated map[string][]string, direct []*peer, distant bool) {
	pr.mu.Lock()
	defer pr.mu.Unlock()
	outdated = make(map[string][]string)
	for _, r := range pr.members.byName {
		if r.peer == nil {
			continue
		}
		for _, m := range pr.maps.all() {
			if r.takes(m) && min(r.evidence.polled, r.evidence.equal[m.Name].at) < since {
				outdated[r.name] = append(outdated[r.name], m.Name)
			}
		}
		slices.Sort(outdated[r.name])
		if outdated[r.name] != nil && pr.members.direct(r) {
			direct = append(direct, r.peer)
		} else if outdated[r.name] != nil {
			distant = true
		}
	}
	return outdated, direct, distant
}

// renew runs anti-entropy with a member and then polls it, in the background. It does nothing if a
// renewal with that member is already running.
func (q *queries) renew(p *peer) {
	if p.poll.renewing.Swap(true) {
		return
	}
	q.life.launch(func() {
		defer p.poll.renewing.Store(false)
		err := p.sync.Exchange(p.ctx, antientropy.Immediate)
		if err == nil {
			err = q.askHoldings(p)
		}
		if err != nil {
			q.log.Debug("evidence not renewed", "member", p.Node, "error", err)
		}
	})
}

// serveRenewal serves a request for fresh evidence by comparing maps with each neighbour once. It
// reports whether a new summary is due: when all neighbours were compared, or after proofPeriod, so
// that a hung neighbour does not delay the other results.
func (re *relay) serveRenewal(now int64) (due bool) {
	if re.renewing == 0 {
		if !re.summaries.requested.Swap(false) {
			return false
		}
		re.renewing = now
		re.hurry(now)
	}
	_, direct, _ := re.queries.proofs.olderThan(re.renewing)
	if len(direct) == 0 || time.Duration(now-re.renewing) > re.cfg.proofPeriod() {
		re.renewing = 0
		return true
	}
	for _, p := range direct {
		re.queries.renew(p)
	}
	return false
}

// hurry makes this member poll all its neighbours in every tick, for one proofPeriod. Summaries
// travel with polls, so at the usual pace the answers to a renewal request would wait a whole round
// at each hop.
func (re *relay) hurry(now int64) { re.hurryUntil.Store(now + int64(re.cfg.proofPeriod())) }

// ticksPerPoll returns the number of ticks within which this member polls each neighbour.
func (re *relay) ticksPerPoll(t topology) int {
	if re.cfg.Boot() < re.hurryUntil.Load() {
		return 1
	}
	return t.pollRounds * ticksPerRound
}
