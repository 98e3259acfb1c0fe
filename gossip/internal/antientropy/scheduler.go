package antientropy

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mapgossip/mapgossip/gossip/internal/rpc"
	"github.com/mapgossip/mapgossip/gossip/internal/worker"
	"github.com/mapgossip/mapgossip/internal/sched/random"
	"github.com/mapgossip/mapgossip/internal/wire"
	"golang.org/x/sync/semaphore"
)

const (
	// Workers is how many requested exchanges run at once. Slow members share one more worker.
	Workers = 4
	// MaxInbound limits the sessions that this member serves for others: see Scheduler.Inbound.
	MaxInbound = 16
	// queueLength limits the members that wait for a worker.
	queueLength = 256
	// eagerInterval is the time between two exchanges while entries are known to be missing.
	eagerInterval = time.Second
	// maxAnnounceDelay caps the backoff of announcements to a member that does not reply.
	maxAnnounceDelay = 10 * time.Second
)

// Config connects a Scheduler to its member.
type Config struct {
	Host Host
	// Interval is the average time between two exchanges with a random member.
	Interval time.Duration
	// Admit waits until background work may start. It returns false if ctx ends first.
	Admit func(ctx context.Context) bool
	// Boot is a monotonic clock, in nanoseconds.
	Boot func() int64
	// Launch starts a goroutine, unless the member is closed.
	Launch func(func()) bool
	// Random must be safe for concurrent use.
	Random *rand.Rand
	Log    *slog.Logger
}

// Scheduler starts and limits the background work of anti-entropy. Safe for concurrent use.
type Scheduler struct {
	// Inbound limits the members that this member serves to MaxInbound, and Concurrent their further
	// sessions. So slow members with many maps take no place from another member. A session beyond
	// these limits is refused.
	Inbound, Concurrent *semaphore.Weighted

	cfg      Config
	due      chan *Peer
	dueSlow  chan *Peer   // dueSlow is a separate queue, so that overloaded members cannot occupy all workers.
	filling  claims       // filling has the chains whose initial sync runs, because a second one would fetch the same entries.
	deferred atomic.Int32 // deferred counts the consecutive repairs that were postponed for rumors in flight.

	exchanges, failures, sessions atomic.Uint64
}

// New returns a Scheduler. Requested exchanges wait until Start.
func New(cfg Config) *Scheduler {
	return &Scheduler{Inbound: semaphore.NewWeighted(MaxInbound), Concurrent: semaphore.NewWeighted(MaxInbound), cfg: cfg,
		due: make(chan *Peer, queueLength), dueSlow: make(chan *Peer, queueLength)}
}

// Stats has the counters of a Scheduler.
type Stats struct {
	Exchanges uint64 // Exchanges counts the exchanges that this member has started.
	Failures  uint64 // Failures counts the exchanges that ended with an error.
	Sessions  uint64 // Sessions counts initiated and served sessions.
}

// Stats returns the current counters.
func (s *Scheduler) Stats() Stats {
	return Stats{s.exchanges.Load(), s.failures.Load(), s.sessions.Load()}
}

// Start launches the periodic rounds and the workers, which run until ctx ends.
func (s *Scheduler) Start(ctx context.Context) {
	s.cfg.Launch(func() {
		for worker.Pause(ctx, s.untilRound()) {
			s.round()
		}
	})
	for range Workers {
		s.cfg.Launch(func() { s.work(ctx, s.due) })
	}
	s.cfg.Launch(func() { s.work(ctx, s.dueSlow) })
}

// untilRound returns the delay before the next round, with 10 % of jitter. The delay is short while
// this member is joining or an initial sync is pending.
func (s *Scheduler) untilRound() time.Duration {
	interval := s.cfg.Interval
	if !s.cfg.Host.Ready() || len(s.cfg.Host.FillSources()) > 0 {
		interval = min(interval, eagerInterval)
	}
	return s.cfg.Host.Align(interval - interval/10 + random.Duration(s.cfg.Random, interval/5+1))
}

// round requests exchanges with one random member, with a source for each map that needs its
// initial sync, and with all members that missed rumors.
func (s *Scheduler) round() {
	if partners := s.cfg.Host.Partners(); len(partners) > 0 {
		partners[s.cfg.Random.IntN(len(partners))].Request()
	}
	for _, p := range s.cfg.Host.FillSources() {
		p.Request()
	}
	for _, p := range s.cfg.Host.Peers() {
		if p.missed.Load() {
			p.Request()
		}
	}
}

// work runs the exchanges of a queue, one at a time.
func (s *Scheduler) work(ctx context.Context, queue <-chan *Peer) {
	for {
		select {
		case <-ctx.Done():
			return
		case p := <-queue:
			if p.ctx.Err() != nil || !s.cfg.Admit(p.ctx) {
				continue
			}
			p.swapRequest(requestRunning)
			mode := Immediate
			if s.cfg.Host.Ready() {
				mode = Background
			}
			if err := p.Exchange(ctx, mode); err != nil {
				s.cfg.Log.Debug("exchange not complete", "member", p.member.Node, "addr", p.member.Addr, "error", err)
				p.member.Link.Diagnose()
			}
			if p.swapRequest(requestNone) == requestRepeated {
				p.Request()
			}
		}
	}
}

// requestState tracks a requested exchange, so that one member never occupies two workers.
type requestState uint8

const (
	requestNone requestState = iota
	requestQueued
	requestRunning
	requestRepeated // Another request has arrived while the exchange runs.
)

// Peer holds the state of anti-entropy with one living member. Safe for concurrent use.
type Peer struct {
	scheduler *Scheduler
	ctx       context.Context
	member    Member

	announcer, prober worker.Worker // Each member has its own workers, so that a hanging member delays no other.

	replies      rpc.Pending[wire.State]
	exchanging   chan struct{} // exchanging holds a token while an exchange runs.
	lastExchange atomic.Int64  // lastExchange is the start of the latest exchange, in Unix nanoseconds.
	unanswered   atomic.Int64  // unanswered is the Config.Boot time of the first query since the member's last reply, or 0.
	lastReply    atomic.Uint64 // lastReply is the nonce of the latest reply, because a repeated query can get two.
	missed       atomic.Bool   // Rumors were lost, and no exchange has repaired that yet.

	mu       sync.Mutex
	request  requestState
	sessions map[Map]*driver
}

// NewPeer returns the state for one member. ctx must end when that member is gone.
func (s *Scheduler) NewPeer(ctx context.Context, m Member) *Peer {
	p := &Peer{scheduler: s, ctx: ctx, member: m, exchanging: make(chan struct{}, 1), sessions: make(map[Map]*driver)}
	p.announcer = worker.Worker{Launch: s.cfg.Launch, Work: p.announce}
	p.prober = worker.Worker{Launch: s.cfg.Launch, Work: p.probe}
	return p
}

// Request schedules an exchange that begins after the call. It never blocks: if the queue is full,
// the request is dropped, and the periodic rounds catch up.
func (p *Peer) Request() {
	queue := p.scheduler.due
	if p.member.Slack.Slow() {
		queue = p.scheduler.dueSlow
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	switch p.request {
	case requestRunning:
		p.request = requestRepeated
	case requestNone:
		select {
		case queue <- p:
			p.request = requestQueued
		default:
		}
	}
}

func (p *Peer) swapRequest(next requestState) (previous requestState) {
	p.mu.Lock()
	defer p.mu.Unlock()
	previous, p.request = p.request, next
	return previous
}

// Announce sends the list of local maps to the member in the background, and retries until the
// member replies.
func (p *Peer) Announce() { p.announcer.Wake() }

func (p *Peer) announce() {
	cfg := &p.scheduler.cfg
	for delay := eagerInterval; cfg.Host.Running() && !p.member.Digests.Announced() && cfg.Admit(p.ctx); {
		differ, _, err := p.CompareDigests(p.ctx)
		if err == nil {
			if len(differ) > 0 {
				p.Request()
			}
			continue
		}
		cfg.Log.Debug("maps not announced", "member", p.member.Node, "addr", p.member.Addr, "error", err)
		// The member may have replied although the comparison failed.
		if p.member.Digests.Announced() || !worker.Pause(p.ctx, delay) {
			return
		}
		delay = min(2*delay, maxAnnounceDelay)
	}
}

// Probe compares digests in the background, without repair. Probes run one at a time, so that they
// do not pile up at a busy host.
func (p *Peer) Probe() { p.prober.Wake() }

func (p *Peer) probe() {
	if _, _, err := p.CompareDigests(p.ctx); err != nil {
		p.scheduler.cfg.Log.Debug("member does not send its digests", "member", p.member.Node, "error", err)
	}
}

// RumorsLost records that entries were lost between the two members. Every round then requests an
// exchange until one succeeds.
func (p *Peer) RumorsLost() { p.missed.Store(true) }

// RumorsStalled is RumorsLost for a member that has stopped acknowledging. It also fails the open
// sessions.
func (p *Peer) RumorsStalled() {
	p.RumorsLost()
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, d := range p.sessions {
		d.cancel(errors.New("the member acknowledges nothing"))
	}
}

// RumorsDrained requests an exchange at once if rumors were lost, unless an exchange began within
// eagerInterval.
func (p *Peer) RumorsDrained() {
	if p.missed.Load() && time.Since(time.Unix(0, p.lastExchange.Load())) >= eagerInterval {
		p.Request()
	}
}
