package gossip

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/mapgossip/mapgossip/gossip/wire"
	"github.com/mapgossip/mapgossip/internal/random"
)

// What identity.go decides is carried out here.

const (
	maxFormerIDs = 64
	// Changes of the identity in tellPause, and in tellEach for each member, are told together.
	tellPause = 100 * time.Millisecond
	tellEach  = 10 * time.Millisecond
)

var errOtherCluster = errors.New("it is of another cluster")

// identity is what this member knows of its cluster, and of other clusters that it met.
type identity struct {
	*env
	mu       *guard
	members  *members
	maps     *localMaps
	contacts *contacts
	changed  chan struct{} // a token: see what the members say of the cluster

	// mu guards the rest.
	wire.Cluster              // as this member sees it
	told         wire.Cluster // as it told it last
	former       []string     // IDs that the cluster had before, the latest last: absent members come back with one
	isNew        bool         // see belongs
	upgraded     bool         // an earlier run of a version that knew no IDs left addresses of members
	met          map[meeting]encounter
}

// savedIdentity is what the next run must know. The JSON names are those of state directories.
type savedIdentity struct {
	ID     string            `json:"id"`
	Stage  wire.Stage        `json:"stage"`
	New    bool              `json:"new,omitempty"`
	Former []string          `json:"former,omitempty"`
	Nodes  map[string]string `json:"nodes,omitempty"` // by address: the member that was there

	Members []savedMember `json:"members,omitempty"` // see saved
	Past    []byte        `json:"past,omitempty"`    // see savedPast
	Filled  bool          `json:"filled,omitempty"`  // see localMaps.filledBefore
	Last    bool          `json:"last,omitempty"`    // see isLastLocked
}

// load takes what Identity returned in an earlier run, if there was one. It returns
// savedIdentity.Nodes.
func (id *identity) load() map[string]string {
	var s savedIdentity
	upgraded := false
	if json.Unmarshal(id.cfg.Identity, &s) != nil || !wire.ValidClusterID(s.ID) || s.Stage > wire.Formed {
		s = savedIdentity{ID: wire.NewClusterID(id.cfg.Now(), random.Bytes(id.random, 3))}
		upgraded = len(id.cfg.Known) > 0
	} else {
		// The earlier run may have left entries although it was still seeking, or had not saved that it joined. So
		// this member ranks by its age, and a younger cluster fills from it.
		s.Stage = max(s.Stage, wire.Alone)
	}
	id.Cluster, id.former = wire.Cluster{ID: s.ID, Stage: s.Stage}, s.Former
	id.isNew, id.upgraded = s.New || s.Stage < wire.Forming, upgraded
	return s.Nodes
}

// ID returns the cluster ID, which all members of one cluster share. It changes when this cluster merges
// into an older one. Safe for concurrent use.
func (c *Cluster) ID() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.identity.ID
}

// Identity returns what tells this member's cluster from others, and who is in it: Config.Identity of
// a later run.
func (c *Cluster) Identity() []byte {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := savedIdentity{ID: c.identity.ID, Stage: c.identity.Stage, New: c.identity.isNew, Former: c.identity.former,
		Nodes: make(map[string]string), Members: c.members.saved(c.roster.listingsLocked()), Past: c.members.savedPast()}
	s.Filled = c.maps.filledBefore || len(c.maps.all()) > 0 && c.maps.allFilled()
	s.Last = c.readiness.isLastLocked()
	for addr, l := range c.contacts.lost {
		if l.node != "" {
			s.Nodes[addr.String()] = l.node
		}
	}
	for _, p := range c.members.peers() {
		s.Nodes[p.addr] = p.Node
	}
	text, _ := json.Marshal(s) // strings and numbers only
	return text
}

// metaOf is what memberlist tells the others of a run of this member from now on.
func (id *identity) metaOf(r *run) wire.Meta {
	id.mu.Lock()
	defer id.mu.Unlock()
	m := r.Meta
	id.told = id.Cluster
	m.Cluster = id.Cluster
	return m
}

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

	calls   sync.Map      // of *call, by the name in the address that it dials
	callID  atomic.Uint64 // of the latest call
	telling chan struct{} // has a value while the others are told what this member says of the cluster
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
		pause(u.life.ctx, tellPause+time.Duration(members)*tellEach)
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
	u.telling <- struct{}{} // else an older one could seem to be newer
	defer func() { <-u.telling }()
	_ = u.net.me().list.UpdateNode(1) // it does not wait until that has left
}

// settleLocked looks at what the members say of the cluster.
func (id *identity) settleLocked() {
	var peers []wire.Cluster
	for _, r := range id.members.byName {
		if r.peer != nil {
			peers = append(peers, r.cluster)
		}
	}
	now := id.Cluster
	if id.contacts.alone {
		now.Stage = max(now.Stage, wire.Alone)
	}
	id.changeLocked(follow(now, peers))
	maps.DeleteFunc(id.met, id.overLocked)
	if len(peers) > 0 && (id.contacts.alone || slices.ContainsFunc(id.contacts.seeds, func(d *seed) bool { return d.reached })) {
		id.isNew = false
	}
}

// changeLocked is the one place at which the ID changes.
func (id *identity) changeLocked(now wire.Cluster) {
	was := id.Cluster
	if now == was {
		return
	}
	id.Cluster = now
	if now.ID != was.ID {
		if was.Stage >= wire.Forming {
			id.addFormerLocked(was.ID)
		}
		id.maps.unfill()
		wake(id.members.arrivals) // each member has yet to hear of those that it refused before
	}
	wake(id.changed)
}

// addFormerLocked notes an earlier ID that other members may still have.
func (id *identity) addFormerLocked(was string) {
	former := append(slices.DeleteFunc(id.former, func(other string) bool { return other == was || other == id.ID }), was)
	id.former = former[max(0, len(former)-maxFormerIDs):]
}

// admitsLocked returns why another member is none of this cluster; nil if it is.
func (id *identity) admitsLocked(name string, theirs wire.Cluster) error {
	if r := id.members.byName[name]; name == id.members.self || r != nil && !r.gone() {
		return nil // its ID changed: settleLocked and the next round of joining see to that
	}
	if theirs.ID != "" && theirs.ID != id.ID && !id.members.acceptsAll() {
		return errOtherCluster
	}
	return nil
}

// foreign returns a member of another cluster, if the living members of which the member sender told are
// one: sender itself, unless it knows no IDs.
func (id *identity) foreign(sender string, living iter.Seq[party]) (other party, found bool) {
	id.mu.Lock()
	defer id.mu.Unlock()
	for p := range living {
		r := id.members.byName[p.name]
		switch {
		case p.ID == "":
		case p.ID == id.ID && p.node == id.cfg.Node: // an earlier run: the cluster may have another ID by now
		case p.ID == id.ID || r != nil && !r.gone():
			return party{}, false // admitsLocked looks at each of the others
		case !found || p.name == sender:
			other, found = p, true
		}
	}
	return other, found && !id.members.acceptsAll()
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
	i.From.Stage = max(i.From.Stage, p.Stage) // released versions rank by the stage first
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
			if !pause(ctx, firstRetry) {
				return fmt.Errorf("merge with the cluster of %s: %w", text, context.Cause(ctx))
			}
		}
	}
	return fmt.Errorf("merge with the cluster of %s: %w", text, err)
}
