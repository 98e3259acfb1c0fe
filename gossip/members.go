package gossip

import (
	"cmp"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/mapgossip/mapgossip/internal/wire"
)

// members holds the state of all known members, including this member. Callers of its methods must
// hold the membership lock (guard).
type members struct {
	*env

	// Each of these channels holds a token until its event is handled. They need no lock.
	changed  chan struct{} // Membership has changed, so node IDs must be checked for duplicates.
	updates  chan struct{} // memberlist has membership updates to spread.
	arrivals chan struct{} // A new member has arrived, and the other members must learn of it.
	grown    chan struct{} // The cluster has become large.
	// This member has refuted a claim or changed its metadata. The token names the accuser, if any.
	ownUpdate chan string

	// large means that the cluster has so many members that each polls only a few neighbours
	// (neighbours.go). Reading it needs no lock.
	large atomic.Bool

	self       string             // self is this member's name in memberlist.
	former     []string           // former lists this member's most recent earlier names.
	byName     map[string]*member // byName is keyed by the name in memberlist, so each instance of a node ID has its own record.
	past       pastMembers        // past keeps small records of the forgotten members.
	askedPast  bool               // Another member has sent its forgotten members; see askPast.
	met        time.Time          // met is when the first other member was met.
	peak       int                // peak is the highest number of members that were alive at once.
	retiring   bool               // The next Leave is for good, so other members will not expect this one back.
	duplicates map[string]string  // duplicates says, by node ID, why the ID counts as used twice.

	stopped map[string]stoppedMember // stopped has the members that stopped in order and are expected back, by node ID.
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

// exceeds reports whether more than limit members are alive.
func (m *members) exceeds(limit int) bool {
	for _, r := range m.byName {
		if !r.gone() {
			limit--
			if limit < 0 {
				return true
			}
		}
	}
	return false
}

// latestGone returns the most recently departed instance of each node ID that has no living member.
func (m *members) latestGone() map[string]*member {
	latest := make(map[string]*member)
	for _, r := range m.byName {
		if r.gone() && (latest[r.Node] == nil || latest[r.Node].since.Before(r.since)) {
			latest[r.Node] = r
		}
	}
	if len(latest) == 0 { // This common case is a hot path: each answer to another member calls latestGone.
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

// peersWhere returns the other living members that match, in no order. match sees only members with
// a peer.
func (m *members) peersWhere(match func(*member) bool) []*peer {
	peers := make([]*peer, 0, len(m.byName))
	for _, r := range m.byName {
		if r.peer != nil && match(r) {
			peers = append(peers, r.peer)
		}
	}
	return peers
}

// of returns the member record of peer p, or nil if the member is gone or has a newer peer.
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

// goneLimit returns how many records of departed members are kept. The limit grows with the
// cluster, because a partition can cut off nearly all members at once.
func (m *members) goneLimit() int { return max(maxGone, m.peak) }

// roomFor returns an error if admitting the named member would exceed a limit. The limits exist
// because anyone with the key can invent any number of names.
func (m *members) roomFor(name string, now time.Time) error {
	known := m.byName[name]
	if known != nil && !known.gone() || name == m.self || len(m.byName) < maxGone {
		return nil
	}
	living := 0
	lately := 0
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

// proofAge returns how long a successful comparison counts as evidence that a member is in sync.
// The time grows by one proofPeriod for every proofFanout members.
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

// announceMaps sends this member's list of maps to the members that it polls directly. The other
// members learn the list from this member's next summary.
func (m *members) announceMaps() {
	for _, p := range m.peersWhere(m.direct) {
		p.sync.Announce()
	}
}

// learnPast merges another member's list of forgotten members, and ignores those that are alive.
func (m *members) learnPast(past wire.Past) {
	m.past.add(past...)
	for _, r := range m.byName {
		if !r.gone() {
			delete(m.past, wire.PastID(r.Node))
		} else if m.awaits(r) {
			g := m.past.amend(r.asGone())
			r.state = g.State
			r.removed = g.Removed
		}
	}
}

// saved returns the member records to persist, so that after a restart this member reports those
// that it does not meet again as missing. Living members are saved as dead.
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

// savedPast encodes the forgotten members for the state directory. It returns nil if there are none.
func (m *members) savedPast() []byte {
	if len(m.past) == 0 {
		return nil
	}
	return m.past.list().Encode()
}
