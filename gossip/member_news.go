package gossip

import (
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/gossip/internal/swim"
	"github.com/mapgossip/mapgossip/internal/random"
)

const (
	// memberlist sends each piece of news swim.RetransmitLimit times. This member pings
	// newsPings others each newsPause until that has happened.
	newsPings = 3
	newsPause = 100 * time.Millisecond

	// A member that met another one compares all that it knows of membership with
	// newsRounds others: the first within newsFirst, the next ones newsMin to newsMax
	// apart. In a larger cluster about newsMembers members do so.
	newsRounds  = 3
	newsFirst   = 200 * time.Millisecond
	newsMin     = 500 * time.Millisecond
	newsMax     = 2 * time.Second
	newsMembers = 16
)

// tellNews has news of membership travel at once. memberlist looks for some every 5 seconds only:
// looking as often as news should travel was most of what an idle host woke up for. But
// each ping carries news, too.
func (c *Cluster) tellNews() {
	unanswered := make(chan struct{}, 2*newsPings)
	for left := 0; ; left -= c.pingSome(unanswered) {
		if left <= 0 {
			select {
			case <-c.news:
			case <-c.ctx.Done():
				return
			}
			left = swim.RetransmitLimit(len(c.peers()) + 1)
		}
		if !pause(c.ctx, newsPause) {
			return
		}
		select {
		case <-c.news:
			left = swim.RetransmitLimit(len(c.peers()) + 1)
		default:
		}
	}
}

// pingSome pings newsPings members. It waits only while unanswered is full, so that members that are
// too busy to answer get fewer pings. It returns 1 at least.
func (c *Cluster) pingSome(unanswered chan struct{}) int {
	peers := c.peers()
	c.random.Shuffle(len(peers), func(i, j int) { peers[i], peers[j] = peers[j], peers[i] })
	peers = peers[:min(len(peers), newsPings)]
	for _, p := range peers {
		select {
		case unanswered <- struct{}{}:
		case <-c.ctx.Done():
			return 1
		}
		c.launch(func() {
			_ = c.ping(p.name, p.addr) // memberlist goes on trying without it
			<-unanswered
		})
	}
	return max(1, len(peers))
}

// compareNews makes sure that news of membership reaches all. memberlist sends each piece
// of news a few times to random members and now and then misses one, which would learn
// it only by a push/pull tens of seconds later. So a member that met another one soon
// does a few more of these.
func (c *Cluster) compareNews() {
	for {
		select {
		case <-c.ctx.Done():
			return
		case <-c.memberMet:
		}
		wait := random.Duration(c.random, newsFirst)
		asked := make(map[string]bool, newsRounds)
		for range newsRounds {
			if !pause(c.ctx, wait) || c.leaving.Load() {
				return
			}
			wait = newsMin + random.Duration(c.random, newsMax-newsMin)
			peers := slices.DeleteFunc(c.peers(), func(p *peer) bool { return asked[p.addr] || p.isStalled() })
			if len(peers) == 0 || len(peers)+len(asked) < 2 || c.random.IntN(len(peers)) >= newsMembers {
				continue // the news came from the only other one, or enough others ask
			}
			p := peers[c.random.IntN(len(peers))]
			asked[p.addr] = true
			c.launch(func() { // it may hang for 20 s
				if _, err := c.me().list.Join([]string{p.addr}); err != nil {
					c.log.Debug("membership not compared", "member", p.Node, "addr", p.addr, "error", err)
				}
			})
		}
	}
}
