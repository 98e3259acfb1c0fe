package gossip

import (
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/gossip/internal/antientropy"
)

// A comparison of two members' maps is evidence that they are in sync, and normally counts for proofAge. A command that
// has just written needs a later comparison, and asks for that here. The members that this one exchanges with are
// compared at once. In a large cluster, the request also travels in this member's summary. Each member then compares
// its own neighbours, and sends the results in a new summary. So no member contacts more than its neighbours.

// Outdated returns the maps of the other living members whose evidence began before since, by Member.Name.
// since is a time of Config.Boot. Outdated starts to renew that evidence, and does not wait.
func (c *Cluster) Outdated(since int64) map[string][]string {
	outdated, direct, distant := c.proofs.olderThan(since)
	for _, p := range direct {
		c.queries.renew(p)
	}
	if distant {
		c.relay.wanted.Store(max(c.relay.wanted.Load(), since))
	}
	return outdated
}

// olderThan returns the result of Cluster.Outdated, the direct members in it, and whether it has others.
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

// renew makes the member's entries equal to ours and polls it, in the background. It does nothing while that runs.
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

// serveRenewal compares the neighbours once after a request, and reports whether a summary is due. It is due when all
// of them were compared, or after a proof period, so that a neighbour that hangs delays no other evidence.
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

// hurry makes this member poll all its neighbours in each tick for a proof period. Summaries travel with polls, and at
// the usual pace the answers to a request would wait for a whole round at each hop.
func (re *relay) hurry(now int64) { re.hurryUntil.Store(now + int64(re.cfg.proofPeriod())) }

// ticksPerPoll returns the number of ticks within which this member polls each neighbour.
func (re *relay) ticksPerPoll(t topology) int {
	if re.cfg.Boot() < re.hurryUntil.Load() {
		return 1
	}
	return t.pollRounds * ticksPerRound
}
