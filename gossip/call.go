package gossip

import (
	"iter"
	"net"
	"net/netip"
	"strconv"

	"github.com/mapgossip/mapgossip/gossip/internal/swim"
	"github.com/mapgossip/mapgossip/gossip/wire"
)

// A call is a join at an address at which any member may answer: a seed may be a virtual address, and the
// address of a lost member may have passed to another host. memberlist does not say who answered, and has no
// room for a card. So listEditor adds the cards to the push/pull, and notes the answer.

// call is one join. Only the goroutine that joins uses it.
type call struct {
	addr    netip.AddrPort
	ourID   string // of this member's cluster, as the callee heard it
	callee  party  // who answered; of another cluster, if foreign
	foreign bool
}

// cardOf returns the zero Card if frame is none.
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

// livingParties returns the members that the push/pull lists as alive.
func livingParties(m *swim.PushPull) iter.Seq[party] {
	return func(yield func(party) bool) {
		for _, l := range m.Members {
			if p, err := partyOf(l); err == nil && l.Alive() && !yield(p) {
				return
			}
		}
	}
}
