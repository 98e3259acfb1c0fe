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

// Guests are members of the first release, which speak wire.Protocol2. Such a member takes another
// one into its cluster only if that says wire.Protocol2 of itself, and of all members that it
// lists. Members of the next release want the same of wire.Protocol. So no member can tell both
// the same. This file lets memberlist of this version see one protocol only:
//
//   - Membership passes between a guest and this member by push/pull alone. Each list of members is
//     translated there: the guest hears of other guests and of members of this version, which all
//     seem to speak its protocol. This member hears of guests.
//   - Members of this version tell each other of guests in a form that all earlier ones refuse.
//   - News in packets is not translated, and both sides refuse it. Where it matters, this member
//     does a push/pull instead (introduce).
//
// Guests and members of the next release do not see each other. What one of them writes reaches
// the others by way of a member of this version.

// errUntranslated refuses news that a guest sent by packet.
var errUntranslated = errors.New("heard from a member of an earlier version: asking the member itself")

// hearing says of whom a member may be told.
type hearing uint8

const (
	hearsAll    hearing = iota
	hearsEqual          // not of guests: it is of the release after theirs, or not known yet
	hearsGuests         // it is a guest: also not of the release after its own
)

// hearingOf returns of whom the member of that name may be told.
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

// translateFor removes the members of which the other side must not be told, and translates the others.
// It reports whether it changed anything.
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
		meta, _ := wire.DecodeMeta(l.Meta) // it worked above
		l.Meta = meta.EncodeForGuest()
		l.SetProtocol(wire.Protocol2)
	}
	m.State = nil // it is asked for it by a frame in its form
	return true
}

// translateFromGuest translates what a guest sent. It returns the members of this version that it lists as
// alive: they are asked themselves.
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
		meta, _ := wire.DecodeMeta(l.Meta) // it worked above
		l.Meta = meta.EncodeAsGuest()
		l.SetProtocol(wire.Protocol)
	}
	return others
}

const (
	// At maxIntroductions push/pulls by introduce at a time, further ones are left to
	// memberlist's own.
	maxIntroductions  = 64
	introductionTries = 5
)

// introducer runs the push/pulls that guests need instead of packets.
type introducer struct {
	*env
	life   *lifecycle
	net    *endpoint
	roster *roster

	mu  sync.Mutex
	due map[string]bool // under way, by member; true: also if it is a member already
}

// introduce compares all that this member knows of membership with another one. again: do so also
// if that one is a member already. It does not block, and may be called with any lock held but
// the introducer's.
func (in *introducer) introduce(name string, ip []byte, port uint16, again bool) {
	if !in.life.running.Load() || name == in.net.me().name { // before it runs, there may be no run yet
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

// next takes what is due for a member. If more is false, nothing is, and the next call of introduce
// starts afresh. A call with again during a push/pull makes one more due, because its news may have
// come too late for that one.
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

// introduceToGuests tells all guests that this member lives.
func (in *introducer) introduceToGuests() {
	for _, p := range in.roster.peers() {
		if p.Protocol == wire.Protocol2 {
			in.introduce(p.name, p.node.Addr, p.node.Port, true)
		}
	}
}

// acceptsAll reports whether a member lives that knows no IDs. It accepts all and passes their entries
// on, so whoever it tells of is of this cluster.
func (m *members) acceptsAll() bool {
	for _, r := range m.byName {
		if r.peer != nil && r.cluster.ID == "" {
			return true
		}
	}
	return false
}

// ExpectsEarlier reports whether a node ID is that of a member of an earlier release that is gone and may return: it is awaited,
// or has stopped within the last two minutes.
func (c *Cluster) ExpectsEarlier(node string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	r := c.members.latestGone()[node]
	if r == nil || r.removed || r.capabilities().Has(wire.CapDrops) {
		return false
	}
	return c.members.awaits(r) || r.state == StateLeft && c.cfg.Now().Sub(r.since) < reapTime
}
