package gossip

import (
	"context"
	"fmt"
)

// A map is filled once this member has completed an exchange of it, in this run, with a
// member whose map was filled, or with any member if no living one has it filled. If no
// other member has the map, it is filled once all living members have said so and know
// that this member has it. So two members to which one map is added at the same time do
// not both find that they are alone with it.

// Filled reports whether the map holds what the cluster knew of it when this member came
// to have it; otherwise why not, in words. Once true it stays true. It says more than
// Ready, which one exchange with one member makes true, whatever maps that member has.
// Dead members that had the map are waited for, up to an hour: they may just be cut off.
func (k *knowledge) Filled(mapName string) (bool, string) {
	k.mu.Lock()
	defer k.unlock()
	k.fillAloneLocked()
	m := k.maps.find(mapName)
	switch {
	case m == nil:
		return false, fmt.Sprintf("map %s is not replicated here", mapName)
	case m.filled:
		return true, ""
	}
	return false, k.waitsForLocked(m)
}

// waitsForLocked returns what must happen before this member can call the map filled
// without an exchange; empty for nothing.
func (k *knowledge) waitsForLocked(m *localMap) string {
	if !k.isReady() {
		return "no whole exchange with any member yet"
	}
	silent := ""
	for _, r := range k.members.byName {
		switch {
		case r.peer == nil:
		case r.shares(m):
			return "no whole exchange of the map with a member that has it yet"
		case r.peer.knows < m.added:
			silent = fmt.Sprintf("member %s has not said yet whether it has the map", r.Node)
		}
	}
	if silent != "" {
		return silent
	}
	now := k.cfg.Now()
	for node, r := range k.members.latestGone() {
		if _, had := r.maps[m.Name]; node != k.cfg.Node && r.state == StateDead && now.Sub(r.since) <= keepGone && had && r.takes(m) {
			return fmt.Sprintf("member %s, which has the map, is dead or cut off", node)
		}
	}
	return ""
}

// fillAloneLocked notes which maps no other member has.
func (k *knowledge) fillAloneLocked() {
	if k.maps.allFilled() || !k.isReady() {
		return
	}
	for _, m := range k.maps.all() {
		if !m.filled && k.waitsForLocked(m) == "" {
			m.fill()
		}
	}
}

func (m *localMap) fill() {
	m.filled = true
	m.route.Store(nil) // from now on this member passes on what others send of the map
}

// gotAll notes that all that the member had of the map a moment ago is here.
func (p *peer) gotAll(m *localMap) {
	c := p.c
	c.mu.Lock()
	defer c.mu.Unlock()
	r := c.members.of(p)
	if m.filled || r == nil {
		return
	}
	if !r.filled(m) {
		for _, o := range c.members.byName {
			if o.peer != nil && o.filled(m) {
				return // that one knows more
			}
		}
	}
	m.fill()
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

// fillers returns, for each map that this member is to be filled with, one living member
// that has it: a filled one if there is one.
func (k *knowledge) fillers() []*peer {
	k.mu.Lock()
	defer k.mu.Unlock()
	var fillers []*peer
	for _, m := range k.maps.all() {
		if m.filled {
			continue
		}
		var filled, others []*peer
		for _, r := range k.members.byName {
			switch {
			case r.peer == nil || !r.shares(m):
			case r.filled(m):
				filled = append(filled, r.peer)
			default:
				others = append(others, r.peer)
			}
		}
		if len(filled) == 0 {
			filled = others
		}
		if len(filled) > 0 {
			fillers = append(fillers, filled[k.random.IntN(len(filled))])
		}
	}
	return fillers
}
