package gossip

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/gossip/wire"
)

// Members tell each other two things that in_sync.go judges and that no digest shows: which part each
// has in the maps, and who is dead and awaited. So a member that starts learns of one that died before. A roster
// names another member that is gone only to contradict the member that asks, see member_gone.go.

type (
	// Part is how a member takes part in one map of its configuration.
	Part = wire.Part
	// Gone is the latest run of a member that is not there.
	Gone = wire.Gone
)

// roster says which members live, and keeps the records of those that are gone.
type roster struct {
	*env
	mu        *guard
	members   *members
	maps      *localMaps
	contacts  *contacts
	identity  *identity
	readiness *readiness
}

// SetParts sets how this member takes part in the maps of its configuration. Other members learn it
// when they next ask, see proofLoop. Of more than 1024 maps, and of several parts in one map, the
// first ones count. SetParts does not block.
func (c *Cluster) SetParts(parts []Part) {
	byName := make(map[string]Part, len(parts))
	for _, p := range parts {
		if _, twice := byName[p.Map]; !twice && len(byName) < wire.MaxMaps {
			byName[p.Map] = p
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.maps.parts = byName
}

// parts returns member.parts by the member's answer.
func (p *peer) parts(theirs wire.Roster) map[string]Part {
	if p.earlier.Load() {
		return nil
	}
	parts := make(map[string]Part, len(theirs.Parts))
	for _, part := range theirs.Parts {
		parts[part.Map] = part
	}
	return parts
}

// rosterFor returns this member's encoded wire.Roster for the member.
func (ro *roster) rosterFor(p *peer, h wire.Holdings) []byte {
	ro.mu.Lock()
	defer ro.mu.Unlock()
	s := wire.Roster{Holdings: h, Clock: ro.cfg.Now().UnixNano()}
	for _, part := range ro.maps.parts {
		s.Parts = append(s.Parts, part)
	}
	for _, r := range ro.members.latestGone() {
		if ro.members.awaits(r) {
			s.Gone = append(s.Gone, r.asGone())
		}
	}
	if r := ro.members.of(p); r != nil {
		s.Gone = slices.Concat(r.objections(), s.Gone)
	}
	return s.Encode(p.capabilities())
}

// objections returns what contradicts the member's last roster. A released version is not told that a name dropped a dead
// member: it would still not be in sync for an hour, and its Remove would no longer end that.
func (r *member) objections() []Gone {
	return slices.DeleteFunc(slices.Clone(r.disputed), func(g Gone) bool { return g.State == StateDead && !r.capabilities().Has(wire.CapPast) })
}

// hasPast reports whether another member has told its past members.
func (ro *roster) hasPast() bool {
	ro.mu.Lock()
	defer ro.mu.Unlock()
	return ro.members.askedPast
}

// takePast takes over the past members that another member has told.
func (ro *roster) takePast(past wire.Past) {
	ro.mu.Lock()
	defer ro.mu.Unlock()
	ro.members.askedPast = true
	ro.members.learnPast(past)
}

// replyPast includes the members that are about to be forgotten.
func (ro *roster) replyPast() []byte {
	ro.mu.Lock()
	defer ro.mu.Unlock()
	past := maps.Clone(ro.members.past)
	var recent wire.Past
	for _, r := range ro.members.latestGone() {
		if !ro.members.awaits(r) {
			recent = append(recent, pastOf(r.asGone()))
		}
	}
	past.add(recent...)
	return past.list().Encode()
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

func (r *member) asGone() Gone {
	return Gone{Meta: r.Meta, Addr: r.addr, State: r.state, Since: r.since, Removed: r.removed}
}

// savedMember is what a later run of this member must know of another one. The JSON names are those
// of state directories.
type savedMember struct {
	Node    string    `json:"node"`
	BootID  string    `json:"boot_id"`
	Start   int64     `json:"start"`
	Version string    `json:"version,omitempty"`
	Zone    string    `json:"zone,omitempty"`
	Addr    string    `json:"addr"`
	State   string    `json:"state"`
	Since   time.Time `json:"since"`
	Removed bool      `json:"removed,omitempty"`
	// ListedBy is the seed whose name listed this member together with all others.
	ListedBy string `json:"listed_by,omitempty"`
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

// restoreGoneLocked reads what saved and savedPast returned in an earlier run.
func (ro *roster) restoreGoneLocked(identity []byte) {
	var s savedIdentity
	_ = json.Unmarshal(identity, &s)   // empty: there was none
	past, _ := wire.DecodePast(s.Past) // releases saved none
	ro.members.past.add(past...)
	ro.maps.filledBefore = s.Filled
	ro.readiness.wasLast, ro.readiness.openedAt = s.Last && ro.cfg.Resumed, ro.cfg.Boot()
	for _, m := range s.Members {
		if m.Node != ro.cfg.Node {
			meta := wire.Meta{Protocol: wire.Protocol, Node: m.Node, BootID: m.BootID, Start: m.Start, Version: m.Version, Zone: m.Zone}
			r := ro.addGoneLocked(Gone{Meta: meta, Addr: m.Addr, State: m.State, Since: m.Since, Removed: m.Removed})
			if m.ListedBy != "" {
				r.listing = &listing{seed: m.ListedBy}
			}
		}
	}
	ro.members.forgetGone()
}

// savedPast returns the members that were forgotten, for a later run.
func (m *members) savedPast() []byte {
	if len(m.past) == 0 {
		return nil
	}
	return m.past.list().Encode()
}

// addGoneLocked makes the record of a member that this run has not met.
func (ro *roster) addGoneLocked(g Gone) *member {
	r := &member{Meta: g.Meta, name: g.Name(), addr: g.Addr, state: g.State, since: earliest(g.Since, ro.cfg.Now()), removed: g.Removed,
		maps: make(map[string]wire.MapState), equal: make(map[string]proof)}
	ro.members.byName[r.name] = r
	if r.removed {
		ro.contacts.dismiss(r.Node)
	}
	return r
}

// learnGoneLocked takes over what another member knows of members that are gone. What this member sees for itself
// counts more. It returns the members that the other one awaits, and that are known here to have left or to be removed.
func (ro *roster) learnGoneLocked(gone []Gone) (disputed []Gone) {
	if len(gone) == 0 {
		return nil
	}
	living, latest := ro.members.living(), ro.members.latestGone()
	var past wire.Past
	for _, theirs := range gone {
		if living[theirs.Node] || theirs.Node == ro.cfg.Node {
			continue
		}
		g, known := ro.members.past.amend(theirs), latest[theirs.Node]
		switch {
		case known != nil && !g.Outdates(known.asGone()):
			g = known.asGone()
		case known != nil && known.name == g.Name():
			known.state, known.removed = g.State, g.Removed
		case known != nil:
			delete(ro.members.byName, known.name)
			latest[g.Node] = ro.addGoneLocked(g)
			latest[g.Node].inheritListing(known)
		case ro.members.awaits(&member{state: g.State, since: g.Since, removed: g.Removed}):
			latest[g.Node] = ro.addGoneLocked(g)
		default: // a released version names all that ever went
			past = append(past, pastOf(g))
		}
		if theirs.State == StateDead && !theirs.Removed && (g.State == StateLeft || g.Removed) {
			disputed = append(disputed, g)
		}
	}
	ro.members.past.add(past...)
	ro.reviewGoneLocked()
	return disputed
}

func earliest(a, b time.Time) time.Time {
	if a.Before(b) {
		return a
	}
	return b
}
