package gossip

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/gossip/internal/worker"
)

const (
	// Within startUp of its first meeting, a member that finds that it is the
	// duplicate stops. Later it only reports it.
	startUp   = 10 * time.Second
	pingTries = 3
)

// Two living members can have one node ID and different boot IDs. Either one of them
// is gone and memberlist does not know yet, or an operator gave one ID to two hosts.
// Data converge even then, because equal versions are ordered by value. But two hosts
// that stamp as one member are a fault that a human has to fix.

// duplicatesLoop looks for duplicates each time membership changed.
func (de *detector) duplicatesLoop() {
	for de.life.await(de.members.changed) {
		de.findDuplicates()
		if de.members.large.Load() { // One pass over all members serves many updates.
			worker.Pause(de.life.ctx, de.net.untilBeat(time.Second))
		}
	}
}

func (de *detector) findDuplicates() {
	byNode := make(map[string][]*member)
	de.mu.Lock()
	for _, r := range de.members.byName {
		if r.peer != nil || r.self {
			byNode[r.Node] = append(byNode[r.Node], r)
		}
	}
	for node := range de.members.duplicates {
		if len(byNode[node]) < 2 {
			delete(de.members.duplicates, node)
		}
	}
	de.mu.Unlock()
	for node, same := range byNode {
		if len(same) < 2 || de.life.leaving.Load() {
			continue
		}
		slices.SortFunc(same, oldestFirst)
		first, second := same[0], same[1]
		if !first.self && !de.net.lives(first.name, first.addr) || !second.self && !de.net.lives(second.name, second.addr) {
			continue // memberlist will notice, and wake us
		}
		de.reportDuplicate(node, first, second)
	}
}

// oldestFirst orders members by when they started. It reads only what never changes
// about a member, and needs no lock.
func oldestFirst(a, b *member) int {
	if a.Earlier(b.Meta) {
		return -1
	}
	return 1
}

// findRun asks which run of a member is at an address, and counts the others there as
// dead: memberlist would need seconds to see it. Start times only decide whom to ask
// first, because the clock may have been set back between two runs.
func (de *detector) findRun(addr string) {
	de.mu.Lock()
	var runs []*member
	for _, r := range de.members.byName {
		if r.addr == addr && !r.gone() {
			runs = append(runs, r)
		}
	}
	de.mu.Unlock()
	slices.SortFunc(runs, func(a, b *member) int { return oldestFirst(b, a) })
	for _, r := range runs {
		if !de.net.lives(r.name, r.addr) {
			continue
		}
		de.mu.Lock()
		defer de.mu.Unlock()
		for _, o := range de.members.byName {
			if living := de.members.byName[r.name]; living != nil && o.rivals(living) {
				de.roster.departLocked(o, StateDead, de.cfg.Now())
			}
		}
		return
	}
}

func (de *detector) reportDuplicate(node string, first, second *member) {
	why := fmt.Sprintf("node ID %q is used by two members, at %s and at %s: give one of the hosts another ID", node, first.addr, second.addr)
	de.mu.Lock()
	known := de.members.duplicates[node] == why
	de.members.duplicates[node] = why
	starting := !de.readiness.isReady() || de.cfg.Now().Sub(de.members.met) < startUp
	de.mu.Unlock()
	if !known {
		de.log.Error("duplicate node ID", "member", node, "addr", first.addr, "other_addr", second.addr)
	}
	if first.self && de.cfg.NameTaken != nil {
		de.cfg.NameTaken(second.addr)
	}
	if second.self && starting {
		de.life.fail(fmt.Errorf("join cluster %s: node ID %q is in use by the member at %s, and this one at %s came later: give this host another node ID or stop the other: %w",
			de.cfg.Cluster, node, first.addr, second.addr, ErrDuplicateNode))
	}
}

// Conflicts returns, in words and sorted, what keeps members from being told apart: node IDs
// and addresses that two of them have. It is empty when all is well.
func (c *Cluster) Conflicts() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	conflicts := slices.Collect(maps.Values(c.members.duplicates))
	own := c.members.ownAddr()
	for _, r := range c.members.byName {
		if r.peer != nil && r.addr == own && r.Node != c.cfg.Node {
			conflicts = append(conflicts, fmt.Sprintf("member %s advertises this member's address %s: members can't tell the two apart; give each its own --advertise",
				r.Node, r.addr))
		}
	}
	slices.Sort(conflicts)
	return slices.Compact(conflicts)
}
