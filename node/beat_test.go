package node

import (
	"net/netip"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip/simnet"
	"github.com/mapgossip/mapgossip/gossip/transport"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// moments counts the moments at which a Node does something: it reads a clock, or uses the network.
// On a real host, CPUs wake up for each of them.
type moments struct {
	mu    sync.Mutex
	last  time.Time
	count int
}

// atOnce is how far apart two things can be that belong to one moment: some round trips of the test's
// network.
const atOnce = 20 * time.Millisecond

func (m *moments) see() {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
	if now.Sub(m.last) > atOnce {
		m.count++
	}
	m.last = now
}

// take returns how many there were since the last call.
func (m *moments) take() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	n := m.count
	m.count = 0
	return n
}

type momentsKernel struct {
	mapwatch.Kernel
	*moments
}

func (k momentsKernel) Now() int64 { k.see(); return k.Kernel.Now() }

// momentsTransport is on a host whose address the member has to follow.
type momentsTransport struct {
	*simnet.Transport
	*moments
	at netip.Addr
}

func (t momentsTransport) HostAddrs() ([]transport.HostAddr, error) {
	t.see()
	return []transport.HostAddr{{Prefix: netip.PrefixFrom(t.at, 24)}}, nil
}

func (t momentsTransport) Way(to netip.Addr) (netip.Addr, bool, error) { return t.at, to == t.at, nil }

func (t momentsTransport) ReachedAt() map[netip.Addr][]netip.Addr { return nil }

// TestIdleMoments: all that an idle Node does again and again, it does at the same moments. Others
// probe it at moments of their own.
func TestIdleMoments(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		begin := func(i int) *moments {
			c, kernel, m := r.prepare(i, mapwatch.Shape{})
			seen := &moments{}
			c.Kernel = momentsKernel{kernel, seen}
			c.Transport = momentsTransport{c.Transport.(*simnet.Transport), seen, c.Bind.Addr()}
			c.Now = func() time.Time { seen.see(); return time.Now() }
			c.SyncInterval = DefaultSyncInterval
			node := r.open(c)
			pass(70 * time.Millisecond) // what a real host takes
			r.run(node, c, kernel, m)
			return seen
		}
		first := begin(0)
		pass(10 * time.Second)
		first.take()
		pass(time.Minute)
		if n := first.take(); n > 62 {
			t.Errorf("alone, it did something at %d moments of a minute", n)
		}
		pass(300 * time.Millisecond)
		second := begin(1)
		pass(20 * time.Second)
		first.take()
		second.take()
		pass(time.Minute)
		for _, seen := range []*moments{first, second} {
			if n := seen.take(); n > 125 {
				t.Errorf("with another member, it did something at %d moments of a minute", n)
			}
		}
	})
}
