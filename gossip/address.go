package gossip

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/gossip/internal/transport"
	"github.com/mapgossip/mapgossip/gossip/internal/worker"
)

// Here a member finds out at which address others reach it: from the route to its seeds, and
// from where members connect. transport.Choose weighs that.

// Address is where other members dial this one.
type Address struct {
	Addr string // IP:port; the IP is 0.0.0.0 until a configured interface has had an address
	From string // where it comes from, such as "source of the route to seed lb-1"
}

// Address returns where other members dial this one. Before Run it resolves the names of the
// seeds, for a second at most.
func (c *Cluster) Address() Address {
	c.address.findAddress()
	c.mu.Lock()
	defer c.mu.Unlock()
	if isSpecific(c.cfg.Advertise) && c.address.choice.Basis != transport.Nowhere { // The choice may be that of BindInterface.
		return Address{c.members.ownAddr(), "--advertise"}
	}
	return Address{c.members.ownAddr(), c.address.choice.Why}
}

// Stray reports whether this member has no address, or has reached no other member from a new one.
// Then the silence of another member says nothing about that member. Ready gives the reason.
func (c *Cluster) Stray() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.address.strayLocked() != ""
}

// lookInterval is between two looks at the addresses of this host.
const lookInterval = time.Second

// HostAddr is one address of this host. A Transport whose host can change its address lists them.
type HostAddr = transport.HostAddr

// surroundings is what a Transport knows of the host that it runs on. One without it, of a
// test, keeps one address.
type surroundings interface {
	HostAddrs() ([]HostAddr, error)
	Way(to netip.Addr) (from netip.Addr, own bool, err error)
	// ReachedAt returns at which of its addresses other hosts connected to this one, by
	// the address of the other host.
	ReachedAt() map[netip.Addr][]netip.Addr
}

// configured returns the address of the configuration, if it has one.
func (c Config) configured() (transport.Choice, bool) {
	switch {
	case c.interfaceName() != "":
	case c.Advertise.IsValid():
		return transport.Choice{Addr: c.Advertise.Addr().Unmap(), Why: "--advertise"}, true
	case isSpecific(c.Bind):
		return transport.Choice{Addr: c.Bind.Addr().Unmap(), Why: "--bind"}, true
	}
	return transport.Choice{}, false
}

// addressWatcher chooses the address at which others reach this member, and follows its changes.
type addressWatcher struct {
	*env
	mu       *guard
	life     *lifecycle
	net      *endpoint
	members  *members
	contacts *contacts
	resolver *resolver

	host surroundings           // nil if the address cannot change
	move func(transport.Choice) // begins a run at another address

	// mu guards the rest.
	choice    transport.Choice
	outage    string // why this member has no usable address at present; empty if it has one
	movedFrom string // the address before, until another member is reached from the present one
}

// chooseAddress returns the address that others are to dial by all that is known now. present is
// the choice until now, or zero.
func (aw *addressWatcher) chooseAddress(present transport.Choice) (transport.Choice, error) {
	if at, ok := aw.cfg.configured(); ok || aw.host == nil {
		return at, nil
	}
	addrs, err := aw.host.HostAddrs()
	if err != nil {
		return present, fmt.Errorf("find the address at which others reach this host: %w", err)
	}
	if name := aw.cfg.interfaceName(); name != "" {
		return transport.ChooseOn(name, addrs, aw.witnesses(), present), nil
	}
	return transport.Choose(addrs, aw.witnesses(), present), nil
}

// findAddress makes sure that a member that has not run yet begins where its seeds lead to.
func (aw *addressWatcher) findAddress() {
	if aw.host == nil || aw.life.begun.Load() {
		return
	}
	aw.resolver.resolveSeeds()
	if at, err := aw.chooseAddress(aw.present()); err == nil {
		aw.follow(at)
	}
}

func (aw *addressWatcher) present() transport.Choice {
	aw.mu.Lock()
	defer aw.mu.Unlock()
	return aw.choice
}

// addressLoop follows the address of this host. A change counts once two looks in a row have seen
// it, because an address may go for a moment only, as when its lease is renewed.
func (aw *addressWatcher) addressLoop() {
	if aw.host == nil {
		return
	}
	had := aw.has(aw.present().Addr)
	for last := (transport.Choice{}); worker.Pause(aw.life.ctx, aw.net.untilBeat(lookInterval)); {
		at, err := aw.chooseAddress(aw.present())
		if err != nil {
			aw.log.Debug("address not checked", "error", err)
			continue
		}
		// One from the configuration may be translated on the way, and never have been here.
		if at.Basis == transport.Configured {
			has := aw.has(at.Addr)
			if had && !has {
				at.Basis = transport.Nowhere
			}
			had = had || has
		}
		if at.Addr == last.Addr && at.Basis == last.Basis {
			aw.follow(at)
		}
		last = at
	}
}

// has reports whether this host has an address on an interface that is up.
func (aw *addressWatcher) has(addr netip.Addr) bool {
	addrs, err := aw.host.HostAddrs()
	return err != nil || slices.ContainsFunc(addrs, func(a transport.HostAddr) bool { return a.Addr() == addr })
}

// follow takes over what addressLoop has found. A member without any address stays what it is,
// because its own one may come back.
func (aw *addressWatcher) follow(at transport.Choice) {
	aw.mu.Lock()
	lost := at.Basis == transport.Nowhere && (aw.choice.Basis != transport.Nowhere || aw.cfg.interfaceName() != "")
	moves := !lost && at.Addr != aw.choice.Addr
	if !lost && !moves {
		aw.choice = at
	}
	aw.mu.Unlock()
	if moves {
		aw.move(at)
	}
	err := aw.confine(lost)
	aw.noteOutage(lost, err)
}

// confine keeps the port of a member with a configured interface open only while the interface has
// this member's address. lost says that the interface has no address.
func (aw *addressWatcher) confine(lost bool) error {
	if aw.cfg.interfaceName() == "" || aw.net.transport == nil {
		return nil
	}
	own := aw.present()
	switch {
	case lost || own.Basis == transport.Nowhere:
		aw.net.transport.Suspend()
		return nil
	case aw.cfg.BindInterface != "":
		return aw.net.transport.Listen(own.Addr, own.Addr)
	}
	return aw.net.transport.Listen(aw.cfg.Bind.Addr(), own.Addr)
}

// noteOutage records and logs whether this member has a usable address. listenErr is the result of confine.
func (aw *addressWatcher) noteOutage(lost bool, listenErr error) {
	aw.mu.Lock()
	defer aw.mu.Unlock()
	own, name := aw.members.ownAddr(), aw.cfg.interfaceName()
	var outage string
	switch {
	case listenErr != nil:
		outage = listenErr.Error()
	case lost && name != "":
		outage = fmt.Sprintf("waiting for interface %s, which is missing, is down or has no address: bring it up, or correct --bind and --advertise, which take no host names", name)
	case lost:
		outage = fmt.Sprintf("its host has lost the address %s, or the link to the network, and has no other one", own)
	}
	switch {
	case outage == aw.outage || aw.life.closed:
	case outage != "":
		aw.mu.logLater(aw.log.Warn, "no member can reach this one: "+outage)
	default:
		aw.mu.logLater(aw.log.Info, "this host has its address again", "addr", own)
		wake(aw.contacts.hurry)
	}
	aw.outage = outage
}

// suspended reports whether this member waits for its interface, and so can try no other member.
func (aw *addressWatcher) suspended() bool {
	aw.mu.Lock()
	defer aw.mu.Unlock()
	return aw.outage != "" && aw.cfg.interfaceName() != ""
}

// strayLocked returns why no member reaches this one at present; empty if nothing is known against it.
func (aw *addressWatcher) strayLocked() string {
	switch own := aw.members.ownAddr(); {
	case aw.outage != "":
		return "no member can reach this one: " + aw.outage
	case aw.movedFrom != "":
		return fmt.Sprintf("the address of this host changed from %s to %s: no other member reached from there yet", aw.movedFrom, own)
	}
	return ""
}

// maxWitnesses bounds how many members are asked for where they reach this host.
const maxWitnesses = 16

// World-wide addresses that no host has. The way there is the default route.
var elsewhere = [...]netip.Addr{netip.AddrFrom4([4]byte{192, 0, 2, 1}), netip.AddrFrom16([16]byte{0x20, 0x01, 0x0d, 0xb8, 15: 1})}

// witnesses returns what shows at which address others reach this host.
func (aw *addressWatcher) witnesses() (seen []transport.Witness) {
	type contact struct {
		name string
		addr netip.Addr
	}
	var seeds, members []contact
	aw.mu.Lock()
	for _, d := range aw.contacts.seeds {
		for _, addr := range d.addrs {
			seeds = append(seeds, contact{d.text, addr.Addr()})
		}
	}
	for _, p := range aw.members.peers() {
		if addr, err := netip.ParseAddrPort(p.addr); err == nil {
			members = append(members, contact{p.Node, addr.Addr()})
		}
	}
	for _, addr := range aw.contacts.lostAddrs() {
		members = append(members, contact{cmp.Or(aw.contacts.lost[addr].node, addr.String()), addr.Addr()})
	}
	aw.mu.Unlock()

	way := func(basis transport.Basis, what string, to contact) {
		from, own, err := aw.host.Way(to.addr)
		switch {
		case err != nil: // no route at present
		case !own:
			seen = append(seen, transport.Witness{Basis: basis, Addr: from, Why: what + to.name})
		case basis == transport.ToSeed:
			seen = append(seen, transport.Witness{Basis: transport.AtSeed, Addr: to.addr, Why: "this host is seed " + to.name})
		}
	}
	for _, d := range seeds {
		way(transport.ToSeed, "source of the route to seed ", d)
	}
	reached := aw.host.ReachedAt()
	for _, m := range members[:min(len(members), maxWitnesses)] {
		way(transport.ToMember, "source of the route to member ", m)
		for _, at := range slices.Compact(slices.SortedFunc(slices.Values(reached[m.addr]), netip.Addr.Compare)) {
			seen = append(seen, transport.Witness{Basis: transport.FromMember, Addr: at, Why: "member " + m.name + " reaches this host there"})
		}
	}
	for _, addr := range elsewhere {
		way(transport.WayOut, "the default route", contact{addr: addr})
	}
	return seen
}
