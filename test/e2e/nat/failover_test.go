//go:build e2e

package nat

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/bits"
	"net/netip"
	"slices"
	"time"

	"github.com/cilium/ebpf"

	"github.com/mapgossip/mapgossip/test/poll"
)

// failover holds the law of connections: one whose packets flow somewhere never ends, and one whose
// packets have ended goes everywhere, with its port free.
func failover(n *network, h habits) {
	t, a, b := n.t, n.a, n.b
	n.serve()
	// With sharePorts, a binding has one connection of each of these.
	var lasting, endAtB, endWithA []*connection
	for _, from := range []uint16{40000, 40001} {
		lasting = append(lasting, n.connect(from, serverPorts()[0])...)
		endAtB = append(endAtB, n.connect(from, serverPorts()[1])...)
		endWithA = append(endWithA, n.connect(from, serverPorts()[2])...)
	}
	// These end with their bindings.
	endAtB = append(endAtB, n.connect(40002, serverPorts()[0])...)
	endWithA = append(endWithA, n.connect(40003, serverPorts()[0])...)
	all := slices.Concat(lasting, endAtB, endWithA)
	work(t, all)
	time.Sleep(expire + 3*time.Second) // for what packets do not change to expire, if nothing keeps it
	work(t, all)
	n.have(h, all, a, b)

	n.through(b)
	work(t, all)
	silence(endAtB)
	all = slices.Concat(lasting, endWithA)
	time.Sleep(idle + 2*time.Second) // for each timer that the NAT of a has started to fire
	n.have(h, all, a, b)
	a.catchUp()

	n.through(a)
	lasting = append(lasting, n.connect(40004, serverPorts()[0])...)
	endWithA = append(endWithA, n.connect(40005, serverPorts()[0])...) // b never owns these
	all = slices.Concat(lasting, endWithA)
	work(t, all)
	n.have(h, all, a, b)
	b.catchUp()

	silence(endWithA)
	a.die()
	n.through(b)
	if h.source == natSourceCURSOR {
		b.writeSubscriber()
		poll.Eventually(t, patience, "the cursor has left the ports in use", func() error {
			var s natSubscriber
			must(t, b.Subscribers.Lookup(clientKey(), &s))
			return poll.Want(s.NextPort != firstPort, fmt.Sprintf("%+v", s))
		})
	}
	for from := range uint16(8) {
		lasting = append(lasting, n.connect(40010+from, serverPorts()[0])...)
	}
	work(t, lasting)
	n.have(h, lasting, b)
	work(t, lasting)
	n.droppedNothing()

	if h.timers { // without an agent, nothing expires
		b.checkCapture()
		b.stopAgent()
	}
	silence(lasting)
	if h.timers {
		poll.Eventually(t, patience, "timers have ended all connections", func() error {
			left := b.elements(b.Connections)
			return poll.Want(left == 0, fmt.Sprint(left, " are left"))
		})
		b.Start()
	}
	n.have(h, nil, b)
	if h.source == natSourceQUEUE {
		b.hasAllPorts()
	}
}

// detour: one of the two connections of a binding passes b for some time, and then has the agent's
// timer, which does not count the binding down. It must outlive the other one all the same.
func detour(n *network, h habits) {
	t := n.t
	n.serve()
	moves, stays := n.connect(40000, serverPorts()[0]), n.connect(40000, serverPorts()[1])
	all := slices.Concat(moves, stays)
	work(t, all)
	n.have(h, all, n.a, n.b)

	n.server.IP("route add default via 10.2.%d.1 table 1\nrule add sport %d table 1", n.b.number, serverPorts()[0])
	n.client.IP("route add default via 10.1.%d.1 table 1\nrule add dport %d table 1", n.b.number, serverPorts()[0])
	time.Sleep(idle + 2*time.Second)
	n.have(h, all, n.a, n.b)
	work(t, all)

	n.server.IP("rule delete table 1")
	n.client.IP("rule delete table 1")
	silence(stays)
	n.have(h, moves, n.a, n.b)
	work(t, moves)

	silence(moves)
	n.have(h, nil, n.a, n.b)
	for _, g := range n.gateways() {
		g.hasAllPorts()
	}
}

// have waits until each gateway has the elements of these connections and no more, in its kernel
// and in its agent.
func (n *network) have(h habits, connections []*connection, gateways ...*gateway) {
	n.t.Helper()
	want := [3]int{len(connections), len(connections), 0}
	if h.sharePorts {
		sockets := make(map[string]bool)
		for _, c := range connections {
			sockets[c.LocalAddr().Network()+c.LocalAddr().String()] = true
		}
		want[1], want[2] = len(sockets), len(sockets)
	}
	poll.Eventually(n.t, patience, fmt.Sprint("connections, reverse and bindings have ", want, " elements"), func() error {
		n.droppedNothing()
		for _, g := range gateways {
			if got := [3]int{g.elements(g.Connections), g.elements(g.Reverse), g.elements(g.Bindings)}; got != want {
				return fmt.Errorf("%s has %v", g.Name, got)
			}
			// Otherwise the agent may be about to undo a delete.
			if maps, err := g.maps(); err != nil || want != [3]int{maps["connections"].Entries, maps["reverse"].Entries, maps["bindings"].Entries} {
				return fmt.Errorf("the agent on %s has %v: %v", g.Name, maps, err)
			}
		}
		return nil
	})
}

// droppedNothing holds that no connection lacked an element, not even for a moment, and that each new
// one got a free port with its first packet.
func (n *network) droppedNothing() {
	n.t.Helper()
	for _, g := range n.gateways() {
		var strays, collisions uint64
		var last natFlow
		must(n.t, errors.Join(g.Strays.Get(&strays), g.Collisions.Get(&collisions), g.LastStray.Get(&last)))
		if strays > 0 {
			n.t.Fatalf("%s dropped %d packets whose connection it did not know, the last one from %s to %s", g.Name, strays, last.Client, last.Server)
		}
		if collisions > 0 {
			n.t.Fatalf("%s gave %d new connections a port in use", g.Name, collisions)
		}
	}
}

func (e natEndpoint) String() string {
	address := netip.AddrFrom4([4]byte(binary.NativeEndian.AppendUint32(nil, e.Address)))
	return fmt.Sprintf("%s:%d (protocol %d)", address, bits.ReverseBytes16(e.Port), e.Protocol)
}

// hasAllPorts empties the queue, and waits until each port has come out of it. None may come twice.
func (g *gateway) hasAllPorts() {
	g.t.Helper()
	free := make(map[[2]byte]bool)
	poll.Eventually(g.t, patience, "all ports are free on "+g.Name, func() error {
		for {
			var port [2]byte
			err := g.FreePorts.LookupAndDelete(nil, &port)
			if errors.Is(err, ebpf.ErrKeyNotExist) {
				return poll.Want(len(free) == ports, fmt.Sprint(len(free), " of ", ports, " are"))
			}
			must(g.t, err)
			if free[port] {
				g.t.Fatalf("port %x is in the queue twice", port)
			}
			free[port] = true
		}
	})
}
