package nodetest

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/hosttest"
	testseed "github.com/mapgossip/mapgossip/test/seed"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// Addrs returns the addresses of the members with these indexes.
func (r *Rig) Addrs(nodes ...int) (addrs []string) {
	for _, i := range nodes {
		addrs = append(addrs, r.Members[i].Addr)
	}
	return addrs
}

// Pin is the pin of the map "flows", which each prepared member replicates.
const Pin = "/sys/fs/bpf/flows"

// Rig is a cluster of real Nodes and memberlists on a simulated network, each
// with a fake kernel, in virtual time.
type Rig struct {
	T       *testing.T
	Net     *simnet.Network
	Members []*Member
	seed    uint64
	opened  atomic.Uint64 // opened counts the Nodes, so that each gets a random stream of its own.

	Packets atomic.Uint64 // Packets counts a test's packets, so that each can draw its CPU from a random stream of its own.
}

// New returns a Rig without members, and stops all members when the test ends. It must run inside a
// synctest bubble.
func New(t *testing.T, seed uint64, link simnet.Link) *Rig {
	r := &Rig{T: t, Net: simnet.New(seed, link), seed: seed}
	t.Cleanup(func() {
		for _, n := range r.Members {
			n.Stop()
		}
		for _, n := range r.Members {
			if err := <-n.Ended; err != nil {
				t.Errorf("%s: %v", n.Name, err)
			}
			n.Kernel.Close()
		}
		Pass(time.Minute) // The probes of memberlist outlive its Shutdown.
	})
	return r
}

// Prepare returns the configuration of the i-th member, its fake kernel and its map at Pin. All
// members join member 0.
func (r *Rig) Prepare(i int, shape mapwatch.Shape) (node.Config, *fake.Kernel, *fake.Map) {
	kernel := fake.NewKernel(nil)
	shape.Target = Pin
	m := kernel.AddMap(shape)
	addr := fmt.Sprintf("10.0.%d.%d:7946", i/250, i%250+1)
	transport, err := r.Net.Listen(addr)
	if err != nil {
		r.T.Fatal(err)
	}
	c := node.DefaultConfig()
	c.Node = fmt.Sprintf("n%d", i)
	c.Bind = netip.MustParseAddrPort(addr)
	c.Maps = []node.MapConfig{{Name: "flows", Target: Pin}}
	c.Kernel, c.Transport = kernel, transport
	c.Host = hosttest.Facts()
	c.SyncInterval = time.Second
	c.Logger = slog.New(slog.DiscardHandler)
	if i > 0 {
		c.Join = []string{"10.0.0.1:7946"}
	}
	return c, kernel, m
}

// Start opens and runs a member with the given configuration.
func (r *Rig) Start(c node.Config, kernel *fake.Kernel, m *fake.Map) *Member {
	return r.RunNode(r.Open(c), c, kernel, m)
}

// Open returns a new Node, whose random numbers follow from the Rig's seed unless c has a source.
// The Node does not run yet.
func (r *Rig) Open(c node.Config) *node.Node {
	if c.Random == nil {
		c.Random = rand.NewPCG(r.seed, testseed.Base()+r.opened.Add(1))
	}
	member, err := node.New(c)
	if err != nil {
		r.T.Fatal(err)
	}
	return member
}

// RunNode runs a Node from Open in the background, and adds it to Members.
func (r *Rig) RunNode(member *node.Node, c node.Config, kernel *fake.Kernel, m *fake.Map) *Member {
	ctx, stop := context.WithCancel(context.Background())
	n := &Member{Node: member, Kernel: kernel, Map: m, Name: c.Node, Addr: c.Bind.String(), Stop: stop, Ended: make(chan error, 1)}
	go func() { n.Ended <- member.Run(ctx) }()
	r.Members = append(r.Members, n)
	return n
}

// Add starts one more member with the configuration of Prepare.
func (r *Rig) Add() *Member {
	c, kernel, m := r.Prepare(len(r.Members), mapwatch.Shape{})
	return r.Start(c, kernel, m)
}

// Pass lets virtual time pass.
func Pass(d time.Duration) {
	time.Sleep(d) // The time is virtual.
	synctest.Wait()
}

// differ says how the members differ. It returns "" if their kernel maps and stores are equal, and
// no key waits for a lookup.
func (r *Rig) differ(t *testing.T) string {
	first := r.Members[0]
	want, digest := first.Map.Content(), first.MapStatus(t).Digest
	for _, n := range r.Members {
		s := n.MapStatus(t)
		if s.Digest != digest {
			return fmt.Sprintf("%s has digest %s, %s has %s", n.Name, s.Digest, first.Name, digest)
		}
		if s.Unsettled != 0 || s.PendingApply != 0 {
			return fmt.Sprintf("%s has %d unsettled keys and %d entries to apply: %s", n.Name, s.Unsettled, s.PendingApply, s.Error)
		}
		got := n.Map.Content()
		if len(got) != len(want) || s.Entries != len(got) {
			return fmt.Sprintf("%s has %d elements and %d entries, %s has %d elements", n.Name, len(got), s.Entries, first.Name, len(want))
		}
		for k, v := range want {
			if got[k] != v {
				return fmt.Sprintf("%s has %x at %x, %s has %x", n.Name, got[k], k, first.Name, v)
			}
		}
	}
	return ""
}

// Converge lets time pass until all members have equal kernel maps and stores, and returns how long
// that took. It fails the test if that takes longer than the given limit.
func (r *Rig) Converge(t *testing.T, within time.Duration) time.Duration {
	t.Helper()
	for begin := time.Now(); ; Pass(10 * time.Millisecond) {
		difference := r.differ(t)
		if difference == "" {
			return time.Since(begin)
		}
		if time.Since(begin) > within {
			t.Fatalf("after %v: %s", within, difference)
		}
	}
}

// LAN is a link with the delay of a local network, and no loss.
var LAN = simnet.Link{Delay: 200 * time.Microsecond, Jitter: 100 * time.Microsecond}

// Until lets time pass until ok returns true. After a minute it fails the test, and quotes the
// given description.
func Until(t *testing.T, what string, ok func() bool) {
	t.Helper()
	for range 600 {
		if ok() {
			return
		}
		Pass(100 * time.Millisecond)
	}
	t.Fatalf("not within a minute: %s", what)
}
