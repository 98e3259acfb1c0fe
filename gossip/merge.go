package gossip

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/mapgossip/mapgossip/gossip/internal/swim"
	"github.com/mapgossip/mapgossip/gossip/internal/worker"
	"github.com/mapgossip/mapgossip/internal/wire"
)

// What identity.go decides is carried out here.

const (
	maxFormerIDs = 64
	// Changes of the identity in tellPause, and in tellEach for each member, are told together.
	tellPause = 100 * time.Millisecond
	tellEach  = 10 * time.Millisecond
)

var errOtherCluster = errors.New("it is of another cluster")

// unifier joins at one address, and makes two clusters one if they belong together.
type unifier struct {
	*env
	mu       *guard
	life     *lifecycle
	net      *endpoint
	members  *members
	contacts *contacts
	identity *identity
	resolver *resolver

	calls  sync.Map      // of *call, by the name in the address that it dials
	callID atomic.Uint64 // of the latest call
}

// tellLoop settles what this member says of the cluster, and tells the others if that changed.
func (u *unifier) tellLoop() {
	pushed := ""
	for u.life.await(u.identity.changed) && !u.life.leaving.Load() {
		u.mu.Lock()
		u.identity.settleLocked()
		news, members := u.identity.Cluster != u.identity.told, len(u.members.byName)
		u.mu.Unlock()
		if news {
			u.tell()
		}
		worker.Pause(u.life.ctx, tellPause+time.Duration(members)*tellEach)
		pushed = u.pushID(pushed)
	}
}

// pushID does a push/pull with some members that still have another cluster ID, and each of these does the same. Gossip can miss
// them: they refuse the members of the other cluster, and pings from those use up the retransmits. It acts once for each
// ID: pushed is what it returned last.
func (u *unifier) pushID(pushed string) string {
	u.mu.Lock()
	defer u.mu.Unlock()
	if id := u.identity.ID; id == pushed || id != u.identity.told.ID { // memberlist must have the ID first
		return pushed
	}
	left := newsPings
	for _, r := range u.members.byName {
		if p := r.peer; p != nil && left > 0 && !u.identity.hasOurIDLocked(r) {
			left--
			u.life.launch(func() { u.net.pushPull(p) })
		}
	}
	return u.identity.ID
}

// tell has memberlist gossip what this member says of the cluster now.
func (u *unifier) tell() {
	u.net.updateMeta()
	u.members.noteOwnUpdate("")
}

// called handles the join of a member of another cluster, and returns the card for the answer. The
// caller alone knows whether it is new, and then calls again. hasPeers: the caller lists other living members,
// which its stage says only a moment later.
func (u *unifier) called(caller party, hasPeers bool, own map[netip.AddrPort]bool) wire.Card {
	u.mu.Lock()
	self := u.identity.partyLocked(own)
	belong, former := belongs(caller, self, false), slices.Contains(u.identity.former, caller.ID)
	if caller.Stage >= wire.Forming || hasPeers { // a single host at the door is no cluster
		u.identity.meetLocked(meeting{addr: caller.addr, called: true}, caller, caller.BySeed, belong || former)
	}
	acts := (belong || former) && u.life.running.Load() && !u.life.leaving.Load()
	joins := acts && outranks(caller.Cluster, self.Cluster)
	if joins {
		u.identity.changeLocked(adopt(self.Cluster, caller.Cluster))
	}
	u.mu.Unlock()
	if joins {
		u.log.Info("joins the cluster of a member that connected", "addr", caller.addr)
		u.tell() // before memberlist answers
	} else if acts && !belong { // the caller cannot know
		u.life.launch(func() { u.invite(caller) })
	}
	return self.Card
}

// unite does what follows from an answer of a member of another cluster. wanted: an operator wants the two
// to be one. It reports whether this member has the other one's ID now, and is to call again.
func (u *unifier) unite(addr netip.AddrPort, callee party, wanted bool) (joins bool) {
	own := u.resolver.ownAddrs()
	u.mu.Lock()
	u.identity.settleLocked() // a seed may have led to a cluster just now
	self := u.identity.partyLocked(own)
	bySeed := u.contacts.seedAt(addr) != nil
	// A new member chooses one cluster, and only if its other seeds lead to none that it belongs to anyway.
	isNew := u.identity.isNew && !u.identity.awaitsOtherLocked(addr)
	self.BySeed = bySeed || isNew && u.identity.upgraded // the earlier run accepted whoever was there
	wasOne := callee.ID == self.ID || slices.Contains(u.identity.former, callee.ID) || returns(callee, u.contacts.lost[addr].node)
	together := wanted || wasOne || belongs(self, callee, isNew)
	u.contacts.tried(addr)
	u.identity.meetLocked(meeting{addr: addr.String()}, callee, bySeed, together)
	if joins = together && (callee.ID == self.ID || outranks(callee.Cluster, self.Cluster)); joins {
		u.identity.changeLocked(adopt(self.Cluster, callee.Cluster))
	}
	u.mu.Unlock()
	switch {
	case joins:
		u.log.Info("joins the cluster of another member", "addr", addr)
		u.tell()
	case together:
		u.invite(callee)
	}
	return joins
}

// invite asks a member to take over the ID of this cluster.
func (u *unifier) invite(p party) {
	u.mu.Lock()
	i := wire.Invite{From: u.identity.Cluster, To: p.Cluster, Addr: u.members.ownAddr()}
	u.mu.Unlock()
	i.From.Stage = max(i.From.Stage, p.Stage) // An invitation never ranks below its receiver by the stage.
	addr, err := netip.ParseAddrPort(p.addr)
	if err == nil {
		err = u.net.me().list.SendReliable(&memberlist.Node{Addr: net.IP(addr.Addr().AsSlice()), Port: addr.Port()}, i.Encode(u.net.me().name))
	}
	if err != nil {
		u.log.Debug("invitation not sent", "addr", p.addr, "error", err)
	}
}

// invitedLocked takes over another ID, if the sender decided by what still holds. A member asks its own
// seeds first: a host at an inherited address may be called by whoever knew the one before it.
func (u *unifier) invitedLocked(i wire.Invite) {
	ours := u.identity.Cluster
	if ours.ID != i.To.ID || ours.ID == i.From.ID || ours.Stage != i.To.Stage || u.identity.isNew && u.identity.untriedSeedLocked() != "" {
		return // who still means it asks again
	}
	u.identity.changeLocked(adopt(ours, i.From))
	u.life.launch(func() {
		u.log.Info("joins the cluster of a member that connected", "addr", i.Addr)
		u.tell()
		if _, err := u.net.me().list.Join([]string{i.Addr}); err != nil {
			u.log.Debug("join failed", "addr", i.Addr, "error", err)
		}
	})
}

// Merge makes this member's cluster and the one of the member at seed, HOST[:PORT], one cluster.
func (c *Cluster) Merge(ctx context.Context, seed string) error { return c.unifier.merge(ctx, seed) }

func (u *unifier) merge(ctx context.Context, text string) error {
	host, port, err := SplitSeed(text)
	if err != nil {
		return fmt.Errorf("seed %q: %w", text, err)
	}
	addrs, err := u.resolver.lookup(ctx, host)
	if err != nil {
		return fmt.Errorf("merge with the cluster of %s: %w", text, err)
	}
	err = fmt.Errorf("%s has no address", host)
	for _, a := range addrs {
		addr := netip.AddrPortFrom(a.Unmap(), port)
		for {
			if _, err = u.reach(addr, true, maxCalls); err == nil {
				return nil
			}
			if !errors.Is(err, errOtherCluster) {
				if ctx.Err() == nil { // the diagnosis can take seconds
					err = errors.New(u.net.whyNoJoin(addr.String(), err))
				}
				break
			}
			if !worker.Pause(ctx, firstRetry) {
				return fmt.Errorf("merge with the cluster of %s: %w", text, context.Cause(ctx))
			}
		}
	}
	return fmt.Errorf("merge with the cluster of %s: %w", text, err)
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

// call joins once. The name in the address takes the call to listTransport.DialAddressTimeout.
func (u *unifier) call(addr netip.AddrPort) (call, error) {
	a := &call{addr: addr}
	name := fmt.Sprintf("call %d", u.callID.Add(1))
	u.calls.Store(name, a)
	defer u.calls.Delete(name)
	_, err := u.net.me().list.Join([]string{swim.JoinTarget(name, addr.String())})
	if a.outdated { // Join does not wrap errors.
		err = errOutdated
	}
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
