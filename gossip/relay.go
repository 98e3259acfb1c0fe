package gossip

import (
	"cmp"
	"context"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/mapgossip/mapgossip/gossip/internal/overlay"
	"github.com/mapgossip/mapgossip/gossip/internal/swim"
	"github.com/mapgossip/mapgossip/gossip/internal/worker"
	"github.com/mapgossip/mapgossip/internal/sched/random"
	"github.com/mapgossip/mapgossip/internal/wire"
)

const (
	// ticksPerRound is the number of relay ticks in one round of polls. Polling all neighbours can
	// take several rounds; see members.pollRounds.
	ticksPerRound = 3
	// repairsPerTick is how many repairs a healthy host may start in a tick. Each point of
	// memberlist's health score halves the number, up to maxHalvings times.
	repairsPerTick = 8
	maxHalvings    = 4
	// Evidence that a member is in sync stays valid for proofAge. In that time, a member renews its
	// summary renewalsPerProof times, and evaluates the chains of comparisons inferencesPerProof
	// times. proofAge grows with the cluster, so the work per second does not.
	renewalsPerProof   = 4
	inferencesPerProof = 20
	// distantIdle is how long an unused connection to a member that is not a neighbour stays open.
	distantIdle = 5 * time.Second
)

// relay polls this member's neighbours in a large cluster, and exchanges summaries with them. It
// sleeps while the cluster is small.
type relay struct {
	*env
	life      *lifecycle
	net       *endpoint
	maps      *localMaps
	roster    *roster
	reports   *reports
	summaries *summaries
	resolver  *resolver
	queries   *queries
	grown     <-chan struct{} // grown signals that the cluster has become large.

	topology atomic.Pointer[topology]
	// wanted is the latest Config.Boot time after which a caller of Cluster.Outdated needed evidence of
	// being in sync, and found only older evidence about a member that is not a neighbour.
	wanted atomic.Int64
	// hurryUntil is the Config.Boot time until which polls run faster, to collect the answers to a
	// renewal request.
	hurryUntil atomic.Int64
	// asked and renewing are when this member last requested a renewal of evidence, and began to
	// serve one. Only summarize uses them.
	asked, renewing int64
	published       publication // Only summarize uses published, inferred and news.
	inferred        int64
	news            bool             // A summary that may change who counts as in sync has arrived since the last inferAll.
	recent          []overlay.Record // Only repairMembership uses recent and recentSeq.
	recentSeq       uint64
}

// publication describes this member's latest summary.
type publication struct {
	member uint64
	urgent string // urgent is the result of summaries.urgentPart.
	at     int64  // at is a Config.Boot time, with jitter.
}

func (re *relay) run() {
	tick := min(swim.ProbeInterval, re.cfg.proofPeriod()/(asksPerProof*ticksPerRound))
	// These jobs have their own goroutines, because they wait for the event loop and for the network.
	summarizer := worker.Worker{Launch: re.life.launch, Work: re.summarize}
	repairer := worker.Worker{Launch: re.life.launch, Work: re.repairMembership}
	re.topology.Store(new(topology))
	for re.life.await(re.grown) {
		// The rate limit on repairs stays in force for reapTime after the cluster has become small,
		// because a large cluster looks small to an overloaded member that has lost most other members.
		for n, lastLarge := 0, time.Now(); time.Since(lastLarge) < reapTime; n++ {
			if !worker.Pause(re.life.ctx, re.net.untilBeat(tick)) {
				return
			}
			re.budget.SetSpacing((tick / repairsPerTick) << min(re.net.lateness(), maxHalvings))
			t, unlisted := re.roster.reviewTopology(*re.topology.Load())
			re.topology.Store(&t)
			if !t.large {
				continue
			}
			lastLarge = time.Now()
			if unlisted { // The seeds are resolved now, because the neighbour may die and leave DNS before the next join round.
				re.life.launch(re.resolver.resolveSeeds)
			}
			summarizer.Wake()
			re.pollSome(slices.Clone(t.neighbours), re.ticksPerPoll(t))
			if n%ticksPerRound == 0 {
				repairer.Wake()
				re.closeDistant()
			}
		}
		re.budget.SetSpacing(0)
		re.summaries.table.Expire(math.MaxInt64)
	}
}

// pollSome polls the neighbours that have waited longest. It starts enough polls to reach every
// neighbour within the given number of ticks.
func (re *relay) pollSome(neighbours []*peer, ticks int) {
	slices.SortFunc(neighbours, func(a, b *peer) int { return cmp.Compare(a.poll.last.Load(), b.poll.last.Load()) })
	for _, p := range neighbours[:(len(neighbours)+ticks-1)/ticks] {
		p.poll.last.Store(re.cfg.Boot())
		if p.poll.relaying.Swap(true) {
			continue
		}
		re.life.launch(func() {
			defer p.poll.relaying.Store(false)
			// The poll comes first, so that the names of dead members travel at least as fast as
			// summaries.
			if re.budget.Wait(p.ctx) && re.queries.poll(p) {
				re.pull(p)
			}
		})
	}
}

// pull fetches the summaries that are new at a neighbour.
func (re *relay) pull(p *peer) {
	err := re.summaries.table.Pull(&p.poll.cursor, re.cfg.Boot(), func(ask wire.SummariesAsk) (wire.Summaries, error) {
		body, err := p.rpc.Poll(p.ctx, wire.AskSummaries, func(stream bool) []byte {
			ask.Stream = stream
			return ask.Encode()
		})
		if err != nil {
			return wire.Summaries{}, err
		}
		return wire.DecodeSummaries(body)
	})
	if err != nil {
		re.log.Debug("member does not relay summaries", "member", p.Node, "error", err)
	}
}

func (re *relay) replySummaries(_ context.Context, _ *peer, body []byte) ([]byte, error) {
	ask, err := wire.DecodeSummariesAsk(body)
	if err != nil {
		return nil, err
	}
	return re.summaries.table.Answer(ask, re.cfg.Boot()).Encode(), nil
}

// summarize evaluates the summaries of other members, and publishes this member's summary if one is
// due. A member whose event loop stalls publishes nothing, so the evidence that it is in sync
// expires everywhere.
func (re *relay) summarize() {
	now := re.cfg.Boot()
	t := re.topology.Load()
	self := overlay.ID(re.net.me().name)
	held, err := re.queries.holdings(re.life.ctx)
	if err != nil || !t.large {
		return
	}
	re.summaries.table.Expire(now - int64(t.proofAge))
	re.news = re.summaries.applyNew(held) || re.news
	awaited := re.asked != 0 && !re.cfg.isOverdue(time.Duration(now-re.asked)) // A command waits for the answers.
	if since := time.Duration(now - re.inferred); awaited || since >= t.proofAge/inferencesPerProof || re.news && since >= re.cfg.proofPeriod()/2 {
		re.inferred = now
		re.news = false
		re.summaries.inferAll(self, held)
	}
	s := re.summaries.own(held, t.neighbours, now)
	last := re.published
	renewal := t.proofAge / renewalsPerProof
	urgent := re.summaries.urgentPart(s)
	served := re.serveRenewal(now)
	// Anybody can query the status, so this member requests a cluster-wide renewal at most once per
	// proofPeriod.
	if re.wanted.Load() > re.asked && time.Duration(now-re.asked) >= re.cfg.proofPeriod() {
		re.asked = now
		served = true
		re.hurry(now)
	}
	// The request for renewal is repeated for a while, because this summary may overtake the first
	// one that carried it.
	s.Renew = re.asked != 0 && time.Duration(now-re.asked) < re.cfg.proofPeriod()
	if served || urgent != last.urgent || self != last.member || time.Duration(now-last.at) >= renewal {
		// Every chain of comparisons to a distant member begins with this member's own comparisons.
		// If those may have changed, the chains must be evaluated again.
		re.news = re.news || urgent != last.urgent
		re.published = publication{self, urgent, now - int64(random.Duration(re.random, renewal/4))}
		re.summaries.table.Put(wire.SummaryID{Member: self, Version: s.State.Order}, now, s.Encode())
	}
}

// repairMembership does a push/pull with a neighbour if summaries show that this member has missed
// a membership update. It examines the summaries of the previous round, because an update may be
// slower than a summary. An overloaded host skips the repair, because its push/pull would make the
// neighbour suspect every member that the host has lost.
func (re *relay) repairMembership() {
	if re.net.lateness() > 0 {
		return
	}
	missed := re.summaries.showMissedMember(re.recent)
	re.recent, re.recentSeq = re.summaries.table.Since(re.recentSeq)
	if neighbours := re.topology.Load().neighbours; missed && len(neighbours) > 0 && !re.life.leaving.Load() && re.budget.Wait(re.life.ctx) {
		re.net.pushPull(neighbours[re.random.IntN(len(neighbours))])
	}
}

// closeDistant closes idle connections, except to direct members and to the receivers of rumors.
// Otherwise a seed would keep a connection from every member that has joined within minutes.
func (re *relay) closeDistant() {
	if re.net.transport == nil {
		return
	}
	keep := make(map[string]bool)
	for _, p := range re.roster.directPeers() {
		keep[p.addr] = true
	}
	for _, m := range re.maps.all() {
		for _, addr := range re.reports.routeOf(m).Addrs() {
			keep[addr] = true
		}
	}
	re.net.transport.CloseIdle(distantIdle, keep)
}
