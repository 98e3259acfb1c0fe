//go:build e2e

package nat

import (
	"fmt"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/test/poll"
)

// takeover: one gateway is active, and the other one keeps the connections out of its kernel. The
// role moves on purpose, and moves back when the active gateway dies. No connection ends, and no
// port is allocated twice.
func takeover(n *network, h habits) {
	t, a, b := n.t, n.a, n.b
	n.serve()
	lasting, ending := n.connect(40000, serverPorts()[0]), n.connect(40001, serverPorts()[0])
	all := slices.Concat(lasting, ending)
	work(t, all)
	time.Sleep(expire + 3*time.Second) // for what packets do not change to expire, if nothing keeps it
	n.have(h, all, a)
	b.holds(len(all))
	if elements := b.elements(b.Connections) + b.elements(b.Reverse); elements > 0 {
		t.Fatalf("b has %d elements on standby", elements)
	}

	a.command("standby")
	b.command("takeover")
	n.through(b)
	lasting = append(lasting, n.connect(40002, serverPorts()[0])...)
	all = slices.Concat(lasting, ending)
	work(t, all)
	time.Sleep(idle + 2*time.Second) // for each timer that the NAT of a has started to fire
	n.have(h, all, b)
	a.holds(len(all))

	silence(ending)
	b.die()
	a.command("takeover")
	n.through(a)
	for from := range uint16(8) {
		lasting = append(lasting, n.connect(40010+from, serverPorts()[0])...)
	}
	work(t, lasting)
	n.have(h, lasting, a)
	work(t, lasting)

	silence(lasting)
	n.have(h, nil, a)
	a.hasAllPorts()
}

// command runs a command of mapgossip with the gateway's agent, once that answers.
func (g *gateway) command(name string) {
	g.t.Helper()
	poll.Eventually(g.t, patience, "the agent on "+g.Name+" answers", func() error {
		_, err := g.maps()
		return err
	})
	g.Run(name)
}

// holds waits until the agent has the entries of so many connections.
func (g *gateway) holds(connections int) {
	g.t.Helper()
	poll.Eventually(g.t, patience, fmt.Sprint("the agent on ", g.Name, " holds ", connections, " connections"), func() error {
		maps, err := g.maps()
		return poll.Want(maps["connections"].Entries == connections && maps["reverse"].Entries == connections, fmt.Sprint(maps, err))
	})
}
