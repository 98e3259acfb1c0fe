package gossip

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/gossip/transport"
)

// Here a member finds out at which address others reach it: from the way to its seeds, and
// from where members connect. transport.Choose weighs that.

// Address is where other members dial this one.
type Address struct {
	Addr string // IP:port
	From string // where it comes from, such as "the way to seed lb-1"
}

// Address returns where other members dial this one. Before Run it resolves the names of the
// seeds, for a second at most.
func (c *Cluster) Address() Address {
	c.findAddress()
	c.mu.Lock()
	defer c.mu.Unlock()
	return Address{c.members.ownAddr(), c.address.Why}
}

// lookInterval is between two looks at the addresses of this host.
const lookInterval = time.Second

// surroundings is what a Transport knows of the host that it runs on. One without it, of a
// test, keeps one address.
type surroundings interface {
	HostAddrs() ([]transport.HostAddr, error)
	Way(to netip.Addr) (from netip.Addr, own bool, err error)
	// ReachedAt returns at which of its addresses other hosts connected to this one, by
	// the address of the other host.
	ReachedAt() map[netip.Addr][]netip.Addr
}

// configured returns the address of the configuration, if it has one.
func (c Config) configured() (transport.Choice, bool) {
	switch {
	case c.Advertise.IsValid():
		return transport.Choice{Addr: c.Advertise.Addr().Unmap(), Why: "--advertise"}, true
	case c.Bind.IsValid() && !c.Bind.Addr().IsUnspecified():
		return transport.Choice{Addr: c.Bind.Addr().Unmap(), Why: "--bind"}, true
	}
	return transport.Choice{}, false
}

// chooseAddress returns the address that others are to dial by all that is known now. present is
// the choice until now, or zero.
func (c *Cluster) chooseAddress(present transport.Choice) (transport.Choice, error) {
	if at, ok := c.cfg.configured(); ok || c.host == nil {
		return at, nil
	}
	addrs, err := c.host.HostAddrs()
	if err != nil {
		return present, fmt.Errorf("find the address at which others reach this host: %w", err)
	}
	return transport.Choose(addrs, c.witnesses(), present), nil
}

// findAddress makes sure that a member that has not run yet begins where its seeds lead to.
func (c *Cluster) findAddress() {
	if c.host == nil || c.begun.Load() {
		return
	}
	c.resolveSeeds()
	if at, err := c.chooseAddress(c.present()); err == nil {
		c.follow(at)
	}
}

func (k *knowledge) present() transport.Choice {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.address
}

// addressLoop follows the address of this host. A change counts once two looks in a row have seen
// it, because an address may go for a moment only, as when its lease is renewed.
func (c *Cluster) addressLoop() {
	if c.host == nil {
		return
	}
	had := c.has(c.present().Addr)
	for last := (transport.Choice{}); pause(c.ctx, c.UntilBeat(lookInterval)); {
		at, err := c.chooseAddress(c.present())
		if err != nil {
			c.log.Debug("address not checked", "error", err)
			continue
		}
		// One from the configuration may be translated on the way, and never have been here.
		if at.Basis == transport.Configured && had && !c.has(at.Addr) {
			at.Basis = transport.Nowhere
		}
		if at.Addr == last.Addr && at.Basis == last.Basis {
			c.follow(at)
		}
		last = at
	}
}

// has reports whether this host can use an address at present.
func (c *Cluster) has(addr netip.Addr) bool {
	addrs, err := c.host.HostAddrs()
	return err != nil || slices.ContainsFunc(addrs, func(a transport.HostAddr) bool { return a.Addr() == addr })
}

// follow takes over what addressLoop has found. A member without any address stays what it is,
// because its own one may come back.
func (c *Cluster) follow(at transport.Choice) {
	c.mu.Lock()
	lost, own := at.Basis == transport.Nowhere && c.address.Basis != transport.Nowhere, c.members.ownAddr()
	moves := !lost && at.Addr != c.address.Addr
	switch {
	case moves:
	case lost && !c.lost:
		c.noteLocked(func() {
			c.log.Warn("no member can reach this one: its host has lost the address, or the link to the network", "addr", own)
		})
	case !lost:
		c.address = at
		if c.lost {
			c.noteLocked(func() { c.log.Info("this host has its address again", "addr", own) })
			wake(c.hurry)
		}
	}
	c.lost = lost
	c.unlock()
	if moves {
		c.move(at)
	}
}

// strayLocked returns why no member reaches this one at present; empty if nothing is known against it.
func (k *knowledge) strayLocked() string {
	switch own := k.members.ownAddr(); {
	case k.lost:
		return fmt.Sprintf("no member can reach this one: its host has lost the address %s, or the link to the network, and has no other one", own)
	case k.movedFrom != "":
		return fmt.Sprintf("the address of this host changed from %s to %s: no other member reached from there yet", k.movedFrom, own)
	}
	return ""
}

// maxWitnesses bounds how many members are asked for where they reach this host.
const maxWitnesses = 16

// World-wide addresses that no host has. The way there is the default route.
var elsewhere = [...]netip.Addr{netip.AddrFrom4([4]byte{192, 0, 2, 1}), netip.AddrFrom16([16]byte{0x20, 0x01, 0x0d, 0xb8, 15: 1})}

// witnesses returns what shows at which address others reach this host.
func (c *Cluster) witnesses() (seen []transport.Witness) {
	type contact struct {
		name string
		addr netip.Addr
	}
	var seeds, members []contact
	c.mu.Lock()
	for _, d := range c.contacts.seeds {
		for _, addr := range d.addrs {
			seeds = append(seeds, contact{d.text, addr.Addr()})
		}
	}
	for _, p := range c.members.peers() {
		if addr, err := netip.ParseAddrPort(p.addr); err == nil {
			members = append(members, contact{p.Node, addr.Addr()})
		}
	}
	for _, addr := range c.contacts.lostAddrs() {
		members = append(members, contact{cmp.Or(c.contacts.lost[addr].node, addr.String()), addr.Addr()})
	}
	c.mu.Unlock()

	way := func(basis transport.Basis, what string, to contact) {
		from, own, err := c.host.Way(to.addr)
		switch {
		case err != nil: // no route at present
		case !own:
			seen = append(seen, transport.Witness{Basis: basis, Addr: from, Why: what + to.name})
		case basis == transport.ToSeed:
			seen = append(seen, transport.Witness{Basis: transport.AtSeed, Addr: to.addr, Why: "this host is seed " + to.name})
		}
	}
	for _, d := range seeds {
		way(transport.ToSeed, "the way to seed ", d)
	}
	reached := c.host.ReachedAt()
	for _, m := range members[:min(len(members), maxWitnesses)] {
		way(transport.ToMember, "the way to member ", m)
		for _, at := range slices.Compact(slices.SortedFunc(slices.Values(reached[m.addr]), netip.Addr.Compare)) {
			seen = append(seen, transport.Witness{Basis: transport.FromMember, Addr: at, Why: "member " + m.name + " reaches this host there"})
		}
	}
	for _, addr := range elsewhere {
		way(transport.WayOut, "the default route", contact{addr: addr})
	}
	return seen
}
