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
// knowledge.mu guards it.
type identity struct {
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

	Members []savedMember `json:"members,omitempty"` // see savedLocked
	Past    []byte        `json:"past,omitempty"`    // see savedPastLocked
	Filled  bool          `json:"filled,omitempty"`  // see localMaps.filledBefore
}

// loadIdentity takes what Identity returned in an earlier run, if there was one. It returns
// savedIdentity.Nodes.
func (k *knowledge) loadIdentity() map[string]string {
	var s savedIdentity
	upgraded := false
	if json.Unmarshal(k.cfg.Identity, &s) != nil || !wire.ValidClusterID(s.ID) || s.Stage > wire.Formed {
		s = savedIdentity{ID: wire.NewClusterID(k.cfg.Now(), random.Bytes(k.random, 3))}
		upgraded = len(k.cfg.Known) > 0
	} else {
		// The earlier run may have left entries although it was still seeking, or had not saved that it joined. So
		// this member ranks by its age, and a younger cluster fills from it.
		s.Stage = max(s.Stage, wire.Alone)
	}
	k.identity = identity{Cluster: wire.Cluster{ID: s.ID, Stage: s.Stage}, former: s.Former,
		isNew: s.New || s.Stage < wire.Forming, upgraded: upgraded, met: make(map[meeting]encounter)}
	return s.Nodes
}

// Identity returns what tells this member's cluster from others, and who is in it: Config.Identity of
// a later run.
func (k *knowledge) Identity() []byte {
	k.mu.Lock()
	defer k.mu.Unlock()
	s := savedIdentity{ID: k.identity.ID, Stage: k.identity.Stage, New: k.identity.isNew, Former: k.identity.former,
		Nodes: make(map[string]string), Members: k.savedLocked(), Past: k.savedPastLocked()}
	s.Filled = k.maps.filledBefore || len(k.maps.all()) > 0 && k.maps.allFilled()
	for addr, l := range k.contacts.lost {
		if l.node != "" {
			s.Nodes[addr.String()] = l.node
		}
	}
	for _, p := range k.members.peers() {
		s.Nodes[p.addr] = p.Node
	}
	text, _ := json.Marshal(s) // strings and numbers only
	return text
}

// metaOf is what memberlist tells the others of a run of this member from now on.
func (k *knowledge) metaOf(r *run) wire.Meta {
	k.mu.Lock()
	defer k.mu.Unlock()
	m := r.Meta
	k.identity.told = k.identity.Cluster
	m.Cluster = k.identity.Cluster
	return m
}

// tellLoop settles what this member says of the cluster, and tells the others if that changed.
func (c *Cluster) tellLoop() {
	for {
		select {
		case <-c.ctx.Done():
			return
		case <-c.identityChanged:
		}
		if c.leaving.Load() {
			return
		}
		c.mu.Lock()
		c.settleLocked()
		news, members := c.identity.Cluster != c.identity.told, len(c.members.byName)
		c.mu.Unlock()
		if news {
			c.tell()
		}
		pause(c.ctx, tellPause+time.Duration(members)*tellEach)
	}
}

// tell has memberlist gossip what this member says of the cluster now.
func (c *Cluster) tell() {
	c.telling <- struct{}{} // else an older one could seem to be newer
	defer func() { <-c.telling }()
	_ = c.me().list.UpdateNode(1) // it does not wait until that has left
}

// settleLocked looks at what the members say of the cluster.
func (k *knowledge) settleLocked() {
	var peers []wire.Cluster
	for _, r := range k.members.byName {
		if r.peer != nil {
			peers = append(peers, r.cluster)
		}
	}
	now := k.identity.Cluster
	if k.contacts.alone {
		now.Stage = max(now.Stage, wire.Alone)
	}
	k.changeLocked(follow(now, peers))
	maps.DeleteFunc(k.identity.met, k.overLocked)
	if len(peers) > 0 && (k.contacts.alone || slices.ContainsFunc(k.contacts.seeds, func(d *seed) bool { return d.reached })) {
		k.identity.isNew = false
	}
}

// changeLocked is the one place at which the ID changes.
func (k *knowledge) changeLocked(now wire.Cluster) {
	was := k.identity.Cluster
	if now == was {
		return
	}
	k.identity.Cluster = now
	if now.ID != was.ID {
		if was.Stage >= wire.Forming {
			former := append(slices.DeleteFunc(k.identity.former, func(id string) bool { return id == was.ID || id == now.ID }), was.ID)
			k.identity.former = former[max(0, len(former)-maxFormerIDs):]
		}
		k.unfillLocked()
		wake(k.memberMet) // each member has yet to hear of those that it refused before
	}
	wake(k.identityChanged)
}

// merging returns Sender.Merging: unfillLocked was called, and the map is not filled again. A member that was
// just upgraded shares its history with whoever it meets, so it still refuses what was deleted.
func (k *knowledge) merging(m *localMap) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return m.notBefore != 0 && !k.identity.upgraded
}

// openLocked reports whether a member lives that knows no IDs. It accepts all and passes their entries
// on, so whoever it tells of is of this cluster.
func (k *knowledge) openLocked() bool {
	for _, r := range k.members.byName {
		if r.peer != nil && r.cluster.ID == "" {
			return true
		}
	}
	return false
}

// admitsLocked returns why another member is none of this cluster; nil if it is.
func (k *knowledge) admitsLocked(name string, theirs wire.Cluster) error {
	if r := k.members.byName[name]; name == k.members.self || r != nil && !r.gone() {
		return nil // its ID changed: settleLocked and the next round of joining see to that
	}
	if theirs.ID != "" && theirs.ID != k.identity.ID && !k.openLocked() {
		return errOtherCluster
	}
	return nil
}

// foreign returns a member of another cluster, if the living members of which the member sender told are
// one: sender itself, unless it knows no IDs.
func (k *knowledge) foreign(sender string, living iter.Seq[party]) (other party, found bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for p := range living {
		r := k.members.byName[p.name]
		switch {
		case p.ID == "":
		case p.ID == k.identity.ID && p.node == k.cfg.Node: // an earlier run: the cluster may have another ID by now
		case p.ID == k.identity.ID || r != nil && !r.gone():
			return party{}, false // admitsLocked looks at each of the others
		case !found || p.name == sender:
			other, found = p, true
		}
	}
	return other, found && !k.openLocked()
}

// called handles the join of a member of another cluster, and returns the card for the answer. The
// caller alone knows whether it is new, and then calls again.
func (c *Cluster) called(caller party, own map[netip.AddrPort]bool) wire.Card {
	c.mu.Lock()
	self := c.partyLocked(own)
	belong, former := belongs(caller, self, false), slices.Contains(c.identity.former, caller.ID)
	if caller.Stage >= wire.Forming { // a single host at the door is no cluster
		c.meetLocked(meeting{addr: caller.addr, called: true}, caller, caller.BySeed, belong || former)
	}
	acts := (belong || former) && c.running.Load() && !c.leaving.Load()
	joins := acts && outranks(caller.Cluster, self.Cluster)
	if joins {
		c.changeLocked(adopt(self.Cluster, caller.Cluster))
	}
	c.unlock()
	if joins {
		c.log.Info("joins the cluster of a member that called", "addr", caller.addr)
		c.tell() // before memberlist answers
	} else if acts && !belong { // the caller cannot know
		c.launch(func() { c.invite(caller) })
	}
	return self.Card
}

// unite does what follows from an answer of a member of another cluster. wanted: an operator wants the two
// to be one. It reports whether this member has the other one's ID now, and is to call again.
func (c *Cluster) unite(addr netip.AddrPort, callee party, wanted bool) (joins bool) {
	own := c.ownAddrs()
	c.mu.Lock()
	c.settleLocked() // a seed may have led to a cluster just now
	self := c.partyLocked(own)
	bySeed := c.contacts.seedAt(addr) != nil
	// A new member chooses one cluster, and only if its other seeds lead to none that it belongs to anyway.
	isNew := c.identity.isNew && !c.awaitsOtherLocked(addr)
	self.BySeed = bySeed || isNew && c.identity.upgraded // the earlier run accepted whoever was there
	wasOne := callee.ID == self.ID || slices.Contains(c.identity.former, callee.ID) || returns(callee, c.contacts.lost[addr].node)
	together := wanted || wasOne || belongs(self, callee, isNew)
	c.contacts.tried(addr)
	c.meetLocked(meeting{addr: addr.String()}, callee, bySeed, together)
	if joins = together && (callee.ID == self.ID || outranks(callee.Cluster, self.Cluster)); joins {
		c.changeLocked(adopt(self.Cluster, callee.Cluster))
	}
	c.unlock()
	switch {
	case joins:
		c.log.Info("joins the cluster of another member", "addr", addr)
		c.tell()
	case together:
		c.invite(callee)
	}
	return joins
}

// invite asks a member to take over the ID of this cluster.
func (c *Cluster) invite(p party) {
	c.mu.Lock()
	i := wire.Invite{From: c.identity.Cluster, To: p.Cluster, Addr: c.members.ownAddr()}
	c.mu.Unlock()
	i.From.Stage = max(i.From.Stage, p.Stage) // released versions rank by the stage first
	addr, err := netip.ParseAddrPort(p.addr)
	if err == nil {
		err = c.me().list.SendReliable(&memberlist.Node{Addr: net.IP(addr.Addr().AsSlice()), Port: addr.Port()}, i.Encode(c.me().name))
	}
	if err != nil {
		c.log.Debug("invitation not sent", "addr", p.addr, "error", err)
	}
}

// invitedLocked takes over another ID, if the sender decided by what still holds. A member asks its own
// seeds first: a host at an inherited address may be called by whoever knew the one before it.
func (c *Cluster) invitedLocked(i wire.Invite) {
	ours := c.identity.Cluster
	if ours.ID != i.To.ID || ours.ID == i.From.ID || ours.Stage != i.To.Stage || c.identity.isNew && c.untriedSeedLocked() != "" {
		return // who still means it asks again
	}
	c.changeLocked(adopt(ours, i.From))
	c.launch(func() {
		c.log.Info("joins the cluster of a member that called", "addr", i.Addr)
		c.tell()
		if _, err := c.me().list.Join([]string{i.Addr}); err != nil {
			c.log.Debug("join failed", "addr", i.Addr, "error", err)
		}
	})
}

// Merge makes this member's cluster and the one of the member at seed, HOST[:PORT], one cluster.
func (c *Cluster) Merge(ctx context.Context, text string) error {
	host, port, err := SplitSeed(text)
	if err != nil {
		return fmt.Errorf("seed %q: %w", text, err)
	}
	addrs, err := c.contacts.lookup(ctx, host)
	if err != nil {
		return fmt.Errorf("merge with the cluster of %s: %w", text, err)
	}
	err = fmt.Errorf("%s has no address", host)
	for _, a := range addrs {
		for {
			if _, err = c.reach(netip.AddrPortFrom(a.Unmap(), port), true, maxCalls); err == nil {
				return nil
			}
			if !errors.Is(err, errOtherCluster) {
				break
			}
			if !pause(ctx, firstRetry) {
				return fmt.Errorf("merge with the cluster of %s: %w", text, context.Cause(ctx))
			}
		}
	}
	return fmt.Errorf("merge with the cluster of %s: %w", text, err)
}
