package gossip

import (
	"cmp"
	"slices"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/mapgossip/mapgossip/gossip/internal/swim"
	"github.com/mapgossip/mapgossip/gossip/internal/worker"
	"github.com/mapgossip/mapgossip/internal/sched/random"
)

const (
	// memberlist sends each membership update swim.RetransmitLimit times. To speed that up, this
	// member pings newsPings members every newsPause until the limit is reached.
	newsPings = 3
	newsPause = 100 * time.Millisecond
	// largeNewsPause replaces newsPause in a large cluster, where updates are frequent and one ping
	// can carry several.
	largeNewsPause = time.Second

	// After meeting a new member, this member does a push/pull with newsRounds members: the first
	// within newsFirst, and the others newsMin to newsMax apart. In a larger cluster, only about
	// newsMembers members do so.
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

// tellNews sends extra pings while membership updates are pending, because each ping carries
// updates. memberlist's own gossip timer fires only every 5 seconds, since a fast timer would cause
// most wake-ups of an idle host.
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

// pingSuccessor sends a new membership update to the next member in node ID order, before answers
// to pings use up the update's retransmits. With random pings alone, about one update in a hundred
// misses a member. pingSuccessor returns the retransmit limit.
func (b *broadcaster) pingSuccessor(unanswered chan struct{}) int {
	self, peers := b.cfg.Node, b.roster.peers()
	if len(peers) > newsPings { // With fewer peers, pingSome reaches them all.
		b.ping(slices.MinFunc(peers, func(p, q *peer) int {
			// IDs after self sort first.
			return cmp.Or(cmp.Compare(self, p.Node)-cmp.Compare(self, q.Node), cmp.Compare(p.Node, q.Node))
		}), unanswered)
	}
	return swim.RetransmitLimit(len(peers) + 1)
}

// pingSome pings up to newsPings random members. It returns the number of pings, but at least 1.
func (b *broadcaster) pingSome(unanswered chan struct{}) int {
	peers := b.roster.peers()
	b.random.Shuffle(len(peers), func(i, j int) { peers[i], peers[j] = peers[j], peers[i] })
	peers = peers[:min(len(peers), newsPings)]
	for _, p := range peers {
		b.ping(p, unanswered)
	}
	return max(1, len(peers))
}

// ping pings a member in the background. It blocks while the semaphore unanswered is full, so that
// members that are too busy to answer get fewer pings.
func (b *broadcaster) ping(p *peer, unanswered chan struct{}) {
	select {
	case unanswered <- struct{}{}:
		b.life.launch(func() {
			_ = b.net.ping(p.name, p.addr) // If the ping fails, memberlist's own gossip still spreads the update.
			<-unanswered
		})
	case <-b.life.ctx.Done():
	}
}

// noteOwnUpdate wakes sendOwnUpdates. It needs no lock, and does not block.
func (m *members) noteOwnUpdate(accuser string) {
	select {
	case m.ownUpdate <- accuser:
	default:
	}
}

// sendOwnUpdates sends this member's refutations and new metadata past memberlist's queue. After a
// join, the queue holds an alive message for every member, and sends the longest first, so a
// refutation could wait until the others have declared this member dead.
//
// An update goes to the accuser, whose timeout began first, and to as many members as memberlist
// would choose. The receivers gossip it on. At most one update is sent in a probe interval.
func (b *broadcaster) sendOwnUpdates() {
	for {
		select {
		case accuser := <-b.members.ownUpdate:
			b.sendAlive(accuser)
			worker.Pause(b.life.ctx, swim.ProbeInterval)
		case <-b.life.ctx.Done():
			return
		}
	}
}

func (b *broadcaster) sendAlive(accuser string) {
	packet, ok := b.net.alivePacket(b.cfg.Cluster)
	if !ok || b.life.leaving.Load() {
		return
	}
	peers := b.roster.peers()
	b.random.Shuffle(len(peers), func(i, j int) { peers[i], peers[j] = peers[j], peers[i] })
	limit := swim.RetransmitLimit(len(peers) + 1)
	for i, p := range peers {
		if i < limit || p.name == accuser {
			_, _ = b.net.writePacket(packet, memberlist.Address{Addr: p.addr, Name: p.name}) // The queue has the message, too.
		}
	}
}

// compareNews runs a few extra push/pulls after this member has met a new member. memberlist sends
// each membership update to a few random members and sometimes misses one, which would otherwise
// wait tens of seconds for the next periodic push/pull.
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
				continue // The update came from the only peer, or enough other members do a push/pull.
			}
			p := peers[b.random.IntN(len(peers))]
			if !b.roster.isDirect(p) {
				continue // In a large cluster, relay.repairMembership finds missed updates.
			}
			asked[p.addr] = true
			b.life.launch(func() { b.net.pushPull(p) })
		}
	}
}
