package gossip

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/mapgossip/mapgossip/gossip/wire"
	"github.com/mapgossip/mapgossip/internal/random"
)

// What identity.go decides is carried out here.

const (
	maxFormerIDs = 64
	maxMet       = 64
	newcomer     = 2 // so often a new member may be met before it has joined
	// Changes of the identity in tellPause, and in tellEach for each member, are told together.
	tellPause = 100 * time.Millisecond
	tellEach  = 10 * time.Millisecond
)

// identity is what this member knows of its cluster, and of other clusters that it met.
// knowledge.mu guards it.
type identity struct {
	wire.Cluster                      // as this member sees it
	told         wire.Cluster         // as it told it last
	former       []string             // IDs that the cluster had before, the latest last
	made         bool                 // in this run
	upgraded     bool                 // an earlier run of a version that knew no IDs left addresses of members
	met          map[string]encounter // by ID of the other cluster
	// By address: the member that was there once, also in an earlier run. Those that are no seed's
	// are forgotten.
	reached map[netip.AddrPort]string
	// uniting has a value from the decision to take over another ID until this member has joined
	// there. Else it could be a member of one cluster and take over the ID of another one, which
	// its seeds lead to as well, and the two would follow it. It has no lock.
	uniting chan struct{}
}

// encounter is another cluster that this member met.
type encounter struct {
	node, addr string // one of its members
	last       time.Time
	times      int // that it was met
	logged     bool
}

// savedIdentity is what the next run must know. The JSON names are those of state directories.
type savedIdentity struct {
	ID     string            `json:"id"`
	Stage  wire.Stage        `json:"stage"`
	Former []string          `json:"former,omitempty"`
	Nodes  map[string]string `json:"nodes,omitempty"` // by address: the member that was there

	Members []savedMember `json:"members,omitempty"` // see savedLocked
}

// newIdentity takes what Cluster.Identity returned in an earlier run, if there was one.
func newIdentity(saved []byte, known int, r *rand.Rand) (identity, map[string]string) {
	var s savedIdentity
	if json.Unmarshal(saved, &s) == nil && wire.ValidClusterID(s.ID) && s.Stage <= wire.Formed {
		reached := make(map[netip.AddrPort]string, len(s.Nodes))
		for text, node := range s.Nodes {
			if addr, err := netip.ParseAddrPort(text); err == nil {
				reached[addr] = node
			}
		}
		return identity{Cluster: wire.Cluster{ID: s.ID, Stage: s.Stage}, former: s.Former, reached: reached, uniting: make(chan struct{}, 1)}, s.Nodes
	}
	id := wire.NewClusterID(random.Bytes(r, wire.ClusterIDBytes/2))
	return identity{Cluster: wire.Cluster{ID: id}, upgraded: known > 0, made: true, reached: make(map[netip.AddrPort]string), uniting: make(chan struct{}, 1)}, nil
}

// found gives a new member that has no seeds the ID of the cluster that it begins. It is always
// the same for a host, so that a first host without a state directory comes back into its cluster.
func (k *knowledge) found(at netip.Addr) {
	if !k.identity.made || slices.ContainsFunc(k.contacts.seeds, func(d *seed) bool {
		return len(d.addrs) == 0 || slices.ContainsFunc(d.addrs, func(a netip.AddrPort) bool { return a.Addr() != at })
	}) {
		return
	}
	sum := sha256.Sum256([]byte(k.cfg.Cluster + "\x00" + k.cfg.Node + "\x00" + at.String()))
	k.identity.ID = wire.NewClusterID(sum[:])
}

// Identity returns what tells this member's cluster from others, and who is in it: Config.Identity of
// a later run.
func (k *knowledge) Identity() []byte {
	k.mu.Lock()
	defer k.mu.Unlock()
	s := savedIdentity{ID: k.identity.ID, Stage: k.identity.Stage, Former: k.identity.former, Nodes: make(map[string]string), Members: k.savedLocked()}
	for addr, node := range k.identity.reached {
		s.Nodes[addr.String()] = node
	}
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
		own := c.ownAddrs()
		c.mu.Lock()
		for addr := range own {
			c.identity.reached[addr] = c.cfg.Node
		}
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
	before := k.identity.Cluster
	before.Members = 0
	nodes := map[string]bool{k.cfg.Node: true}
	var others []wire.Cluster
	for _, r := range k.members.byName {
		if r.peer != nil {
			nodes[r.Node] = true
			others = append(others, r.cluster)
		}
	}
	if k.reachedAllLocked() {
		before.Members = hashMembers(maps.Keys(nodes))
	}
	k.changeLocked(settle(before, others, k.contacts.awaits()))
}

// reachedAllLocked reports whether there was a member at each address of the seeds once, or this one.
// A name can stand for hosts that do not know each other yet.
func (k *knowledge) reachedAllLocked() bool {
	there := make(map[netip.AddrPort]string, len(k.members.byName))
	for _, r := range k.members.byName {
		if addr, err := netip.ParseAddrPort(r.addr); err == nil && !r.gone() {
			there[addr] = r.Node
		}
	}
	seeds, resolved, all := make(map[netip.AddrPort]bool), true, true
	for _, d := range k.contacts.seeds {
		resolved = resolved && len(d.addrs) > 0
		for _, addr := range d.addrs {
			seeds[addr] = true
			if node := there[addr]; node != "" {
				k.identity.reached[addr] = node
			}
			all = all && k.identity.reached[addr] != ""
		}
	}
	if resolved {
		maps.DeleteFunc(k.identity.reached, func(addr netip.AddrPort, _ string) bool { return !seeds[addr] })
	}
	return resolved && all
}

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
		delete(k.identity.met, now.ID)
		wake(k.memberMet) // each member has yet to hear of those that it refused before
	}
	wake(k.identityChanged)
}

// takeLocked takes over the ID of another cluster. If this member has company, that follows.
func (k *knowledge) takeLocked(theirs wire.Cluster) {
	now := wire.Cluster{ID: theirs.ID, Stage: theirs.Stage}
	if len(k.members.peers()) == 0 {
		now.Stage = min(now.Stage, wire.Forming) // until it is a member
	}
	k.changeLocked(now)
}

// admitsLocked returns why another member is none of this cluster; nil if it is.
func (k *knowledge) admitsLocked(name string, theirs wire.Cluster) error {
	if r := k.members.byName[name]; name == k.members.self || r != nil && !r.gone() {
		return nil // its ID changed: settleLocked and the next round of joining see to that
	}
	if decide(k.identity.Cluster, theirs, k.newsLocked()) == apart {
		return errOtherCluster
	}
	return nil
}

var errOtherCluster = errors.New("it is of another cluster")

// newsLocked returns what it means that another member tells of one. Members of released
// versions tell of all, and are in between while a cluster is upgraded. Then it counts as much
// as a seed.
func (k *knowledge) newsLocked() meeting {
	for _, r := range k.members.byName {
		if r.peer != nil && r.cluster.ID == "" && k.identity.Stage < wire.Formed {
			return seedLeads
		}
	}
	return stranger
}

// foreign is why this member does not merge with others.
type foreign struct {
	theirs wire.Cluster
	how    meeting
	named  bool   // one of them has the node ID of a member, and the cluster is not formed
	heir   bool   // one of them has the address of a seed that was another member
	node   string // one of them
}

// Error has what readForeign needs: memberlist passes on only the text of an error.
func (o foreign) Error() string {
	return fmt.Sprintf("cluster<%s %d %d %d %t %t %s>", o.theirs.ID, o.theirs.Stage, o.theirs.Members, o.how, o.named, o.heir, o.node)
}

func readForeign(err error) (o foreign, ok bool) {
	if err == nil {
		return o, false
	}
	_, text, found := strings.Cut(err.Error(), "cluster<")
	end := strings.LastIndex(text, ">")
	if !found || end < 0 {
		return o, false
	}
	fields := strings.SplitN(text[:end], " ", 7)
	if len(fields) < 7 {
		return o, false
	}
	o.theirs.ID, o.node = fields[0], fields[6]
	n, _ := fmt.Sscan(strings.Join(fields[1:6], " "), &o.theirs.Stage, &o.theirs.Members, &o.how, &o.named, &o.heir)
	return o, n == 5
}

// meet returns an error if the living members of which another one told are of another cluster.
// It does so whether this member called that one or was called: join does the rest.
func (k *knowledge) meet(nodes []*memberlist.Node) error {
	other, namesake := foreign{}, foreign{}
	addr, namesakeAddr := "", ""
	k.mu.Lock()
	defer k.mu.Unlock()
	back, elsewhere := 0, 0 // how many are where this member knew members of their names, and are not
	known := k.knownLocked()
	for _, n := range nodes {
		m, err := wire.DecodeMeta(n.Meta)
		if err != nil || n.State != memberlist.StateAlive {
			continue
		}
		there := known[m.Node][n.Address()]
		if !there {
			elsewhere++
		}
		if m.Node == k.cfg.Node { // an earlier run, unless nobody else is there
			namesake, namesakeAddr = foreign{theirs: m.Cluster, node: m.Node}, n.Address()
			continue
		}
		if r := k.members.byName[n.Name]; m.Cluster.ID == k.identity.ID || r != nil && r.peer != nil {
			return nil // NotifyAlive looks at each of the others. If a member's ID changed, settleLocked hears of it
		}
		if m.Cluster.ID == "" {
			continue
		}
		if other.theirs.ID == "" || outranks(m.Cluster, other.theirs) {
			other.theirs = m.Cluster
		}
		if addr == "" || k.contacts.dials(n.Address()) { // so that people know why the two met
			other.node, addr = m.Node, n.Address()
		}
		if there {
			back++
		}
		if at, err := netip.ParseAddrPort(n.Address()); err == nil {
			was := k.identity.reached[at]
			other.heir = other.heir || was != "" && was != m.Node
		}
		other.named = other.named || known[m.Node] != nil && m.Cluster.Stage < wire.Formed
	}
	if other.theirs.ID == "" {
		other, addr = namesake, namesakeAddr // duplicatesLoop finds two hosts with one ID once they have met
	}
	if other.theirs.ID == "" || other.theirs.ID == k.identity.ID {
		return nil
	}
	other.how = k.newsLocked()
	// Hosts of two clusters may have the same names, and one of them the address of its namesake. So
	// a cluster that is formed counts as this one only if all of it is where this one was, and that
	// is several members: one of them may not have reached the others yet.
	if back > 0 && other.theirs.Stage < wire.Formed || back > 1 && elsewhere == 0 || slices.Contains(k.identity.former, other.theirs.ID) {
		other.how = kin
	} else if other.how == seedLeads && decide(k.identity.Cluster, other.theirs, seedLeads) != apart {
		return nil
	}
	if other.how == kin { // see that this member calls them, if they called
		if at, err := netip.ParseAddrPort(addr); err == nil && k.contacts.lost[at] == (lostMember{}) {
			k.contacts.lost[at] = lostMember{node: other.node, since: k.cfg.Now()}
		}
	}
	k.identity.meet(other, addr, k.cfg.Now())
	return other
}

// knownLocked returns the addresses at which this member has known each node ID.
func (k *knowledge) knownLocked() map[string]map[string]bool {
	known := make(map[string]map[string]bool)
	add := func(node, addr string) {
		if known[node] == nil {
			known[node] = make(map[string]bool)
		}
		known[node][addr] = true
	}
	for _, r := range k.members.byName {
		add(r.Node, r.addr)
	}
	for addr, l := range k.contacts.lost {
		add(l.node, addr.String())
	}
	return known
}

// unite does what follows from a join that was refused, because the member at addr is of another
// cluster. seeds: a seed leads there. It returns what it did.
func (c *Cluster) unite(addr netip.AddrPort, seeds bool, o foreign) verdict {
	c.identity.uniting <- struct{}{}
	defer func() { <-c.identity.uniting }()
	c.mu.Lock()
	c.settleLocked() // this one may have become a member of a complete cluster just now
	switch {
	case seeds && o.named: // a member that came back elsewhere, and the seed's name followed it
		o.how = kin
	case seeds && !o.heir, c.identity.upgraded: // an address of the past is no invitation
		o.how = max(o.how, seedLeads)
	}
	ours, own := c.identity.Cluster, c.members.ownAddr()
	v := decide(ours, o.theirs, o.how)
	if v == join {
		c.takeLocked(o.theirs)
	}
	c.mu.Unlock()
	switch v {
	case join:
		c.log.Info("joins the cluster of another member", "addr", addr)
		c.enter(addr.String())
	case invite:
		to := &memberlist.Node{Addr: net.IP(addr.Addr().AsSlice()), Port: addr.Port()}
		if err := c.me().list.SendReliable(to, wire.Invite{From: ours, To: o.theirs, Addr: own}.Encode(c.me().name)); err != nil {
			c.log.Debug("invitation not sent", "addr", addr, "error", err)
		}
	}
	return v
}

// invited is asked to take over another ID. A member that is still asking its seeds does not: a
// host at an inherited address may be called by whoever knew the one before it.
func (c *Cluster) invited(i wire.Invite) {
	select {
	case c.identity.uniting <- struct{}{}:
	default:
		return // who still means it asks again
	}
	defer func() { <-c.identity.uniting }()
	c.mu.Lock()
	ours := c.identity.Cluster
	follows := ours.ID == i.To.ID && ours.Stage == i.To.Stage && c.contacts.askedAll() && decide(ours, i.From, kin) == join
	if follows {
		c.takeLocked(i.From)
	}
	c.mu.Unlock()
	if !follows {
		return
	}
	c.log.Info("joins the cluster of a member that called", "addr", i.Addr)
	c.enter(i.Addr)
}

// enter joins the cluster whose ID this member has just taken over.
func (c *Cluster) enter(addr string) {
	c.tell()
	if _, err := c.me().list.Join([]string{addr}); err != nil {
		c.log.Debug("join failed", "addr", addr, "error", err)
	}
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
		at := netip.AddrPortFrom(a.Unmap(), port)
		for {
			if _, err = c.me().list.Join([]string{at.String()}); err == nil {
				return nil
			}
			o, differs := readForeign(err)
			if !differs {
				break
			}
			o.how = kin
			if c.unite(at, false, o); !pause(ctx, firstRetry) {
				return fmt.Errorf("merge with the cluster of %s: %w", text, context.Cause(ctx))
			}
		}
	}
	return fmt.Errorf("merge with the cluster of %s: %w", text, err)
}

// strangersLocked returns the other clusters that were met within the last minute. A new member
// is of a cluster of its own until it has joined, and is left out.
func (k *knowledge) strangersLocked() (ids []string) {
	members := make(map[string]bool)
	for _, p := range k.members.peers() {
		members[p.addr] = true
	}
	for _, id := range slices.Sorted(maps.Keys(k.identity.met)) {
		e := k.identity.met[id]
		if e.times > newcomer && k.cfg.Now().Sub(e.last) <= refusedFor && !members[e.addr] && id != k.identity.ID {
			ids = append(ids, id)
		}
	}
	return ids
}

// logStrangers logs once that there is another cluster.
func (k *knowledge) logStrangers() {
	k.mu.Lock()
	defer k.unlock()
	for _, id := range k.strangersLocked() {
		if e := k.identity.met[id]; !e.logged {
			e.logged = true
			k.identity.met[id] = e
			k.noteLocked(func() {
				k.log.Warn("met another cluster of the same name; the two stay apart: 'mapgossip merge ADDR' makes them one, if that is meant", "member", e.node, "addr", e.addr)
			})
		}
	}
}

// strangerSentences returns the same as RefusedSenders.
func (k *knowledge) strangerSentences() (sentences []string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, id := range k.strangersLocked() {
		e := k.identity.met[id]
		sentences = append(sentences, fmt.Sprintf("%s (%s) is of another cluster of the same name, and the two stay apart: if they are meant to be one, run 'mapgossip merge %s'", e.addr, e.node, e.addr))
	}
	return sentences
}

// meet notes another cluster.
func (i *identity) meet(o foreign, addr string, now time.Time) {
	if i.met == nil {
		i.met = make(map[string]encounter)
	}
	e, known := i.met[o.theirs.ID]
	if !known && len(i.met) >= maxMet {
		maps.DeleteFunc(i.met, func(_ string, e encounter) bool { return now.Sub(e.last) > refusedFor })
		if len(i.met) >= maxMet {
			return
		}
	}
	e.node, e.addr, e.last = o.node, addr, now
	e.times++
	if o.theirs.Stage == wire.Formed {
		e.times += newcomer
	}
	i.met[o.theirs.ID] = e
}
