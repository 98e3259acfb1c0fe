package gossip

import (
	"iter"
	"net"
	"net/netip"
	"strconv"

	"github.com/mapgossip/mapgossip/gossip/internal/swim"
	"github.com/mapgossip/mapgossip/internal/wire"
)

// A call is a join attempt at an address where any member may answer: a seed may be a virtual
// address, and the address of a lost member may have passed to another host. memberlist's Join
// neither says who answered nor carries extra data. So listEditor adds each side's seed information
// (wire.Card) to the push/pull, and records who answered.

// call records one outgoing join attempt. Only the joining goroutine uses it.
type call struct {
	addr     netip.AddrPort
	ourID    string // ourID is this member's cluster ID, as it was sent to the callee.
	callee   party  // callee is the member that answered. If foreign is set, it belongs to another cluster.
	foreign  bool
	outdated bool // The member that answered was refused, see outdated.go.
}

// cardOf decodes the wire.Card in a frame. It returns the zero Card if the frame holds anything else.
func cardOf(frame []byte) (card wire.Card) {
	if f, err := wire.Open(frame); err == nil {
		message, _ := new(wire.Decoder).Decode(f)
		card, _ = message.(wire.Card)
	}
	return card
}

func partyOf(l swim.Member) (party, error) {
	meta, err := wire.DecodeMeta(l.Meta)
	addr := net.JoinHostPort(net.IP(l.Addr).String(), strconv.Itoa(int(l.Port)))
	return party{name: l.Name, node: meta.Node, addr: addr, start: meta.Start, Cluster: meta.Cluster}, err
}

// livingParties returns the members that the push/pull lists as alive, except the outdated ones.
func livingParties(m *swim.PushPull) iter.Seq[party] {
	return func(yield func(party) bool) {
		for _, l := range m.Members {
			if !l.Alive() || wire.IsOutdated(l.Name) {
				continue
			}
			if p, err := partyOf(l); err == nil && !yield(p) {
				return
			}
		}
	}
}
