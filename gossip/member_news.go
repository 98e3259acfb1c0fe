package gossip

import (
	"cmp"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/gossip/internal/swim"
	"github.com/mapgossip/mapgossip/gossip/internal/worker"
	"github.com/mapgossip/mapgossip/internal/random"
)

const (
	// memberlist sends each piece of news swim.RetransmitLimit times. This member pings
	// newsPings others each newsPause until that has happened.
	newsPings = 3
	newsPause = 100 * time.Millisecond
	// A large cluster has updates much of the time, and collects more of them in one ping.
	largeNewsPause = time.Second

	// A member that met another one compares all that it knows of membership with
	// newsRounds others: the first within newsFirst, the next ones newsMin to newsMax
	// apart. In a larger cluster about newsMembers members do so.
	newsRounds  = 3
	newsFirst   = 200 * time.Millisecond
	newsMin     = 500 * time.Millisecond
	newsMax     = 2 * time.Second
	newsMembers = 16
)

// broadcaster speeds up the spread of membership updates.
type broadcaster struct {
	*env
	life    *lifecycle
	net     *endpoint
	members *members
	roster  *roster
}

// tellNews has news of membership travel at once. memberlist looks for some every 5 seconds only:
// looking as often as news should travel was most of what an idle host woke up for. But
// each ping carries news, too.
func (b *broadcaster) tellNews() {
	unanswered := make(chan struct{}, 2*newsPings)
	for left := 0; ; left -= b.pingSome(unanswered) {
		if left <= 0 {
			if !b.life.await(b.members.updates) {
				return
			}
			left = b.pingSuccessor(unanswered)
		}
		pause := newsPause
		if b.members.large.Load() {
			pause = b.net.untilBeat(largeNewsPause)
		}
		if !worker.Pause(b.life.ctx, pause) {
			return
		}
		select {
		case <-b.members.updates:
			left = b.pingSuccessor(unanswered)
		default:
		}
	}
}

// pingSuccessor sends a new update to the next member on the ring of names, before answers to pings use up its
// retransmits. Random pings alone miss a member with about one update in a hundred. It returns the retransmit limit.
func (b *broadcaster) pingSuccessor(unanswered chan struct{}) int {
	self, peers := b.cfg.Node, b.roster.peers()
	if len(peers) > newsPings { // else pingSome reaches all
		b.ping(slices.MinFunc(peers, func(p, q *peer) int {
			return cmp.Or(cmp.Compare(self, p.Node)-cmp.Compare(self, q.Node), cmp.Compare(p.Node, q.Node)) // names after self come first
		}), unanswered)
	}
	return swim.RetransmitLimit(len(peers) + 1)
}

// pingSome pings newsPings random members, and returns how many: 1 at least.
func (b *broadcaster) pingSome(unanswered chan struct{}) int {
	peers := b.roster.peers()
	b.random.Shuffle(len(peers), func(i, j int) { peers[i], peers[j] = peers[j], peers[i] })
	peers = peers[:min(len(peers), newsPings)]
	for _, p := range peers {
		b.ping(p, unanswered)
	}
	return max(1, len(peers))
}

// ping waits only while unanswered is full, so that members that are too busy to answer get fewer pings.
func (b *broadcaster) ping(p *peer, unanswered chan struct{}) {
	select {
	case unanswered <- struct{}{}:
		b.life.launch(func() {
			_ = b.net.ping(p.name, p.addr) // memberlist goes on trying without it
			<-unanswered
		})
	case <-b.life.ctx.Done():
	}
}

// compareNews makes sure that news of membership reaches all. memberlist sends each piece
// of news a few times to random members and now and then misses one, which would learn
// it only by a push/pull tens of seconds later. So a member that met another one soon
// does a few more of these.
func (b *broadcaster) compareNews() {
	for b.life.await(b.members.arrivals) {
		wait := random.Duration(b.random, newsFirst)
		asked := make(map[string]bool, newsRounds)
		for range newsRounds {
			if !worker.Pause(b.life.ctx, wait) || b.life.leaving.Load() {
				return
			}
			wait = newsMin + random.Duration(b.random, newsMax-newsMin)
			peers := slices.DeleteFunc(b.roster.peers(), func(p *peer) bool { return asked[p.addr] || p.rumors.Stalled() })
			if len(peers) == 0 || len(peers)+len(asked) < 2 || b.random.IntN(len(peers)) >= newsMembers {
				continue // the news came from the only other one, or enough others ask
			}
			p := peers[b.random.IntN(len(peers))]
			if !b.roster.isDirect(p) {
				continue // relay.repairMembership finds missed updates
			}
			asked[p.addr] = true
			b.life.launch(func() { b.net.pushPull(p) })
		}
	}
}
