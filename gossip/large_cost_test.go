package gossip

import (
	"log/slog"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/mapgossip/mapgossip/gossip/internal/overlay"
	"github.com/mapgossip/mapgossip/test/need"
)

// dialLog records between which members streams were opened. A real transport needs a connection
// for each such pair.
type dialLog struct {
	mu    sync.Mutex
	pairs map[[2]string]bool
}

type loggedTransport struct {
	memberlist.Transport
	log  *dialLog
	from string
}

func (l loggedTransport) DialTimeout(to string, timeout time.Duration) (net.Conn, error) {
	l.log.mu.Lock()
	l.log.pairs[[2]string{l.from, to}] = true
	l.log.mu.Unlock()
	return l.Transport.DialTimeout(to, timeout)
}

func (d *dialLog) attach(i int, c *Config) {
	c.Transport, c.Logger = loggedTransport{c.Transport, d, numberedAddr(i)}, slog.New(slog.DiscardHandler)
}

// take returns and clears the pairs that were recorded since the last call.
func (d *dialLog) take() map[[2]string]bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	pairs := d.pairs
	d.pairs = make(map[[2]string]bool)
	return pairs
}

// sent returns the totals that all members have sent: the number of packets and streams, and the
// number of bytes.
func (w *world) sent() (messages, bytes float64) {
	for _, m := range w.members {
		traffic := w.net.Traffic(m.addr)
		messages, bytes = messages+float64(traffic.PacketsOut+traffic.Dials), bytes+float64(traffic.BytesOut())
	}
	return messages, bytes
}

// compareCosts grows a cluster from the size some to the size many. It checks that the traffic of an
// idle member at most doubles, and that only a few members connect to a member that joins and dies.
func compareCosts(t *testing.T, some, many int) {
	virtual(t, lan, func(t *testing.T, w *world) {
		const watch = 30 * time.Second
		dials := dialLog{pairs: make(map[[2]string]bool)}
		measure := func(size int) (messages, connections float64) {
			w.growTo(size, dials.attach)
			time.Sleep(watch / 2)
			dials.take()
			messagesBefore, bytesBefore := w.sent()
			time.Sleep(watch)
			messages, bytes := w.sent()
			memberSeconds := float64(size) * watch.Seconds()
			messages, connections = (messages-messagesBefore)/memberSeconds, float64(len(dials.take()))/float64(size)
			t.Logf("a member among %d sends %.1f messages and %.0f bytes a second, and dials %.1f members", size, messages, (bytes-bytesBefore)/memberSeconds, connections)
			return messages, connections
		}
		fewMessages, fewConnections := measure(some)
		if messages, connections := measure(many); messages > 2*fewMessages || connections > 2*fewConnections {
			t.Error("the cost of a member has more than doubled")
		}

		w.growTo(many+1, dials.attach)
		w.net.Kill(numberedAddr(many))
		time.Sleep(watch / 2)
		callers := 0
		for pair := range dials.take() {
			if pair[1] == numberedAddr(many) {
				callers++
			}
		}
		// Besides the neighbours, memberlist dials after each failed probe: about once a second in
		// the whole cluster.
		if t.Logf("%d members dial a member that joins and dies", callers); callers > 2*overlay.Rings+int(watch.Seconds()) {
			t.Error("too many")
		}
	})
}

func TestCostAmongHundredMembers(t *testing.T) {
	need.Long(t)
	compareCosts(t, 34, 100)
}
