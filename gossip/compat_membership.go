package gossip

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/mapgossip/mapgossip/gossip/internal/swim"
	"github.com/mapgossip/mapgossip/gossip/internal/worker"
	"github.com/mapgossip/mapgossip/gossip/wire"
)

// A guest is a legacy member: it runs the first release, which speaks wire.Protocol2. A guest admits another member only if
// that member announces wire.Protocol2 for itself and for every member that it lists. Members of the second release demand
// the same for wire.Protocol, so no single member list satisfies both. This file translates the lists, so that each
// memberlist sees only one protocol:
//
//   - A guest and this member exchange membership only by push/pull, and each list is translated. The guest
//     receives the other guests and the members of this version, which all appear to speak its protocol.
//     This member accepts only the guests from a guest's list.
//   - Members of this version notify each other of guests in a format that all earlier releases refuse.
//   - Membership updates in UDP packets are not translated, and both sides refuse them. Where an update
//     matters, this member does a push/pull instead (introduce).
//
// Guests and members of the second release do not see each other. Their writes reach each other through a member of this
// version.

// errUntranslated rejects a membership update that a member of the first release sent by UDP.
var errUntranslated = errors.New("heard from a member of an earlier version: asking the member itself")

// hearing says which members may appear in the member list that is sent to a peer, given the peer's release.
type hearing uint8

const (
	hearsAll    hearing = iota
	hearsEqual          // The peer runs the second release or an unknown one, so omit first-release members.
	hearsGuests         // The peer runs the first release, so omit second-release members.
)

// hearingOf returns which members may appear in a member list that is sent to the named member.
func (ro *roster) hearingOf(name string) hearing {
	if wire.KnowsGuests(name) {
		return hearsAll
	}
	ro.mu.Lock()
	defer ro.mu.Unlock()
	if r := ro.members.byName[name]; r != nil && r.Protocol == wire.Protocol2 {
		return hearsGuests
	}
	return hearsEqual
}

// translateFor prepares an outbound push/pull for an earlier release: it removes the members that the receiver would reject,
// and rewrites the rest to the receiver's protocol. It reports whether it changed m.
func translateFor(to hearing, m *swim.PushPull) (changed bool) {
	if to == hearsAll {
		return false
	}
	before := len(m.Members)
	m.Members = slices.DeleteFunc(m.Members, func(l swim.Member) bool {
		meta, err := wire.DecodeMeta(l.Meta)
		guest := meta.Protocol == wire.Protocol2
		if to == hearsEqual {
			return err == nil && guest
		}
		return err != nil || !guest && !wire.KnowsGuests(l.Name)
	})
	if to == hearsEqual {
		return len(m.Members) < before
	}
	for i := range m.Members {
		l := &m.Members[i]
		meta, _ := wire.DecodeMeta(l.Meta) // DeleteFunc above has removed the members that fail to decode.
		l.Meta = meta.EncodeForGuest()
		l.SetProtocol(wire.Protocol2)
	}
	m.State = nil // The receiver cannot decode this state, and gets it later in a frame of its own protocol.
	return true
}

// translateFromGuest rewrites a push/pull from a member of the first release to the current protocol. It removes the members
// of this version, and returns those listed as alive, so that the caller can contact them directly.
func translateFromGuest(m *swim.PushPull) (others []swim.Member) {
	m.Members = slices.DeleteFunc(m.Members, func(l swim.Member) bool {
		if wire.KnowsGuests(l.Name) && l.Alive() {
			others = append(others, l)
		}
		meta, err := wire.DecodeMeta(l.Meta)
		return err != nil || wire.KnowsGuests(l.Name) || meta.Protocol != wire.Protocol2
	})
	for i := range m.Members {
		l := &m.Members[i]
		meta, _ := wire.DecodeMeta(l.Meta) // DeleteFunc above has removed the members that fail to decode.
		l.Meta = meta.EncodeAsGuest()
		l.SetProtocol(wire.Protocol)
	}
	return others
}

const (
	// maxIntroductions limits the concurrent push/pulls that introduce starts. Beyond the limit, memberlist's periodic
	// push/pulls catch up.
	maxIntroductions  = 64
	introductionTries = 5
)

// introducer runs push/pulls with members of the first release, whose membership updates cannot travel by UDP.
type introducer struct {
	*env
	life   *lifecycle
	net    *endpoint
	roster *roster

	mu  sync.Mutex
	due map[string]bool // due has the targets of running push/pulls. True forces one even with a known member.
}

// introduce starts a push/pull with the named member. It skips a member that is already known, unless the argument again forces
// the push/pull. It does not block, and may be called with any lock held except in.mu.
func (in *introducer) introduce(name string, ip []byte, port uint16, again bool) {
	if !in.life.running.Load() || name == in.net.me().name { // Before Run, net.me may still be nil.
		return
	}
	to := swim.JoinTarget(name, net.JoinHostPort(net.IP(ip).String(), fmt.Sprint(port)))
	in.mu.Lock()
	defer in.mu.Unlock()
	if before, busy := in.due[to]; busy {
		in.due[to] = before || again
		return
	}
	if len(in.due) >= maxIntroductions {
		return
	}
	if in.due == nil {
		in.due = make(map[string]bool)
	}
	in.due[to] = again
	in.life.launch(func() {
		for again, more := in.next(to, true); more && in.life.ctx.Err() == nil; again, more = in.next(to, false) {
			if again || !in.roster.isMember(name) {
				in.pushPull(name, to)
			}
		}
	})
}

// next takes the pending push/pull request for a target. If more is false, none is pending, and the next call of introduce
// starts a new goroutine. A forced request during a push/pull causes one more push/pull, because the running one may have
// missed the latest update.
func (in *introducer) next(to string, first bool) (again, more bool) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if again = in.due[to]; !again && !first {
		delete(in.due, to)
		return false, false
	}
	in.due[to] = false
	return again, true
}

func (in *introducer) pushPull(name, to string) {
	for range introductionTries {
		_, err := in.net.me().list.Join([]string{to})
		if err == nil {
			return
		}
		in.log.Debug("membership not compared", "member", name, "error", err)
		if !worker.Pause(in.life.ctx, time.Second) {
			return
		}
	}
}

// introduceToGuests notifies all members of the first release that this member is alive.
func (in *introducer) introduceToGuests() {
	for _, p := range in.roster.peers() {
		if p.Protocol == wire.Protocol2 {
			in.introduce(p.name, p.node.Addr, p.node.Port, true)
		}
	}
}

// acceptsAll reports whether a living member runs a release without cluster IDs. Such a member admits everyone and forwards
// their entries, so every member that it lists belongs to this cluster.
func (m *members) acceptsAll() bool {
	for _, r := range m.byName {
		if r.peer != nil && r.cluster.ID == "" {
			return true
		}
	}
	return false
}

// ExpectsEarlier reports whether the node ID belongs to a member of an earlier release that is gone and may return: the
// member is dead and expected back, or has stopped within the last two minutes.
func (c *Cluster) ExpectsEarlier(node string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	r := c.members.latestGone()[node]
	if r == nil || r.removed || r.capabilities().Has(wire.CapDrops) {
		return false
	}
	return c.members.awaits(r) || r.state == StateLeft && c.cfg.Now().Sub(r.since) < reapTime
}
