package gossip

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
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

// SetParts sets how this member takes part in the maps of its configuration. Other members learn it
// when they next ask, see proofLoop. Of more than 1024 maps, and of several parts in one map, the
// first ones count. SetParts does not block.
func (k *knowledge) SetParts(parts []Part) {
	byName := make(map[string]Part, len(parts))
	for _, p := range parts {
		if _, twice := byName[p.Map]; !twice && len(byName) < wire.MaxMaps {
			byName[p.Map] = p
		}
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.maps.parts = byName
}

// askRoster asks the member for its Roster. A member of a released version answers a part of it, or
// errUnknownAsk.
func (p *peer) askRoster() (wire.Roster, error) {
	ask := wire.EncodeHoldingsAsk(p.isOverdue())
	if !p.earlier.Load() {
		body, err := p.ask(p.ctx, wire.AskRoster, ask)
		if err == nil {
			return wire.DecodeRoster(body)
		}
		if !errors.Is(err, errUnknownAsk) {
			return wire.Roster{}, err
		}
		p.earlier.Store(true)
	}
	body, err := p.ask(p.ctx, wire.AskHoldings, ask)
	if err != nil {
		return wire.Roster{}, err
	}
	holdings, err := wire.DecodeHoldings(body)
	return wire.Roster{Holdings: holdings}, err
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

func (c *courier) replyHoldings(ctx context.Context) ([]byte, error) {
	h, err := c.holdings(ctx)
	if err != nil {
		return nil, err
	}
	return h.Encode(), nil
}

func (p *peer) replyRoster(ctx context.Context) ([]byte, error) {
	c := p.c
	h, err := c.holdings(ctx)
	if err != nil {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	s := wire.Roster{Holdings: h}
	for _, part := range c.maps.parts {
		s.Parts = append(s.Parts, part)
	}
	for _, r := range c.members.latestGone() {
		if c.awaitsLocked(r) {
			s.Gone = append(s.Gone, r.asGone())
		}
	}
	if r := c.members.of(p); r != nil {
		s.Gone = slices.Concat(r.objections(), s.Gone)
	}
	return s.Encode(), nil
}

// objections returns what contradicts the member's last roster. A released version is not told that a name dropped a dead
// member: it would still not be in sync for an hour, and its Remove would no longer end that.
func (r *member) objections() []Gone {
	return slices.DeleteFunc(slices.Clone(r.disputed), func(g Gone) bool { return g.State == StateDead && !wire.KnowsPast(r.name) })
}

// askPast takes over the members that the cluster has forgotten, from the first member that can tell. Else one that
// returns after all others were replaced would make them miss the members of its time.
func (p *peer) askPast() {
	c := p.c
	c.mu.Lock()
	asked := c.members.askedPast
	c.mu.Unlock()
	if asked || !wire.KnowsPast(p.name) || p.askedPast.Swap(true) {
		return
	}
	body, err := p.ask(p.ctx, wire.AskPast, nil)
	if err != nil {
		p.askedPast.Store(false)
		return
	}
	past, err := wire.DecodePast(body)
	c.mu.Lock()
	defer c.mu.Unlock()
	if err == nil && len(past) > 0 { // else that member may be new itself
		c.members.askedPast = true
		c.learnPastLocked(past)
	}
}

// replyPast includes the members that are about to be forgotten.
func (k *knowledge) replyPast() []byte {
	k.mu.Lock()
	defer k.mu.Unlock()
	past := maps.Clone(k.members.past)
	var recent wire.Past
	for _, r := range k.members.latestGone() {
		if !k.awaitsLocked(r) {
			recent = append(recent, pastOf(r.asGone()))
		}
	}
	past.add(recent...)
	return past.list().Encode()
}

// learnPastLocked takes over past members, but for those that live.
func (k *knowledge) learnPastLocked(past wire.Past) {
	k.members.past.add(past...)
	for _, r := range k.members.byName {
		if !r.gone() {
			delete(k.members.past, wire.PastID(r.Node))
		} else if k.awaitsLocked(r) {
			g := k.members.past.amend(r.asGone())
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
	// ListedBy is member.listedBy.
	ListedBy string `json:"listed_by,omitempty"`
}

// savedLocked returns what a later run must know of the others, so that it misses those that it does
// not meet. The living ones count as dead from now on.
func (k *knowledge) savedLocked() (saved []savedMember) {
	add := func(r *member, state string, since time.Time) {
		saved = append(saved, savedMember{r.Node, r.BootID, r.Start, r.Version, r.Zone, r.addr, state, since, r.removed, r.listedBy})
	}
	for _, r := range k.members.latestGone() {
		add(r, r.state, r.since)
	}
	for _, r := range k.members.byName {
		if r.peer != nil && r.Node != k.cfg.Node {
			add(r, StateDead, k.cfg.Now())
		}
	}
	slices.SortFunc(saved, func(a, b savedMember) int { return cmp.Compare(a.Node, b.Node) })
	return saved
}

// restoreGoneLocked reads what savedLocked and savedPastLocked returned in an earlier run.
func (k *knowledge) restoreGoneLocked(identity []byte) {
	var s savedIdentity
	_ = json.Unmarshal(identity, &s)   // empty: there was none
	past, _ := wire.DecodePast(s.Past) // releases saved none
	k.members.past.add(past...)
	k.maps.filledBefore = s.Filled
	for _, m := range s.Members {
		if m.Node != k.cfg.Node {
			meta := wire.Meta{Protocol: wire.Protocol, Node: m.Node, BootID: m.BootID, Start: m.Start, Version: m.Version, Zone: m.Zone}
			k.addGoneLocked(Gone{Meta: meta, Addr: m.Addr, State: m.State, Since: m.Since, Removed: m.Removed}).listedBy = m.ListedBy
		}
	}
	k.forgetMembersLocked()
}

// savedPastLocked returns the members that were forgotten, for a later run.
func (k *knowledge) savedPastLocked() []byte {
	if len(k.members.past) == 0 {
		return nil
	}
	return k.members.past.list().Encode()
}

// addGoneLocked makes the record of a member that this run has not met.
func (k *knowledge) addGoneLocked(g Gone) *member {
	r := &member{Meta: g.Meta, name: g.Name(), addr: g.Addr, state: g.State, since: earliest(g.Since, k.cfg.Now()), removed: g.Removed,
		maps: make(map[string]wire.MapState), equal: make(map[string]int64)}
	k.members.byName[r.name] = r
	if r.removed {
		k.contacts.dismiss(r.Node)
	}
	return r
}

// learnGoneLocked takes over what another member knows of members that are gone. What this member sees for itself
// counts more. It returns the members that the other one awaits, and that are known here to have left or to be removed.
func (k *knowledge) learnGoneLocked(gone []Gone) (disputed []Gone) {
	if len(gone) == 0 {
		return nil
	}
	living, latest := k.members.living(), k.members.latestGone()
	var past wire.Past
	for _, theirs := range gone {
		if living[theirs.Node] || theirs.Node == k.cfg.Node {
			continue
		}
		g, known := k.members.past.amend(theirs), latest[theirs.Node]
		switch {
		case known != nil && !g.Outdates(known.asGone()):
			g = known.asGone()
		case known != nil && known.name == g.Name():
			known.state, known.removed = g.State, g.Removed
		case known != nil:
			delete(k.members.byName, known.name)
			latest[g.Node] = k.addGoneLocked(g)
			latest[g.Node].inheritListing(known)
		case k.awaitsLocked(&member{state: g.State, since: g.Since, removed: g.Removed}):
			latest[g.Node] = k.addGoneLocked(g)
		default: // a released version names all that ever went
			past = append(past, pastOf(g))
		}
		if theirs.State == StateDead && !theirs.Removed && (g.State == StateLeft || g.Removed) {
			disputed = append(disputed, g)
		}
	}
	k.members.past.add(past...)
	k.reviewGoneLocked()
	return disputed
}

func earliest(a, b time.Time) time.Time {
	if a.Before(b) {
		return a
	}
	return b
}
