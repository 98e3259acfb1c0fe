package transport

import (
	"cmp"
	"net/netip"
	"slices"
)

// Which address do other members reach this host at? A host can have many, and some of them
// lead to another host or to nobody: Docker's bridge has the same address everywhere, the
// address of a service is on several hosts or moves between them. So the choice follows
// evidence, and an order of addresses decides only if there is none.

// HostAddr is one address of this host.
type HostAddr struct {
	netip.Prefix // the address itself, and the size of its network
	Interface    string
	Role         Role
	Secondary    bool // another address of the same network was there first
	Deprecated   bool // valid, but not for new connections
	Temporary    bool // IPv6 privacy: it is replaced within a day
	Tentative    bool // IPv6 duplicate address detection has not ended, so it cannot be bound yet
	NoCarrier    bool // its interface is up, but the cable is out or the other end is dead
}

// Role is what an interface is for.
type Role int

const (
	Outside Role = iota // it leads to other hosts
	Service             // loopback or dummy: its addresses are often on other hosts, too
	Inside              // a bridge that only containers or virtual machines of this host are on
)

// Basis is what a choice rests on. A lower one is better.
type Basis int

const (
	Configured Basis = iota // by --advertise or --bind
	ToSeed                  // from this address the host reaches a seed
	AtSeed                  // a seed has this address: it is this host
	FromMember              // a member connected to this address
	ToMember                // from this address the host reaches a member
	WayOut                  // from this address the host reaches the rest of the world
	Guess                   // no evidence at all
	Nowhere                 // the host, or the configured interface, has no usable address
)

// Witness is evidence that others reach this host at an address.
type Witness struct {
	Basis Basis
	Addr  netip.Addr
	Why   string // such as "source of the route to seed lb-1"; each one has one vote for an address
}

// Choice is an address of this host, and where it comes from.
type Choice struct {
	Addr  netip.Addr
	Basis Basis
	Why   string // such as "source of the route to seed lb-1"
}

// Choose returns the address that other members are to dial. addrs are those of this host.
// present is the choice until now, or zero: it stays while the host has the address and
// nothing better speaks against it.
//
// An address is in doubt if it was probably added to several hosts: one on loopback, a second
// one of its network, or a single one on an interface that has a network. The address of
// the interface in the same network takes its place.
//
// An address without a carrier yields only to an address with evidence that is at least as good.
// Over a direct cable the carrier is lost when the other member dies, and the survivor must stay.
func Choose(addrs []HostAddr, witnesses []Witness, present Choice) Choice {
	h := host(slices.DeleteFunc(slices.Clone(addrs), func(a HostAddr) bool {
		return !a.Addr().IsGlobalUnicast()
	}))
	held, stays := h.find(present.Addr)
	// A route that has stopped leading to a seed yields to all evidence but the default route. Before
	// a seed's tunnel is up, the route to the seed's own address is that of the public interface.
	rank := present.Basis
	if rank == ToSeed {
		rank = ToMember
	}
	for basis := ToSeed; basis < Guess; basis++ {
		if stays && rank < basis {
			return present
		}
		if c, ok := h.elect(basis, witnesses, present.Addr); ok {
			return c
		}
	}
	// Without evidence, only what leads out counts: else a host that lost its address would go on
	// at that of Docker's bridge.
	out := slices.DeleteFunc(slices.Clone(h), func(a HostAddr) bool { return a.Role != Outside })
	if len(out) == 0 {
		return Choice{netip.AddrFrom4([4]byte{127, 0, 0, 1}), Nowhere, "this host has no address that others can reach"}
	}
	order := func(a, b HostAddr) int {
		return cmp.Or(boolean(a.NoCarrier, b.NoCarrier), boolean(h.inDoubt(a), h.inDoubt(b)), boolean(a.passing(), b.passing()),
			boolean(a.Addr().Is6(), b.Addr().Is6()), boolean(!a.Addr().IsPrivate(), !b.Addr().IsPrivate()))
	}
	best := slices.MinFunc(out, order)
	if stays && held.Role == Outside && order(held, best) == 0 {
		return present
	}
	if len(out) == 1 {
		return Choice{best.Addr(), Guess, "the only address"}
	}
	return Choice{best.Addr(), Guess, "a guess: nothing shows yet where others reach this host"}
}

// ChooseOn is Choose among the addresses of one interface. If the interface has no usable address,
// the result is 0.0.0.0 with the basis Nowhere.
func ChooseOn(name string, addrs []HostAddr, witnesses []Witness, present Choice) Choice {
	var usable []HostAddr
	for _, a := range addrs {
		if a.Interface == name && !a.Tentative {
			a.Role = Outside // The user has said that this interface leads to the members.
			usable = append(usable, a)
		}
	}
	choice := Choose(usable, witnesses, present)
	if choice.Basis == Nowhere {
		return Choice{netip.IPv4Unspecified(), Nowhere, "waiting for interface " + name}
	}
	choice.Why = "interface " + name
	return choice
}

// host is the addresses that come into question.
type host []HostAddr

func (h host) find(addr netip.Addr) (HostAddr, bool) {
	if i := slices.IndexFunc(h, func(a HostAddr) bool { return a.Addr() == addr }); i >= 0 {
		return h[i], true
	}
	return HostAddr{}, false
}

// elect returns the address for which most witnesses of a basis speak. The present one wins
// if any of them speaks for it, so that hosts with several good addresses do not change.
// Both rules come after the preference for an address with a carrier.
func (h host) elect(basis Basis, witnesses []Witness, present netip.Addr) (Choice, bool) {
	type candidate struct {
		HostAddr
		votes int
		why   string
	}
	var list []candidate
	for _, w := range witnesses {
		a, ok := h.find(w.Addr)
		if w.Basis != basis || !ok {
			continue
		}
		a = h.steady(a)
		// What others dial may be the address of a service.
		if (basis == AtSeed || basis == FromMember) && h.inDoubt(a) {
			continue
		}
		i := slices.IndexFunc(list, func(c candidate) bool { return c.Addr() == a.Addr() })
		if i < 0 {
			list, i = append(list, candidate{HostAddr: a, why: w.Why}), len(list)
		}
		list[i].votes++
	}
	if len(list) == 0 {
		return Choice{}, false
	}
	best := slices.MinFunc(list, func(a, b candidate) int {
		return cmp.Or(boolean(a.Role == Inside, b.Role == Inside), boolean(a.NoCarrier, b.NoCarrier),
			boolean(a.Addr() != present, b.Addr() != present), cmp.Compare(b.votes, a.votes), boolean(a.Addr().Is6(), b.Addr().Is6()))
	})
	return Choice{best.Addr(), basis, best.why}, true
}

// steady returns the address that stands for a: a itself, or if a is in doubt or will pass,
// a better one of the same network on its interface.
func (h host) steady(a HostAddr) HostAddr {
	for _, other := range h {
		if other.Interface == a.Interface && other.Masked().Contains(a.Addr()) &&
			cmp.Or(boolean(h.inDoubt(other), h.inDoubt(a)), boolean(other.passing(), a.passing())) < 0 {
			a = other
		}
	}
	return a
}

func (h host) inDoubt(a HostAddr) bool {
	if a.Role == Service {
		return true
	}
	return (a.Secondary || a.IsSingleIP()) && slices.ContainsFunc(h, func(o HostAddr) bool {
		return o.Interface == a.Interface && o.Addr().Is4() == a.Addr().Is4() && !o.Secondary && !o.IsSingleIP()
	})
}

// passing reports whether the address will go away soon.
func (a HostAddr) passing() bool { return a.Deprecated || a.Temporary }

// boolean orders false before true.
func boolean(a, b bool) int {
	switch {
	case a == b:
		return 0
	case b:
		return -1
	}
	return 1
}
