package gossip

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip/wire"
	"golang.org/x/sync/semaphore"
)

const (
	// With a window full of unacknowledged bytes, sending waits. A frame counts as at
	// least frameCost, so that the number of small ones is bounded too.
	rumorWindow   = 2 << 20
	sessionWindow = 1 << 20
	frameCost     = 16 << 10
)

var errStalled = errors.New("the member acknowledges nothing")

// peer is what serves one other member for as long as memberlist takes it for alive: its
// queues, what is on its way to it, and the sessions with it.
type peer struct {
	*env
	net     *endpoint
	replica Replica
	maps    *localMaps
	rounds  *rounds

	wire.Meta
	name   string // in memberlist
	addr   string
	node   *memberlist.Node // our copy
	ctx    context.Context  // ends when the member is gone
	cancel context.CancelFunc
	out    outbox
	in     *inbox // entries that it sent
	asked  *inbox // all else that it sent

	spreader, merger, answerer, announcer, prober worker // see spread, receiveFrom, announce and probe

	// Only spreader uses these.
	flushed  time.Time     // when out was last flushed
	coalesce time.Duration // until the next flush at least

	slack      *slack        // passed on to the next peer of the member
	rtt        atomic.Int64  // ns, 0: not known
	tried      atomic.Int64  // Unix ns: when an exchange with it last began
	unanswered atomic.Int64  // Config.Boot of the first question for its digests since its last answer; 0: none
	proofAsked atomic.Int64  // Config.Boot when it was last asked what its maps hold; see in_sync.go
	earlier    atomic.Bool   // it is of a version that does not know wire.AskRoster
	announced  atomic.Uint64 // the wire.Capabilities that it has announced; see capabilities
	askedPast  atomic.Bool   // see askPast
	exchanging chan struct{} // holds a token while an exchange with it runs
	asking     chan struct{} // holds a token for each ask of it that is under way
	answering  atomic.Int32  // its asks that are being answered
	knows      uint64        // localMaps.changes as of this member's latest report that it answered; under the guard

	tickets        tickets     // for its commands
	refusedCommand atomic.Bool // see admit

	flights flights
	look    *time.Timer         // wakes spreader to look after flights
	looking atomic.Bool         // look fires within patience, so sendNow need not set it
	window  *semaphore.Weighted // of what is in flight of rumors
	moves   atomic.Uint64       // odd while spreader moves slots between out and flights

	mu       sync.Mutex
	stalled  bool // it acknowledges nothing: nothing is queued until it is heard
	missed   bool // rumors were dropped: anti-entropy is due
	due      exchangeState
	goodbye  bool // it said that it leaves
	sessions map[*localMap]*session
}

func (di *dispatcher) newPeer(m wire.Meta, node memberlist.Node) *peer {
	p := &peer{
		env: di.env, net: di.net, replica: di.replica, maps: di.maps, rounds: di.rounds,

		Meta:       m,
		name:       m.Name(),
		addr:       node.Address(),
		node:       &node,
		slack:      new(slack),
		in:         newInbox(di.maps.inboxLimit(), &di.inboxBytes),
		asked:      newInbox(di.maps.inboxLimit(), &di.inboxBytes),
		exchanging: make(chan struct{}, 1),
		asking:     make(chan struct{}, maxAnswering),
		flights:    flights{bySeq: make(map[uint64]*flight)},
		window:     semaphore.NewWeighted(rumorWindow),
		sessions:   make(map[*localMap]*session),
	}
	p.ctx, p.cancel = context.WithCancel(di.life.ctx)
	p.spreader = worker{launch: di.life.launch, work: p.spread}
	p.look = time.AfterFunc(resendAfter, func() {
		p.looking.Store(false)
		p.spreader.wake()
	})
	p.merger = worker{launch: di.life.launch, work: func() { di.receiveFrom(p, p.in) }}
	p.answerer = worker{launch: di.life.launch, work: func() { di.receiveFrom(p, p.asked) }}
	p.announcer = worker{launch: di.life.launch, work: func() { di.antiEntropy.announce(p) }}
	p.prober = worker{launch: di.life.launch, work: func() { di.antiEntropy.probe(p) }}
	return p
}

// end ends what serves the member: it is gone.
func (p *peer) end() {
	p.cancel()
	p.in.discard()
	p.asked.discard()
}

// frameWeight returns how much of a window a frame takes.
func frameWeight(frame, window int) int64 {
	return int64(min(max(frame, frameCost), window))
}

// idle reports whether nothing waits and all that was sent was acknowledged.
func (p *peer) idle() bool {
	before := p.moves.Load()
	return before%2 == 0 && p.flights.none() && p.out.len() == 0 && p.moves.Load() == before
}

// stall drops what waits for the member, and returns how many rumors that were.
func (p *peer) stall() int {
	p.mu.Lock()
	for _, s := range p.sessions {
		s.cancel(errStalled) // its credit comes back without a merge
	}
	p.stalled, p.missed = true, true
	p.mu.Unlock()
	p.flights.drop()
	return p.out.clear()
}

// heard ends a stall and reports whether there was one.
func (p *peer) heard() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	was := p.stalled
	p.stalled = false
	return was
}

func (p *peer) isStalled() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.stalled
}

// offer queues slots of a map. If the member is stalled, it drops and counts them.
func (p *peer) offer(lane int, local *localMap, slots []crdt.Slot, resend bool) {
	if p.isStalled() {
		p.counters.rumorsDropped.Add(uint64(len(slots)))
		return
	}
	p.out.put(lane, local, slots, resend)
	p.spreader.wake()
}

// setMissed notes whether rumors for this member were dropped.
func (p *peer) setMissed(missed bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.missed = missed
}

func (p *peer) hasMissed() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.missed
}

func (p *peer) saidGoodbye() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.goodbye
}
