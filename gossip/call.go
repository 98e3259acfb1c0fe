package gossip

import (
	"fmt"
	"iter"
	"net"
	"net/netip"
	"slices"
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

// A virtual address may lead back to the caller. After maxCalls such answers in a row, no other member is
// behind it, or none for this caller.
const maxCalls = 16

// reach joins whoever is at addr, in up to so many calls. wanted: see unite. It reports whether only this
// member itself answered. The error is errOtherCluster if the callee is of another cluster, and memberlist's
// otherwise.
func (u *unifier) reach(addr netip.AddrPort, wanted bool, calls int) (self bool, err error) {
	for range calls {
		var a call
		a, err = u.call(addr)
		self = err == nil && a.callee.name == u.net.me().name
		if a.foreign && err != nil {
			if err = errOtherCluster; u.unite(addr, a.callee, wanted) {
				continue // on the same connection, to the same member
			}
		}
		if u.net.transport != nil && a.callee.addr != "" && a.callee.addr != addr.String() {
			u.net.transport.HangUp(addr.String()) // a load balancer chooses a member for each connection
		}
		if !self || u.life.ctx.Err() != nil {
			break
		}
	}
	return self, err
}

// call joins once. The name in the address takes the call to translator.DialAddressTimeout.
func (u *unifier) call(addr netip.AddrPort) (call, error) {
	a := &call{addr: addr}
	name := fmt.Sprintf("call %d", u.callID.Add(1))
	u.calls.Store(name, a)
	defer u.calls.Delete(name)
	_, err := u.net.me().list.Join([]string{swim.JoinTarget(name, addr.String())})
	u.mu.Lock()
	defer u.mu.Unlock()
	// The callee may have taken over the ID that another call has made this member give up meanwhile. Its later answers
	// have no card, because it counts this member as one of its own.
	if a.ourID != "" && a.callee.ID == a.ourID && a.ourID != u.identity.ID && a.callee.name != u.members.self {
		u.identity.addFormerLocked(a.ourID)
	}
	return *a, err
}

// cardFor returns the card for a call, and notes its ourID. Call it once the connection is open: a dial can outlast a seed, and
// reach the next host at its address.
func (u *unifier) cardFor(a *call) []byte {
	own := u.resolver.ownAddrs()
	u.mu.Lock()
	a.ourID = u.identity.told.ID
	var card wire.Card
	if u.contacts.seedAt(a.addr) != nil {
		card = u.identity.partyLocked(own).Card
		card.BySeed = true
	}
	u.mu.Unlock()
	return card.Encode(u.net.me().name)
}

// partyLocked returns this member as others are to see it. own are its addresses.
func (id *identity) partyLocked(own map[netip.AddrPort]bool) party {
	p := party{name: id.members.self, Cluster: id.Cluster, Card: wire.Card{Seedless: len(id.contacts.seeds) == 0}}
	advertised, _ := netip.ParseAddrPort(id.members.ownAddr())
	for _, d := range id.contacts.seeds {
		for _, addr := range d.resolved() {
			if own[addr] && addr != advertised && advertised.IsValid() {
				p.Seeds = append(p.Seeds, advertised)
			}
			if !addr.Addr().IsLoopback() || advertised.Addr().IsLoopback() { // else each host has it
				p.Seeds = append(p.Seeds, addr)
			}
		}
	}
	for m, e := range id.encountersLocked() {
		if !m.called && e.bySeed {
			p.Leads = append(p.Leads, e.name)
		}
	}
	return p
}

// heard takes a push/pull before memberlist does. If another member joins, it returns the card for the
// answer; nil if that member is of this cluster.
func (t *listEditor) heard(m *swim.PushPull) (card []byte) {
	if !m.Join {
		return nil // memberlist's own, between members
	}
	state, _ := wire.Open(m.State) // without one, no member is the sender
	other, foreign := t.identity.foreign(state.Sender, livingParties(m))
	if foreign {
		other.Card = cardOf(m.Card)
		other.Seedless = other.Seedless || m.Card == nil && other.Stage == wire.Alone // it is its only seed
	}
	switch {
	case t.call == nil && foreign:
		return t.unifier.called(other, len(slices.Collect(livingParties(m))) > 1, t.resolver.ownAddrs()).Encode("")
	case t.call == nil:
	case foreign:
		t.call.callee, t.call.foreign = other, true
	default:
		if i := slices.IndexFunc(m.Members, func(l swim.Member) bool { return l.Name == state.Sender }); i >= 0 {
			t.call.callee, _ = partyOf(m.Members[i])
		}
	}
	return nil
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
