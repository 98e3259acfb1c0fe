//go:build e2e

package nat

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/test/hosts"
)

const (
	clientAddress = "10.0.0.2"
	serverAddress = "198.51.100.2"
	publicAddress = "203.0.113.1" // as in bpf/nat.bpf.c
)

// network has two gateways, of which one carries the traffic:
//
//	client ──┬── a ──┬── server
//	         │   │   │
//	         └── b ──┘
//
// Their interfaces to the server have other indexes and other names. One name is the altname of the
// other.
type network struct {
	t              *testing.T
	client, server *hosts.Network
	a, b           *gateway
}

// newNetwork starts both gateways. In maps, PINS stands for the directory of the NAT's maps.
func newNetwork(t *testing.T, h habits, maps string) *network {
	n := &network{t: t, client: hosts.NewNetwork(t), server: hosts.NewNetwork(t)}
	n.client.Forward()
	n.server.Forward()
	n.client.IP("address add %s dev lo", clientAddress)
	n.server.IP("address add %s dev lo", serverAddress)
	n.a = newGateway(t, "a", 1, "wan", 400*time.Hour)
	n.b = newGateway(t, "b", 2, "uplink", 3*time.Hour)
	n.a.Cable("peer", n.b.Network, "peer", "10.3.0")
	n.b.IP("link add spare type veth")
	for _, g := range n.gateways() {
		g.Cable("lan", n.client, "to-"+g.Name, fmt.Sprint("10.1.", g.number))
		g.Cable(g.outside, n.server, "to-"+g.Name, fmt.Sprint("10.2.", g.number))
		g.IP("route add %[1]s via 10.1.%[2]d.2\nroute add default via 10.2.%[2]d.2", clientAddress, g.number)
	}
	n.a.IP("link property add dev %s altname %s", n.a.outside, n.b.outside)
	n.b.IP("link property add dev %s altname %s", n.b.outside, n.a.outside)
	for _, g := range n.gateways() {
		g.load(h)
		g.Configure("maps:" + strings.ReplaceAll(maps, "PINS", g.Pins))
		g.Start()
	}
	if h.standby {
		n.a.command("takeover")
	}
	n.through(n.a)
	for _, g := range n.gateways() {
		g.waitUntilInSync()
	}
	return n
}

func (n *network) gateways() []*gateway { return []*gateway{n.a, n.b} }

// through lets packets of both directions pass g from now on.
func (n *network) through(g *gateway) {
	n.t.Logf("traffic passes %s", g.Name)
	n.server.IP("route replace %s via 10.2.%d.1", publicAddress, g.number)
	n.client.IP("route replace %s via 10.1.%d.1", serverAddress, g.number)
}
