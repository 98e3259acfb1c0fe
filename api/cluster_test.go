package api

import (
	"context"
	"encoding/binary"
	"fmt"
	"log/slog"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	kernel "github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// cluster is a few real Nodes on a simulated network, each with a fake kernel, in
// virtual time.
type cluster struct {
	apply node.Apply // of the map flows
	t     *testing.T
	net   *simnet.Network
	nodes []*clusterNode
}

type clusterNode struct {
	*node.Node
	m    *kernel.Map
	stop func()
}

// newCluster must run inside a synctest bubble.
func newCluster(t *testing.T) *cluster {
	t.Cleanup(func() { pass(time.Minute) }) // memberlist's probes outlive its Shutdown
	return &cluster{t: t, net: simnet.New(1, simnet.Link{Delay: 200 * time.Microsecond})}
}

// add starts one more Node with a map of that size, and with missing maps.
func (c *cluster) add(maxEntries int, missing ...node.MapConfig) *clusterNode {
	c.t.Helper()
	host := kernel.NewKernel(nil)
	m := host.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/flows", MaxEntries: maxEntries})
	addr := fmt.Sprintf("10.0.0.%d:7946", len(c.nodes)+1)
	transport, err := c.net.Listen(addr)
	if err != nil {
		c.t.Fatal(err)
	}
	config := node.DefaultConfig()
	config.Node, config.Bind = fmt.Sprintf("n%d", len(c.nodes)), netip.MustParseAddrPort(addr)
	config.Maps = append([]node.MapConfig{{Name: "flows", Target: "/sys/fs/bpf/flows", MapOptions: node.MapOptions{Apply: c.apply}}}, missing...)
	config.Kernel, config.Transport = host, transport
	config.SyncInterval, config.Logger = time.Second, slog.New(slog.DiscardHandler)
	if len(c.nodes) > 0 {
		config.Join = []string{"10.0.0.1:7946"}
	}
	n, err := node.New(config)
	if err != nil {
		c.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- n.Run(ctx) }()
	started := &clusterNode{n, m, cancel}
	c.nodes = append(c.nodes, started)
	c.t.Cleanup(func() {
		cancel()
		if err := <-ended; err != nil {
			c.t.Errorf("%s: %v", config.Node, err)
		}
		host.Close()
	})
	return started
}

func (n *clusterNode) write(t *testing.T, key, value int) {
	t.Helper()
	number := func(n int) []byte { return binary.BigEndian.AppendUint64(nil, uint64(n)) }
	if err := n.m.Write(number(key), number(value), 0); err != nil {
		t.Fatal(err)
	}
}

// pass lets virtual time pass.
func pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}
