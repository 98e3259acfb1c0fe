package sim

import (
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// moments counts the moments at which a Node does something: it reads a clock, or uses the network.
// On a real host, CPUs wake up for each of them.
type moments struct {
	mu    sync.Mutex
	last  time.Time
	count int
}

// atOnce is the longest gap between two events of one moment: a few round trips of the test's network.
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

// take returns the number of moments since the last call.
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

// momentsTransport is the transport of a host whose address may change, so that the member has to
// poll it.
type momentsTransport struct {
	*simnet.Transport
	*moments
	at netip.Addr
}

func (t momentsTransport) HostAddrs() ([]gossip.HostAddr, error) {
	t.see()
	return []gossip.HostAddr{{Prefix: netip.PrefixFrom(t.at, 24)}}, nil
}

func (t momentsTransport) Way(to netip.Addr) (netip.Addr, bool, error) { return t.at, to == t.at, nil }

func (t momentsTransport) ReachedAt() map[netip.Addr][]netip.Addr { return nil }

// TestIdleMoments checks that an idle Node does all its periodic work at the same moments. Probes
// from other members come at their own moments.
func TestIdleMoments(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		begin := func(i int) *moments {
			c, kernel, m := r.Prepare(i, mapwatch.Shape{})
			seen := &moments{}
			c.Kernel = momentsKernel{kernel, seen}
			c.Transport = momentsTransport{c.Transport.(*simnet.Transport), seen, c.Bind.Addr()}
			c.Now = func() time.Time { seen.see(); return time.Now() }
			c.SyncInterval = node.DefaultSyncInterval
			member := r.Open(c)
			nodetest.Pass(70 * time.Millisecond) // what a real host takes
			r.RunNode(member, c, kernel, m)
			return seen
		}
		first := begin(0)
		nodetest.Pass(10 * time.Second)
		first.take()
		nodetest.Pass(time.Minute)
		if n := first.take(); n > 62 {
			t.Errorf("alone, it did something at %d moments of a minute", n)
		}
		nodetest.Pass(300 * time.Millisecond)
		second := begin(1)
		nodetest.Pass(20 * time.Second)
		first.take()
		second.take()
		nodetest.Pass(time.Minute)
		for _, seen := range []*moments{first, second} {
			if n := seen.take(); n > 125 {
				t.Errorf("with another member, it did something at %d moments of a minute", n)
			}
		}
	})
}

// readsCounted counts how often a Node reads the counts of a map. On a real kernel that is
// several system calls.
type readsCounted struct {
	mapwatch.Kernel
	reads atomic.Int64
}

type readsCountedWatch struct {
	mapwatch.Watch
	k *readsCounted
}

func (k *readsCounted) Watch(maps []mapwatch.Map, options mapwatch.Options) (mapwatch.Watch, error) {
	w, err := k.Kernel.Watch(maps, options)
	return readsCountedWatch{w, k}, err
}

func (w readsCountedWatch) Counts(i int) mapwatch.Counts {
	w.k.reads.Add(1)
	return w.Watch.Counts(i)
}

// TestIdleNodeReadsNoCounts checks that a Node does not read a map's counts unless they are requested.
func TestIdleNodeReadsNoCounts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		c, kernel, m := r.Prepare(0, mapwatch.Shape{})
		k := &readsCounted{Kernel: kernel}
		c.Kernel = k
		r.Start(c, kernel, m)
		nodetest.Pass(10 * time.Second)
		before := k.reads.Load()
		nodetest.Pass(time.Minute)
		if n := k.reads.Load() - before; n > 0 {
			t.Errorf("read %d times within a minute", n)
		}
	})
}
