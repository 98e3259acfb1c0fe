package gossip

import (
	"cmp"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/mapgossip/mapgossip/gossip/wire"
)

// members is all that is known of this member and the others. The caller of its methods holds the guard.
type members struct {
	*env

	// Each of these holds a token while its event is not handled. They need no lock.
	changed  chan struct{} // membership changed: look for duplicates
	updates  chan struct{} // memberlist has updates to pass on
	arrivals chan struct{} // a member was met: make sure that others hear of it
	grown    chan struct{} // the cluster has become large

	large atomic.Bool // see neighbours.go; reading it needs no lock

	self       string             // this member's name in memberlist
	former     []string           // its latest earlier ones
	byName     map[string]*member // by name in memberlist: each run of a node ID is a member of its own
	past       pastMembers        // what remains of those that were forgotten
	askedPast  bool               // another member has told its past members, see askPast
	met        time.Time          // when the first other member was met
	peak       int                // the most members that have lived at once
	retiring   bool               // see Retire
	duplicates map[string]string  // by node ID: why it is a duplicate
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

// exceeds reports whether more than so many members live.
func (m *members) exceeds(limit int) bool {
	for _, r := range m.byName {
		if !r.gone() {
			if limit--; limit < 0 {
				return true
			}
		}
	}
	return false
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

// goneLimit returns how many records of members that are gone are kept. A partition can take nearly all members at once.
func (m *members) goneLimit() int { return max(maxGone, m.peak) }

// roomFor returns why a member of that name is not taken in; nil if it is. Anyone
// with the key can make up names without end.
func (m *members) roomFor(name string, now time.Time) error {
	known := m.byName[name]
	if known != nil && !known.gone() || name == m.self || len(m.byName) < maxGone {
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
		return fmt.Errorf("%d members live, which is the limit: split the hosts into several clusters", living)
	}
	if known == nil && lately >= m.goneLimit() {
		return fmt.Errorf("%d members went within %v: no new ones are taken in", lately, reapTime)
	}
	return nil
}

// proofAge returns how long a proof lasts. In a cluster of more than proofFanout
// members, proofs last for several rounds.
func (m *members) proofAge() time.Duration {
	living := 0
	for _, r := range m.byName {
		if !r.gone() {
			living++
		}
	}
	rounds := (living + proofFanout - 1) / proofFanout
	return time.Duration(rounds) * m.cfg.proofPeriod()
}

// announceMaps announces the maps of this member to the direct members. Its next summary reaches the others.
func (m *members) announceMaps() {
	for _, p := range m.peersWhere(m.direct) {
		p.sync.Announce()
	}
}

// learnPast takes over past members, but for those that live.
func (m *members) learnPast(past wire.Past) {
	m.past.add(past...)
	for _, r := range m.byName {
		if !r.gone() {
			delete(m.past, wire.PastID(r.Node))
		} else if m.awaits(r) {
			g := m.past.amend(r.asGone())
			r.state, r.removed = g.State, g.Removed
		}
	}
}

// saved returns what a later run must know of the others, so that it misses those that it does
// not meet. The living ones count as dead from now on.
func (m *members) saved(ls listings) (saved []savedMember) {
	add := func(r *member, state string, since time.Time) {
		saved = append(saved, savedMember{r.Node, r.BootID, r.Start, r.Version, r.Zone, r.addr, state, since, r.removed, ls.authority(r)})
	}
	for _, r := range m.latestGone() {
		add(r, r.state, r.since)
	}
	for _, r := range m.byName {
		if r.peer != nil && r.Node != m.cfg.Node {
			add(r, StateDead, m.cfg.Now())
		}
	}
	slices.SortFunc(saved, func(a, b savedMember) int { return cmp.Compare(a.Node, b.Node) })
	return saved
}

// savedPast returns the members that were forgotten, for a later run.
func (m *members) savedPast() []byte {
	if len(m.past) == 0 {
		return nil
	}
	return m.past.list().Encode()
}
