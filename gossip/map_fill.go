package gossip

import (
	"context"
	"fmt"
	"maps"
	"time"

	"github.com/mapgossip/mapgossip/gossip/wire"
)

// A map is filled once this member has all that a source had. A source is a member of the same cluster
// whose map was filled before the exchange began.
//
// While no living member has the map filled, as after a restart of all, this member fills it without a
// source. For that, a seed has answered, no address of a seed is untried, and this member has exchanged
// the map with each living member that has it. Members without the map have said so, and know that this
// member has it: two members to which one map is added at the same time do not both find that they are
// alone with it. A member that has no seed but itself also tries the members of its earlier run.
//
// A map is filled for one cluster. A member that takes over the ID of another cluster fills its maps again.
// Members may also have filled a map without a source, while the last host with the entries was down. When that
// host returns, its store is older than theirs, and they wait for its entries. Its wire.Meta shows that at once, and
// the first comparison shows which maps are concerned.
//
// A member whose map was filled may carry traffic. It does not wait for an older member that is unresponsive, as it does not
// for a dead one: else one host behind a firewall would make all others unready indefinitely.

// founderWait is how long a member that took over a cluster ID waits for a source. The members that had
// the ID before have the entries, and this member may not have met them yet.
const founderWait = 10 * time.Second

// fillState is how far a map is filled.
type fillState struct {
	filled    bool
	refills   bool            // it was filled before this member took over another cluster ID
	exchanged map[string]bool // by member name: a whole exchange is over
	sources   map[string]bool // by member name: each session that ends from now on fills the map
	elders    map[string]bool // by member name: its store began before ours, and has other entries
	notBefore int64           // Config.Boot before which only a source fills the map
}

// Filled reports whether the map holds what the cluster knew of it when this member came
// to have it; otherwise why not, in words. It stays true until this member meets an older
// cluster or store. It says more than Ready, which one exchange with any member makes true.
// A dead member that had the map is waited for while it is missed: it may just be cut off.
func (k *knowledge) Filled(mapName string) (bool, string) {
	k.mu.Lock()
	defer k.unlock()
	k.fillAloneLocked()
	m := k.maps.find(mapName)
	switch {
	case m == nil:
		return false, fmt.Sprintf("map %s is not replicated here", mapName)
	case !m.filled:
		return false, k.waitsForLocked(m)
	}
	if p := k.elderLocked(m); p != nil {
		return false, fmt.Sprintf("no whole exchange of the map with member %s, which has older entries, yet", p.Node)
	}
	return true, ""
}

// elderLocked returns a responsive member that is or may be one of m.elders, nil if there is none.
func (k *knowledge) elderLocked(m *localMap) *peer {
	maps.DeleteFunc(m.elders, func(name string, _ bool) bool {
		r := k.members.byName[name]
		return r == nil || r.peer == nil || !r.shares(m)
	})
	for _, r := range k.members.byName {
		if r.peer != nil && (m.elders[r.name] || k.mayBeElderLocked(r)) && !r.peer.unresponsive() {
			return r.peer
		}
	}
	return nil
}

// mayBeElderLocked reports whether a member has an older store than any whose entries are here, and it is unknown of which map.
func (k *knowledge) mayBeElderLocked(r *member) bool {
	return r.uncompared && r.Origin() < k.maps.origin
}

// unresponsive reports whether the member has left a question for its digests unanswered for too long, and has answered none since.
func (p *peer) unresponsive() bool {
	asked := p.unanswered.Load()
	return asked != 0 && time.Duration(p.c.cfg.Boot()-asked) > p.answerTimeout()
}

// noteOriginsLocked keeps localMaps.origin at the least origin of this member's stores, and of other members' stores
// of maps that this member does not take part in. A member that is no older than that makes no map unfilled.
func (k *knowledge) noteOriginsLocked(ours, theirs []wire.MapState) {
	for _, m := range ours {
		k.maps.origin = min(k.maps.origin, m.Progress.Origin)
	}
	for _, m := range theirs {
		if m.Known && k.exchanged(m.Map) == nil {
			k.maps.origin = min(k.maps.origin, m.Progress.Origin)
		}
	}
}

// noteElder notes whether the member is one of m.elders. The origins are crdt.Report.Origin. A store
// that a release began has none, and is the oldest. A member of a release tells none, however new its store is.
// hasOther: the member has entries, and they differ from ours.
func (p *peer) noteElder(m *localMap, hasOther bool, ours, theirs int64) {
	p.c.mu.Lock()
	defer p.c.mu.Unlock()
	if hasOther && theirs < ours && (theirs != 0 || wire.KnowsDrops(p.name)) {
		m.elders = withName(m.elders, p.name)
	} else {
		delete(m.elders, p.name)
	}
}

// waitsForLocked returns what must happen before this member can call the map filled
// without a source; empty for nothing. Of several members it names the first by node ID.
func (k *knowledge) waitsForLocked(m *localMap) string {
	if !k.isReady() {
		return "no whole exchange with any member yet"
	}
	var source, unexchanged, silent, dead, stopped string
	shared := false
	for _, r := range k.members.byName {
		switch {
		case r.peer == nil:
		case r.filled(m):
			source = firstNode(source, r.Node)
		case m.refills && r.peer.unresponsive():
		case r.shares(m):
			if shared = true; !m.exchanged[r.name] || r.told == 0 { // its roster may name a dead source
				unexchanged = firstNode(unexchanged, r.Node)
			}
		case r.peer.knows < m.added:
			silent = firstNode(silent, r.Node)
		}
	}
	switch {
	case source != "":
		return fmt.Sprintf("no whole exchange of the map with a ready member, such as %s, yet", source)
	case unexchanged != "":
		return fmt.Sprintf("no whole exchange of the map with member %s yet, and no member is ready", unexchanged)
	case silent != "":
		return fmt.Sprintf("member %s has not said yet whether it has the map", silent)
	}
	now := k.cfg.Now()
	for node, r := range k.members.latestGone() {
		if node == k.cfg.Node || !k.hasOurIDLocked(r) {
			continue
		}
		// Of a member that this run never met, only the age of its stores is known. That tells nothing to a member that
		// was filled before: the other one may just have started before its maps were loaded, or before they got this layout.
		wasSource := r.filled(m) || !r.reported && !k.maps.filledBefore && r.Origin() < k.maps.origin
		if k.awaitsLocked(r) && now.Sub(r.since) <= keepGone && (wasSource || !shared && r.shares(m)) {
			dead = firstNode(dead, node)
		}
		if r.state == StateLeft && !r.removed && !r.forGood && now.Sub(r.since) <= RestartTime && wasSource {
			stopped = firstNode(stopped, node)
		}
	}
	if dead != "" {
		return fmt.Sprintf("member %s, which has the map, is dead or cut off; if it is gone for good, run 'mapgossip remove %s'", dead, dead)
	}
	if stopped != "" {
		return fmt.Sprintf("member %s, which has the map, has stopped before it had handed all over, and may be restarting", stopped)
	}
	if seed := k.untriedSeedLocked(); seed != "" {
		return fmt.Sprintf("no member is ready, and seed %s has not answered yet", seed)
	}
	if node := k.untriedMemberLocked(); node != "" {
		return fmt.Sprintf("member %s, which was there before the restart, has not answered yet", node)
	}
	if k.cfg.Boot() < m.notBefore {
		return "this member has joined another cluster, and has met no ready member of that cluster yet"
	}
	return ""
}

// firstNode returns the first of two node IDs. a may be empty.
func firstNode(a, b string) string {
	if a == "" {
		return b
	}
	return min(a, b)
}

// fillAloneLocked fills the maps that wait for no member.
func (k *knowledge) fillAloneLocked() {
	if k.maps.allFilled() || !k.isReady() {
		return
	}
	for _, m := range k.maps.all() {
		if m.filled || k.waitsForLocked(m) != "" {
			continue
		}
		m.setFill(fillState{filled: true, elders: m.elders})
		for _, r := range k.members.byName {
			if r.peer != nil && r.shares(m) {
				r.peer.requestExchange() // that member waits for a source
			}
		}
	}
}

// unfillLocked is called when this member takes over the ID of another cluster.
func (k *knowledge) unfillLocked() {
	for _, m := range k.maps.all() {
		m.setFill(fillState{refills: m.filled || m.refills, notBefore: k.cfg.Boot() + int64(founderWait)})
	}
}

func (m *localMap) setFill(s fillState) {
	m.fillState = s
	m.route.Store(nil) // only a filled member passes on what others send of the map
}

// sharedCluster returns the cluster ID that this member and the other one both have; empty while
// the IDs differ. Members of the first releases know no ID, and have ours.
func (p *peer) sharedCluster() string {
	c := p.c
	c.mu.Lock()
	defer c.mu.Unlock()
	return p.sharedClusterLocked()
}

func (p *peer) sharedClusterLocked() string {
	if r := p.c.members.of(p); r == nil || !p.c.hasOurIDLocked(r) {
		return ""
	}
	return p.c.identity.ID
}

func (k *knowledge) hasOurIDLocked(r *member) bool {
	return r.cluster.ID == "" || r.cluster.ID == k.identity.ID
}

// answered notes what the member's answer shows of the maps that are not filled here. cluster is
// sharedCluster as it was before the question, and equal reports whether the digests of a map are equal.
func (p *peer) answered(theirs wire.State, cluster string, equal func(mapName string) bool) {
	c := p.c
	c.mu.Lock()
	defer c.unlock()
	if cluster == "" || cluster != p.sharedClusterLocked() {
		return // the answer may be of another cluster
	}
	for _, t := range theirs.Maps {
		switch m := c.maps.find(t.Name); {
		case m == nil || m.filled || !m.SameShape(t.Map):
		case equal(t.Name):
			p.exchangedLocked(m, t.Filled)
		case t.Filled && !p.inSession(m): // an open session began before the answer
			m.sources = withName(m.sources, p.name)
		}
	}
}

// inSession reports whether a session about the map is open.
func (p *peer) inSession(m *localMap) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.sessions[m] != nil
}

// gotAll notes that a session about the map is complete.
func (p *peer) gotAll(m *localMap) {
	c := p.c
	c.mu.Lock()
	defer c.unlock()
	delete(m.elders, p.name)
	if !m.filled {
		p.exchangedLocked(m, m.sources[p.name])
	}
}

// exchangedLocked notes that all that the member had of the map a moment ago is here.
func (p *peer) exchangedLocked(m *localMap, source bool) {
	switch {
	case source:
		m.setFill(fillState{filled: true, elders: m.elders})
	case !m.exchanged[p.name]:
		m.exchanged = withName(m.exchanged, p.name)
		p.c.fillAloneLocked()
		if next := p.c.fillerLocked(m); next != nil {
			next.requestExchange()
		}
	}
}

// hasFilled reports whether a member's report has a map filled that is not filled here.
func (k *knowledge) hasFilled(theirs wire.State) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, t := range theirs.Maps {
		if m := k.maps.find(t.Name); t.Filled && m != nil && !m.filled && m.SameShape(t.Map) {
			return true
		}
	}
	return false
}

func withName(set map[string]bool, name string) map[string]bool {
	if set == nil {
		set = make(map[string]bool)
	}
	set[name] = true
	return set
}

// joins reports whether the member has not completed an exchange of the map yet.
func (p *peer) joins(m *localMap) bool {
	c := p.c
	c.mu.Lock()
	defer c.mu.Unlock()
	r := c.members.byName[p.name]
	return r == nil || !r.filled(m)
}

// split sorts the names of maps that differ: late are those that this member is to be
// filled with. With patience it leaves out the maps that the other member is to be filled
// with: that one begins itself.
func (p *peer) split(differ []string, patience bool) (late, rest []string) {
	c := p.c
	c.mu.Lock()
	defer c.mu.Unlock()
	r := c.members.byName[p.name]
	for _, name := range differ {
		switch m := c.maps.find(name); {
		case m == nil: // dropped meanwhile
		case !m.filled:
			late = append(late, name)
		case patience && r != nil && !r.filled(m):
		default:
			rest = append(rest, name)
		}
	}
	return late, rest
}

// fillFrom brings the maps that this member is to be filled with, from one member at a
// time, because two would bring the same entries. While another one is at it, a call with
// patience does nothing.
func (p *peer) fillFrom(ctx context.Context, patience bool) error {
	c := p.c
	select {
	case c.rounds.filling <- struct{}{}:
	default:
		if patience {
			return nil
		}
		select {
		case c.rounds.filling <- struct{}{}:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	defer func() { <-c.rounds.filling }()
	differ, _, err := p.askDigests(ctx) // another member may have brought them
	if err != nil {
		return err
	}
	late, _ := p.split(differ, patience)
	return p.syncMaps(ctx, late)
}

// fillers returns, for each map that is missing entries, the next member to exchange it with.
func (k *knowledge) fillers() (fillers []*peer) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, m := range k.maps.all() {
		if p := k.fillerLocked(m); p != nil {
			fillers = append(fillers, p)
		}
	}
	return fillers
}

// fillerLocked returns a random living member that has the map filled, else one with which the map
// is yet to be exchanged. If the map is filled, it returns an elder. nil: there is none.
func (k *knowledge) fillerLocked(m *localMap) *peer {
	if m.filled {
		return k.elderLocked(m)
	}
	var filled, others []*peer
	for _, r := range k.members.byName {
		switch {
		case r.peer == nil || !r.takes(m):
		case r.filled(m):
			filled = append(filled, r.peer)
		case !m.exchanged[r.name]:
			others = append(others, r.peer)
		}
	}
	if len(filled) == 0 {
		filled = others
	}
	if len(filled) == 0 {
		return nil
	}
	return filled[k.random.IntN(len(filled))]
}
