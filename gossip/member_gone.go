package gossip

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/gossip/internal/overlay"
	"github.com/mapgossip/mapgossip/internal/wire"
)

// A member that is gone stays relevant for as long as it is awaited, that is, expected back. Until
// then it is reported as missing, named in this member's answers to polls (rosters), and redialled.
// members.awaits implements the rule:
//
//	state  removed  what happened                                      awaited
//	dead   no       it crashed, or is cut off                          for Config.ForgetAfter
//	dead   yes      and a seed's name dropped it (member_listing.go)   no
//	left   no       it stopped in order                                no
//	left   yes      it left for good, or Remove was called             no
//
// One exception: a member that is alone still reports the last departed member as missing, unless
// that member matches the last row.
//
// Any other departed member is forgotten, except for a small wire.PastMember record, and no roster
// names it. If another member's roster still does, the next roster for that member corrects it
// (roster.go). So the decision reaches all members that need it, and costs nothing afterwards.
//
// member_stopped.go keeps the name of a member that stopped in order.
//
// Only a member that left stops delaying the removal of tombstones (Cluster.Taking). A dead member
// that was dropped from DNS may be rebooting, and would resurrect its last writes if their
// tombstones were gone.

// showLeft is how long a member that left is still listed and redialled, so that the operator who
// stopped it sees the outcome.
const showLeft = 20 * time.Second

// awaits reports whether a member is dead and expected back.
func (m *members) awaits(r *member) bool {
	return r.state == StateDead && !r.removed && m.cfg.Now().Sub(r.since) <= m.cfg.ForgetAfter
}

// awaited returns the dead members that are expected back, and a checksum of their names.
func (m *members) awaited() (gone []Gone, sum uint64) {
	for _, r := range m.latestGone() {
		if m.awaits(r) {
			gone = append(gone, r.asGone())
			sum = sum + overlay.ID(r.name)
		}
	}
	return gone, sum
}

// missed returns, by node ID, the departed members that are reported as missing: those expected
// back, and the result of lastPartner.
func (m *members) missed() map[string]*member {
	missed := m.latestGone()
	last := m.lastPartner(missed)
	maps.DeleteFunc(missed, func(_ string, r *member) bool { return r != last && !m.awaits(r) })
	return missed
}

// lastPartner returns the member whose departure left this member alone. It returns nil if this
// member has a peer, or if the last departure was meant to be permanent. gone is the result of
// members.latestGone.
func (m *members) lastPartner(gone map[string]*member) (last *member) {
	for _, r := range m.byName {
		switch {
		case r.peer != nil && r.report.received:
			return nil
		case gone[r.Node] != r || r.Node == m.cfg.Node || r.forGood && r.state == StateLeft:
		case last == nil || cmp.Or(r.since.Compare(last.since), cmp.Compare(r.Node, last.Node)) > 0:
			last = r
		}
	}
	if last != nil && last.state == StateLeft && last.removed {
		return nil
	}
	return last
}

// shown returns, by node ID, the departed members that the status lists: the missing members, and
// those that have just left.
func (m *members) shown() map[string]*member {
	shown := m.missed()
	now := m.cfg.Now()
	for node, r := range m.latestGone() {
		if r.state == StateLeft && r.goneFor(now) < showLeft {
			shown[node] = r
		}
	}
	return shown
}

// forgetGone drops the record of each departed member that is not reported as missing. A record
// stays for at least reapTime, because roomFor counts recent departures to limit new members. If
// there are more records than goneLimit, forgetGone also drops the oldest ones, and those of
// missing members last.
func (m *members) forgetGone() {
	now := m.cfg.Now()
	latest := m.latestGone()
	missed := m.missed()
	var gone []*member
	for _, r := range m.byName {
		if r.gone() && !r.self {
			gone = append(gone, r)
		}
	}
	counts := func(r *member) int {
		if missed[r.Node] == r {
			return 1
		}
		return 0
	}
	slices.SortFunc(gone, func(a, b *member) int { return cmp.Or(counts(a)-counts(b), a.since.Compare(b.since)) })
	for i, r := range gone {
		if len(gone)-i <= m.goneLimit() && (missed[r.Node] == r || r.goneFor(now) < reapTime) {
			continue
		}
		delete(m.byName, r.name)
		if latest[r.Node] == r {
			m.past.add(pastOf(r.asGone()))
		}
	}
}

// Knew reports whether the node ID belongs to a living member, a departed member, or one of the
// last 1024 forgotten members.
func (c *Cluster) Knew(node string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, past := c.members.past[wire.PastID(node)]
	return past || c.members.living()[node] || c.members.latestGone()[node] != nil
}

// Dismissed reports whether the node ID belongs to a member that is gone and not expected back. It
// is false for an unknown ID.
func (c *Cluster) Dismissed(node string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if r := c.members.latestGone()[node]; r != nil {
		return !c.members.awaits(r)
	}
	_, past := c.members.past[wire.PastID(node)]
	return past && !c.members.living()[node]
}

// pastMembers are the last maxGone members that were forgotten, by wire.PastID.
type pastMembers map[uint64]wire.PastMember

func pastOf(g Gone) wire.PastMember {
	return wire.PastMember{ID: wire.PastID(g.Node), Start: g.Start, Since: g.Since.Unix(), Left: g.State == StateLeft, Removed: g.Removed}
}

// add records forgotten members. It keeps only the latest instance of each member, and merges the
// Left and Removed flags of records about the same instance.
func (p *pastMembers) add(members ...wire.PastMember) {
	if *p == nil {
		*p = make(pastMembers)
	}
	past := *p
	for _, m := range members {
		known, is := past[m.ID]
		switch {
		case !is || m.Start > known.Start:
			past[m.ID] = m
		case m.Start == known.Start:
			known.Left = known.Left || m.Left
			known.Removed = known.Removed || m.Removed
			past[m.ID] = known
		}
	}
	if len(past) > maxGone {
		for _, m := range past.list()[maxGone:] {
			delete(past, m.ID)
		}
	}
}

// list returns the forgotten members, most recently departed first.
func (past pastMembers) list() wire.Past {
	return slices.SortedFunc(maps.Values(past), func(a, b wire.PastMember) int {
		return cmp.Or(cmp.Compare(b.Since, a.Since), cmp.Compare(a.ID, b.ID))
	})
}

// amend adds to g that the member has left or was removed, if that is recorded for the same
// instance or a later one.
func (past pastMembers) amend(g Gone) Gone {
	if m, is := past[wire.PastID(g.Node)]; is && m.Start >= g.Start {
		g.Removed = g.Removed || m.Removed
		if m.Left {
			g.State = StateLeft
		}
	}
	return g
}
