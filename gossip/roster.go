package gossip

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/gossip/wire"
)

// Members tell each other two things that in_sync.go judges and that no digest shows: which part each
// has in the maps, and who is gone. So a member that starts learns of one that died before.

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

func (c *courier) replyRoster(ctx context.Context) ([]byte, error) {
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
		s.Gone = append(s.Gone, r.asGone())
	}
	return s.Encode(), nil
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
}

// savedLocked returns what a later run must know of the others, so that it misses those that it does
// not meet. The living ones count as dead from now on.
func (k *knowledge) savedLocked() (saved []savedMember) {
	add := func(r *member, state string, since time.Time) {
		saved = append(saved, savedMember{r.Node, r.BootID, r.Start, r.Version, r.Zone, r.addr, state, since, r.removed})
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

// savedMembers reads what savedLocked returned in an earlier run.
func savedMembers(identity []byte) (gone []Gone) {
	var s savedIdentity
	_ = json.Unmarshal(identity, &s) // empty: there was none
	for _, m := range s.Members[:min(len(s.Members), maxGone)] {
		gone = append(gone, Gone{Meta: wire.Meta{Protocol: wire.Protocol, Node: m.Node, BootID: m.BootID, Start: m.Start, Version: m.Version, Zone: m.Zone},
			Addr: m.Addr, State: m.State, Since: m.Since, Removed: m.Removed})
	}
	return gone
}

// learnGoneLocked takes over what another member, or an earlier run of this one, knows of members that
// are gone. What this member sees for itself counts more.
func (k *knowledge) learnGoneLocked(gone []Gone) {
	if len(gone) == 0 {
		return
	}
	now, living, latest := k.cfg.Now(), k.members.living(), k.members.latestGone()
	for _, g := range gone {
		known := latest[g.Node]
		if living[g.Node] || g.Node == k.cfg.Node || known != nil && !g.Outdates(known.asGone()) {
			continue
		}
		if known != nil {
			delete(k.members.byName, known.name)
		}
		r := &member{Meta: g.Meta, name: g.Name(), addr: g.Addr, state: g.State, since: earliest(g.Since, now), removed: g.Removed,
			maps: make(map[string]wire.MapState), equal: make(map[string]int64)}
		if known != nil && known.name == r.name {
			r = known
			r.state, r.removed = g.State, g.Removed
		}
		k.members.byName[r.name], latest[r.Node] = r, r
		if r.removed {
			k.contacts.dismiss(r.Node)
		}
	}
	k.members.forget(now)
}

func earliest(a, b time.Time) time.Time {
	if a.Before(b) {
		return a
	}
	return b
}
