package gossip

import (
	"maps"
	"slices"
	"time"
)

// A member that stopped in order is not missed, and its record is soon forgotten (member_gone.go).
// Its host may still be in service, so a write that waits for all members must name it. The name is
// kept under the rules for a dead member: until the member returns, is removed or is dropped by a
// seed's name, and at most for Config.ForgetAfter. The names cost no traffic, so a member that joins
// later does not know them.

// stoppedMember is what remains of a member that stopped in order. The JSON names are those of state
// directories.
type stoppedMember struct {
	Addr     string    `json:"addr"`
	Since    time.Time `json:"since"`
	ListedBy string    `json:"listed_by,omitempty"` // see listings.authority
}

// Stopped returns the sorted node IDs of the members that stopped in order and are expected back.
func (c *Cluster) Stopped() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.members.reviewStopped(c.roster.listingsLocked())
	return slices.Sorted(maps.Keys(c.members.stopped))
}

// reviewStopped notes the members that have stopped, and drops those that are no longer expected back.
func (m *members) reviewStopped(ls listings) {
	for node, r := range m.latestGone() {
		if r.state != StateLeft || r.removed || node == m.cfg.Node {
			delete(m.stopped, node)
		} else if !m.stopped[node].Since.Equal(r.since) {
			if m.stopped == nil {
				m.stopped = make(map[string]stoppedMember)
			}
			m.stopped[node] = stoppedMember{r.addr, r.since, ls.authority(r)}
		}
	}
	if len(m.stopped) == 0 {
		return
	}
	taken := make(map[string]bool) // A name that lists the address of a living member says nothing about a stopped one.
	for _, r := range m.byName {
		if !r.gone() {
			taken[r.addr] = true
			delete(m.stopped, r.Node)
		}
	}
	now := m.cfg.Now()
	maps.DeleteFunc(m.stopped, func(_ string, s stoppedMember) bool {
		return now.Sub(s.Since) > m.cfg.ForgetAfter || ls.resolved[s.ListedBy] && (ls.byAddr[s.Addr] == nil || taken[s.Addr])
	})
	if excess := len(m.stopped) - m.goneLimit(); excess > 0 {
		oldestFirst := slices.SortedFunc(maps.Keys(m.stopped), func(a, b string) int { return m.stopped[a].Since.Compare(m.stopped[b].Since) })
		for _, node := range oldestFirst[:excess] {
			delete(m.stopped, node)
		}
	}
}
