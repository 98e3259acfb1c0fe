package node

import (
	"context"
	"encoding/binary"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/gossip/simnet"
	"github.com/mapgossip/mapgossip/internal/host/hosttest"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	testseed "github.com/mapgossip/mapgossip/test/seed"
)

const rigPin = "/sys/fs/bpf/flows"

// rig is a cluster of real Nodes and memberlists on a simulated network, each
// with a fake kernel, in virtual time.
type rig struct {
	t      *testing.T
	net    *simnet.Network
	nodes  []*rigNode
	seed   uint64
	opened atomic.Uint64 // Nodes so far: each gets a random stream of its own

	packets atomic.Uint64 // counted so far: each draws its CPU from a stream of its own
}

type rigNode struct {
	*Node
	kernel *fake.Kernel
	m      *fake.Map
	name   string
	addr   string
	stop   context.CancelFunc
	ended  chan error
}

// newRig must run inside a synctest bubble.
func newRig(t *testing.T, seed uint64, link simnet.Link) *rig {
	r := &rig{t: t, net: simnet.New(seed, link), seed: seed}
	t.Cleanup(func() {
		for _, n := range r.nodes {
			n.stop()
		}
		for _, n := range r.nodes {
			if err := <-n.ended; err != nil {
				t.Errorf("%s: %v", n.name, err)
			}
			n.kernel.Close()
		}
		pass(time.Minute) // memberlist's probes outlive its Shutdown
	})
	return r
}

// prepare returns the configuration of the i-th node and its fake kernel.
func (r *rig) prepare(i int, shape mapwatch.Shape) (Config, *fake.Kernel, *fake.Map) {
	kernel := fake.NewKernel(nil)
	shape.Target = rigPin
	m := kernel.AddMap(shape)
	addr := fmt.Sprintf("10.0.%d.%d:7946", i/250, i%250+1)
	transport, err := r.net.Listen(addr)
	if err != nil {
		r.t.Fatal(err)
	}
	c := DefaultConfig()
	c.Node = fmt.Sprintf("n%d", i)
	c.Bind = netip.MustParseAddrPort(addr)
	c.Maps = []MapConfig{{Name: "flows", Target: rigPin}}
	c.Kernel, c.Transport = kernel, transport
	c.Host = hosttest.Facts()
	c.SyncInterval = time.Second
	c.Logger = slog.New(slog.DiscardHandler)
	if i > 0 {
		c.Join = []string{"10.0.0.1:7946"}
	}
	return c, kernel, m
}

// start runs a node with the given configuration.
func (r *rig) start(c Config, kernel *fake.Kernel, m *fake.Map) *rigNode {
	return r.run(r.open(c), c, kernel, m)
}

func (r *rig) open(c Config) *Node {
	if c.Random == nil {
		c.Random = rand.NewPCG(r.seed, testseed.Base()+r.opened.Add(1))
	}
	node, err := New(c)
	if err != nil {
		r.t.Fatal(err)
	}
	return node
}

func (r *rig) run(node *Node, c Config, kernel *fake.Kernel, m *fake.Map) *rigNode {
	ctx, stop := context.WithCancel(context.Background())
	n := &rigNode{Node: node, kernel: kernel, m: m, name: c.Node, addr: c.Bind.String(), stop: stop, ended: make(chan error, 1)}
	go func() { n.ended <- node.Run(ctx) }()
	r.nodes = append(r.nodes, n)
	return n
}

// add starts one more node as prepared.
func (r *rig) add() *rigNode {
	c, kernel, m := r.prepare(len(r.nodes), mapwatch.Shape{})
	return r.start(c, kernel, m)
}

// pass lets virtual time pass.
func pass(d time.Duration) {
	time.Sleep(d) // synctest's clock: nobody waits
	synctest.Wait()
}

// otherEntry is an entry of another member.
func otherEntry(i int, wall int64) crdt.Entry {
	return crdt.Entry{Key: number(i), Value: number(i), Version: crdt.Version{Time: crdt.Timestamp{Wall: wall}, Member: "other"}}
}

// number makes an 8-byte key or value.
func number(n int) []byte { return binary.BigEndian.AppendUint64(nil, uint64(n)) }

func (n *rigNode) write(t *testing.T, key, value int) {
	t.Helper()
	if err := n.m.Write(number(key), number(value), 0); err != nil {
		t.Fatal(err)
	}
}

// state is the Node's only map.
func (n *rigNode) state(t *testing.T) MapStatus {
	t.Helper()
	maps, err := n.Maps(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return maps[0]
}

// differ says how the nodes differ, or "" when all are equal, in the kernel and
// in the store, and nothing is in doubt.
func (r *rig) differ(t *testing.T) string {
	first := r.nodes[0]
	want, digest := first.m.Content(), first.state(t).Digest
	for _, n := range r.nodes {
		s := n.state(t)
		if s.Digest != digest {
			return fmt.Sprintf("%s has digest %s, %s has %s", n.name, s.Digest, first.name, digest)
		}
		if s.Unsettled != 0 || s.PendingApply != 0 {
			return fmt.Sprintf("%s has %d unsettled keys and %d entries to apply: %s", n.name, s.Unsettled, s.PendingApply, s.Error)
		}
		got := n.m.Content()
		if len(got) != len(want) || s.Entries != len(got) {
			return fmt.Sprintf("%s has %d elements and %d entries, %s has %d elements", n.name, len(got), s.Entries, first.name, len(want))
		}
		for k, v := range want {
			if got[k] != v {
				return fmt.Sprintf("%s has %x at %x, %s has %x", n.name, got[k], k, first.name, v)
			}
		}
	}
	return ""
}

// converge lets time pass until all nodes are equal, and returns how long it took.
func (r *rig) converge(t *testing.T, within time.Duration) time.Duration {
	t.Helper()
	for begin := time.Now(); ; pass(10 * time.Millisecond) {
		difference := r.differ(t)
		if difference == "" {
			return time.Since(begin)
		}
		if time.Since(begin) > within {
			t.Fatalf("after %v: %s", within, difference)
		}
	}
}

// network returns the counters of what the member has sent and received.
func (n *rigNode) network(t *testing.T) gossip.Stats {
	t.Helper()
	s, err := n.Status(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return s.Network
}
