package gossip

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/mapgossip/mapgossip/gossip/internal/swim"
	"github.com/mapgossip/mapgossip/gossip/wire"
)

// States of a Member.
const (
	StateAlive   = wire.Alive
	StateSuspect = wire.Suspect // did not answer this member's last probe
	StateDead    = wire.Dead
	StateLeft    = wire.Left
)

const (
	keepGone = time.Hour // how long a map that only a dead member has waits for that member
	maxGone  = 1024
	// Above maxMembers living members, no more are taken in: a crdt.Progress remembers
	// as many.
	maxMembers = 4096
	// memberlist remembers a member that is gone for at least reapTime. If maxGone went
	// within that time, no new members are taken in.
	reapTime = 2 * time.Minute
)

// Member is one member as this one sees it.
type Member struct {
	Node        string // stable ID
	Name        string // in memberlist: Node + "-" + BootID
	Addr        string // IP:port that it advertises
	State       string
	Self        bool
	BootID      string
	Version     string
	Zone        string
	Role        string          // wire.RoleActive if it is active for any map, else wire.RoleStandby; empty: it has no role, is gone, or does not say
	InSync      bool            // see in_sync.go; the following fields say why not
	LastSync    time.Time       // last comparison or complete exchange with it; zero: none
	ClockOffset time.Duration   // its wall clock minus ours, by the last probe; 0: none yet
	RTT         time.Duration   // at the last probe; 0: none yet
	Room        map[string]Room // by map name, as it reported last

	Differ  []string           // maps whose entries differ from this member's, sorted
	Lacks   []string           // maps that it is to have and of which its host has no kernel map, or one of another layout, sorted
	Without []string           // of Lacks: those that are missing in its configuration, or under its patterns
	Alone   []string           // maps of its configuration that no other living member has in its own, sorted
	Missing map[string]Missing // by map name, of the maps whose kernel map does not hold all entries

	// OtherLayouts describes, by map name, its layouts that differ from this member's. A member that is gone has them, too.
	OtherLayouts map[string]string
	// Unbacked says, by map name, why no other member could take over from this one: UnbackedStandby
	// and so on.
	Unbacked map[string]string
	// Absent: it is gone and missed: it died and is expected back, or it was the last to go and left this
	// member alone. See member_gone.go.
	Absent bool
}

// members is all that is known of this member and the others. The caller of its methods holds the guard.
type members struct {
	*env

	// Each of these holds a token while its event is not handled. They need no lock.
	changed  chan struct{} // membership changed: look for duplicates
	updates  chan struct{} // memberlist has updates to pass on
	arrivals chan struct{} // a member was met: make sure that others hear of it

	self       string             // this member's name in memberlist
	former     []string           // its latest earlier ones
	byName     map[string]*member // by name in memberlist: each run of a node ID is a member of its own
	past       pastMembers        // what remains of those that were forgotten
	askedPast  bool               // another member has told its past members, see askPast
	met        time.Time          // when the first other member was met
	retiring   bool               // see Retire
	duplicates map[string]string  // by node ID: why it is a duplicate
}

// member is what is known of one run of a member.
type member struct {
	wire.Meta
	name  string
	addr  string
	self  bool
	state string
	since time.Time // when it came into that state

	removed   bool      // it is gone, and not expected back
	removedAt time.Time // when Remove was called; zero: never
	forGood   bool      // it said that it is about to leave for good
	peer      *peer     // nil unless it is alive or suspect
	disputed  []Gone    // members that its last roster missed, and why they no longer count

	listing     *listing  // the last answer that listed its address; nil: none did
	firstListed time.Time // of the first answer that listed this run

	cluster wire.Cluster // as it told last; Meta has it as it was at first

	// What it reported about its maps.
	reported bool
	order    uint64                   // of its last report
	maps     map[string]wire.MapState // as it reported them last, without their Progress
	room     map[string]Room          // what it reported of the room in its maps; a new one with each report
	receipts map[string]int64         // by map name: up to when it has this member's entries, see member_receipt.go
	foreign  int                      // of maps: this member had none of the name then
	lacking  []string                 // maps that its host has no kernel map of
	parts    map[string]Part          // by map name, as it said last; nil: it is of a version that does not say

	uncompared bool // no digests were compared since it arrived

	compared time.Time          // when its digests were last compared with ours
	equal    map[string]proof   // by map name
	missing  map[string]Missing // by map name, as it said last; a new one with each answer
	told     int64              // Config.Boot when it was asked for that; 0: never

	rtt       time.Duration // 0: the clocks are not known
	clock     int64         // its wall clock minus our boot clock
	lastClock int64         // the same by the last answer alone
	heard     int64         // Config.Boot when a frame or the answer to a probe came from it; 0: none yet
	// answerClock is an upper bound of clock by the member's last roster, or 0.
	answerClock int64

	slack    *slack // that of its peer, or of its last one; nil: it had none
	unlisted bool   // memberlist has given it up, and departWhenSilent decides
}

// living returns the node IDs that have a living member.
func (m *members) living() map[string]bool {
	living := make(map[string]bool, len(m.byName))
	for _, r := range m.byName {
		if !r.gone() {
			living[r.Node] = true
		}
	}
	return living
}

// latestGone returns the latest run of each node ID that has no living member.
func (m *members) latestGone() map[string]*member {
	latest := make(map[string]*member)
	for _, r := range m.byName {
		if r.gone() && (latest[r.Node] == nil || latest[r.Node].since.Before(r.since)) {
			latest[r.Node] = r
		}
	}
	if len(latest) == 0 { // as nearly always, and each answer to another member comes here
		return latest
	}
	for _, r := range m.byName {
		if !r.gone() {
			delete(latest, r.Node)
		}
	}
	return latest
}

// peers returns the other living members, in no order.
func (m *members) peers() []*peer { return m.peersWhere(func(*member) bool { return true }) }

// peersWhere returns the other living members that match, in no order. match sees only members with a peer.
func (m *members) peersWhere(match func(*member) bool) []*peer {
	peers := make([]*peer, 0, len(m.byName))
	for _, r := range m.byName {
		if r.peer != nil && match(r) {
			peers = append(peers, r.peer)
		}
	}
	return peers
}

// of returns the member that p serves, nil if it is gone or has another peer by now.
func (m *members) of(p *peer) *member {
	if r := m.byName[p.name]; r != nil && r.peer == p {
		return r
	}
	return nil
}

// ownAddr is the address that this member advertises; empty before it is known.
func (m *members) ownAddr() string {
	if r := m.byName[m.self]; r != nil {
		return r.addr
	}
	return ""
}

// roomFor returns why a member of that name is not taken in; nil if it is. Anyone
// with the key can make up names without end.
func (m *members) roomFor(name string, now time.Time) error {
	known := m.byName[name]
	if known != nil && !known.gone() || name == m.self {
		return nil
	}
	living, lately := 0, 0
	for _, r := range m.byName {
		if !r.gone() {
			living++
		} else if now.Sub(r.since) < reapTime {
			lately++
		}
	}
	if living >= maxMembers {
		return fmt.Errorf("%d members live: no more are taken in", living)
	}
	if known == nil && lately >= maxGone {
		return fmt.Errorf("%d members went within %v: no new ones are taken in", lately, reapTime)
	}
	return nil
}

func (r *member) gone() bool { return r.state == StateDead || r.state == StateLeft }

// Members returns this member and the other living ones, those that are gone and missed, and for some seconds
// those that left. Of the runs of one node ID that are gone it returns just the latest, and none if one
// lives. Sorted by node ID, the living first. The caller owns the slice.
func (c *Cluster) Members() []Member { return c.proofs.verdicts() }

// verdicts returns what Cluster.Members does.
func (pr *proofs) verdicts() []Member {
	own := pr.cfg.Now().UnixNano() - pr.cfg.Boot()
	pr.mu.Lock()
	defer pr.mu.Unlock()
	list := make([]Member, 0, len(pr.members.byName))
	shown, missed, census, proofAge := pr.members.shown(), pr.members.missed(), pr.censusLocked(), pr.members.proofAge()
	for _, r := range pr.members.byName {
		if r.gone() && shown[r.Node] != r {
			continue // an earlier run, or one that no one misses
		}
		m := Member{
			Node: r.Node, Name: r.name, Addr: r.addr, State: r.state, Self: r.self, BootID: r.BootID, Version: r.Version, Zone: r.Zone,
			LastSync: r.compared, RTT: r.rtt, Room: r.room, Absent: missed[r.Node] == r, OtherLayouts: r.otherLayouts(pr.maps.all()),
		}
		pr.judgeLocked(r, &m, census, proofAge)
		for _, part := range census.parts(r) {
			if part.Role != "" && m.Role != wire.RoleActive && !r.gone() {
				m.Role = part.Role
			}
		}
		if r.self {
			m.Room = pr.maps.rooms()
		}
		if r.rtt != 0 {
			m.ClockOffset = time.Duration(r.clock - own)
		}
		list = append(list, m)
	}
	slices.SortFunc(list, func(a, b Member) int {
		return cmp.Or(cmp.Compare(a.Node, b.Node), cmp.Compare(rank(a.State), rank(b.State)), cmp.Compare(a.Name, b.Name))
	})
	return list
}

func rank(state string) int {
	return slices.Index([]string{StateAlive, StateSuspect, StateLeft, StateDead}, state)
}

// Clocks returns the wall clocks of the other living members, each minus this one's Config.Boot,
// in no order, and how many of these members have not answered a probe yet. If there are none,
// it returns the clocks of the dead ones.
func (c *Cluster) Clocks() (clocks []int64, unknown int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range c.members.byName {
		switch {
		case r.self || r.gone():
		case r.rtt == 0:
			unknown++
		default:
			clocks = append(clocks, r.clock)
		}
	}
	if len(clocks) > 0 {
		return clocks, unknown
	}
	for _, r := range c.members.latestGone() {
		if r.state == StateDead && r.rtt != 0 {
			clocks = append(clocks, r.clock)
		}
	}
	return clocks, unknown
}

// ClockBounds returns, by node ID, an upper bound of each living member's wall clock minus Config.Boot. It omits
// members that have not answered yet. The first probe of a member can be many seconds away, so until then the
// bound comes from the answer to a query.
func (c *Cluster) ClockBounds() map[string]int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	bounds := make(map[string]int64)
	for _, r := range c.members.byName {
		bound := r.answerClock
		if r.rtt != 0 {
			bound = r.clock + int64(r.rtt/2)
		}
		if bound != 0 && !r.gone() {
			bounds[r.Node] = max(bounds[r.Node], bound)
		}
	}
	return bounds
}

// peers returns the other living members, in no order.
func (ro *roster) peers() []*peer {
	ro.mu.Lock()
	defer ro.mu.Unlock()
	return ro.members.peers()
}

// arrive notes a member that memberlist says is alive. It runs inside memberlist's
// lock: it must not block or call memberlist.
func (c *Cluster) arrive(run *run, node *memberlist.Node) {
	meta, err := wire.DecodeMeta(node.Meta)
	if err != nil {
		return // refused by NotifyAlive before
	}
	now := c.cfg.Now()
	r := &member{Meta: meta, cluster: meta.Cluster, name: node.Name, addr: node.Address(), self: node.Name == run.name,
		state: StateAlive, since: now, maps: make(map[string]wire.MapState), equal: make(map[string]proof)}
	c.mu.Lock()
	defer c.mu.Unlock()
	if run.name != c.members.self || slices.Contains(c.members.former, r.name) {
		return // it comes from an earlier run of this process, or is one that others still know
	}
	if old := c.members.byName[r.name]; old != nil {
		if old.unlisted && old.peer != nil && old.addr == r.addr { // it has not departed
			old.unlisted, old.cluster = false, r.cluster
			c.maps.forgetRoutes()
			wake(c.identity.changed)
			return
		}
		if old.peer != nil {
			old.peer.end()
		}
		if r.slack = old.slack; r.slack != nil { // the same process: it was given up too soon
			r.slack.raise()
		}
		r.reported, r.order, r.maps, r.foreign, r.lacking, r.parts = old.reported, old.order, old.maps, old.foreign, old.lacking, old.parts
	}
	for _, o := range c.members.byName {
		r.inheritListing(o)
	}
	c.members.byName[r.name] = r
	delete(c.members.past, wire.PastID(r.Node))
	if r.self || c.life.closed {
		return
	}
	c.contacts.found(r)
	delete(c.paths.ways, r.name) // what the last check showed is of the time when it was lost
	c.net.refused.joined(node.Addr.String())
	if r.Node == run.Node && r.addr == c.members.ownAddr() {
		c.roster.departLocked(r, StateDead, now) // our own earlier run: no one else is at our address
		return
	}
	for _, o := range c.members.byName {
		if o.rivals(r) { // it restarted
			c.life.launch(func() { c.detector.findRun(r.addr) })
			break
		}
	}
	c.address.movedFrom = ""
	if c.members.met.IsZero() {
		c.members.met = now
	}
	p := c.dispatcher.newPeer(meta, *node)
	p.slack = cmp.Or(r.slack, p.slack)
	r.peer, r.slack, r.uncompared = p, p.slack, true
	c.mu.logLater(c.log.Info, "member joined", "member", meta.Node, "addr", p.addr, "boot_id", meta.BootID, "version", meta.Version)
	c.roster.reviewGoneLocked()
	c.readiness.reviewLocked()
	wake(c.identity.changed)
	if c.life.running.Load() {
		if r.listing == nil { // it may die before the next round of joining has seen it listed
			c.life.launch(c.resolver.resolveSeeds)
		}
		c.receiver.admitLocked(p)
		if !c.readiness.isReady() || run.name < r.name || c.readiness.mayBeElderLocked(r) {
			p.requestExchange()
		}
		if c.readiness.isReady() && !c.maps.allFilled() {
			p.announcer.wake() // it may have what this member is to be filled with
		}
		if p.Protocol == wire.Protocol2 {
			c.introducer.introduce(p.name, node.Addr, node.Port, true) // it may not know this member yet
		}
	}
	wake(c.members.changed)
	wake(c.members.arrivals)
}

// detector decides when a member is suspect or gone, from what memberlist reports and from probes of its
// own. It also finds node IDs that two members use.
type detector struct {
	*env
	mu        *guard
	life      *lifecycle
	net       *endpoint
	members   *members
	maps      *localMaps
	readiness *readiness
	roster    *roster
}

// depart notes that memberlist gave a member up, or that it left. It runs inside
// memberlist's lock.
func (de *detector) depart(run *run, name string) {
	de.mu.Lock()
	defer de.mu.Unlock()
	r := de.members.byName[name]
	switch {
	case run.name != de.members.self || r == nil || r.gone() || r.unlisted:
	case r.peer == nil || r.peer.saidGoodbye() || r.overdue(de.cfg.Boot()):
		de.giveUpLocked(r)
	default:
		r.unlisted = true
		de.maps.forgetRoutes()
		de.life.launch(func() { de.departWhenSilent(r) })
	}
}

// giveUpLocked counts a member as dead, or as one that left if it said so.
func (de *detector) giveUpLocked(r *member) {
	state := StateDead
	if r.self || r.peer != nil && r.peer.saidGoodbye() {
		state = StateLeft
	}
	de.roster.departLocked(r, state, de.cfg.Now())
	wake(de.members.changed)
}

func (ro *roster) departLocked(r *member, state string, now time.Time) {
	if r.peer != nil {
		args := []any{"member", r.Node, "addr", r.addr, "boot_id", r.BootID}
		if state == StateLeft {
			ro.mu.logLater(ro.log.Info, "member left", args...)
		} else {
			ro.mu.logLater(ro.log.Warn, "member lost", args...)
		}
		r.peer.end()
		r.peer = nil
	}
	r.state, r.since, r.removed = state, now, r.forGood && state == StateLeft
	if !r.self && !ro.members.living()[r.Node] { // else it lives elsewhere
		ro.contacts.lose(r)
	}
	ro.reviewGoneLocked()
	ro.readiness.reviewLocked()
	wake(ro.identity.changed)
}

// suspect notes that a member did not answer a probe. A member that sent something
// during the probe is slow, not silent.
func (de *detector) suspect(name string) {
	de.mu.Lock()
	defer de.mu.Unlock()
	r := de.members.byName[name]
	if r != nil && r.state == StateAlive && de.cfg.Boot()-r.heard >= int64(swim.ProbeInterval) {
		r.state, r.since = StateSuspect, de.cfg.Now()
		de.life.launch(func() { de.probeSuspect(name) })
	}
}

// clear ends the suspicion of a member that sent something.
func (r *member) clear(now time.Time) {
	if r.state == StateSuspect {
		r.state, r.since = StateAlive, now
	}
}

// probeSuspect probes a member again until it answers or is gone. memberlist would
// probe it once a round of all members, and does not report when the member itself
// refutes the suspicion. A ping must be answered within half a second, which a busy
// host may never manage. So the member is also asked for its digests, and anything
// that it sends ends the suspicion.
func (de *detector) probeSuspect(name string) {
	for {
		de.mu.Lock()
		r := de.members.byName[name]
		if r == nil || r.peer == nil || r.state != StateSuspect {
			de.mu.Unlock()
			return
		}
		p := r.peer
		de.mu.Unlock()
		p.prober.wake()
		if de.net.lives(name, p.addr) {
			de.mu.Lock()
			if r := de.members.byName[name]; r != nil {
				r.clear(de.cfg.Now())
			}
			de.mu.Unlock()
		}
		if !pause(de.life.ctx, time.Second) {
			return
		}
	}
}

// wake puts a token into a channel that has room for one.
func wake(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// acceptsAll reports whether a member lives that knows no IDs. It accepts all and passes their entries
// on, so whoever it tells of is of this cluster.
func (m *members) acceptsAll() bool {
	for _, r := range m.byName {
		if r.peer != nil && r.cluster.ID == "" {
			return true
		}
	}
	return false
}
