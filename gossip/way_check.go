package gossip

import (
	"cmp"
	"errors"
	"net/netip"
	"slices"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/mapgossip/mapgossip/gossip/transport"
	"github.com/mapgossip/mapgossip/gossip/wire"
)

// way is what the last check of the way to a member showed. Each round of joining checks some
// ways, because a member whose packets pass looks alive to memberlist, and entries that nobody
// changes need no TCP. knowledge.mu guards it.
type way struct {
	busy     bool
	began    time.Time // the last check
	checked  bool      // one has ended
	packets  lapse     // in which none went there and back
	streams  lapse
	path     transport.Path // as it was then
	told     wire.Ways      // what the member said last of its own ways
	toldAt   time.Time      // zero: never, as members of released versions
	reported bool           // the latest report to the member has a lapse of this way
}

func (w *way) lapsed() bool { return !w.packets.since.IsZero() || !w.streams.since.IsZero() }

// inDoubt reports whether one of the two ends knows of a lapse. self is this member's node ID.
func (w *way) inDoubt(self string) bool {
	return w.lapsed() || w.reported || slices.ContainsFunc(w.told, func(t wire.Way) bool { return t.Node == self })
}

// lapse is a time in which something does not pass. The zero lapse: it passes.
type lapse struct {
	since time.Time
	boot  int64 // the same by Config.Boot
}

func (l *lapse) note(passes bool, began lapse) {
	if passes {
		*l = lapse{}
	} else if l.since.IsZero() {
		*l = began
	}
}

// After checksPerRound ways of a kind, the others wait for the next round, see dueWays. On an
// overloaded host all ways are in doubt, and more checks would keep it overloaded.
const checksPerRound = 4

// believedFor returns how long what a member said of its ways is believed, if there are so many others:
// until it has had two more turns to say it.
func believedFor(others int) time.Duration {
	return 2 * retryMax * time.Duration((others+checksPerRound-1)/checksPerRound)
}

// wayOf returns the way to a member of that name in memberlist.
func (s *contacts) wayOf(name string) *way {
	w := s.ways[name]
	if w == nil {
		w = &way{}
		s.ways[name] = w
	}
	return w
}

// awaitedLocked returns the members that should be reached: the living ones, and the latest run of
// those that are lost.
func (k *knowledge) awaitedLocked() (list []*member) {
	missed := k.missedLocked()
	taken := map[string]bool{k.members.ownAddr(): true} // a host that came back under another name is there
	for _, p := range k.members.peers() {
		taken[p.addr] = true
	}
	for _, r := range k.members.byName {
		if r.peer != nil && r.addr != k.members.ownAddr() || r.state == StateDead && missed[r.Node] == r && !taken[r.addr] {
			list = append(list, r)
		}
	}
	return list
}

// checkWays checks the ways that are due. It does not wait.
func (c *Cluster) checkWays() {
	if c.transport == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	awaited := c.awaitedLocked()
	for name := range c.contacts.ways {
		if c.members.byName[name] == nil {
			delete(c.contacts.ways, name)
		}
	}
	for _, r := range c.contacts.dueWays(awaited, c.cfg.Node) {
		c.beginCheckLocked(awaited, r)
	}
}

// dueWays returns the members whose ways a round checks, those first whose last check is the longest
// ago: up to fullMesh that are lost, checksPerRound whose way is in doubt, and as many others. self is
// this member's node ID.
func (s *contacts) dueWays(awaited []*member, self string) (due []*member) {
	slices.SortFunc(awaited, func(a, b *member) int { return s.wayOf(a.name).began.Compare(s.wayOf(b.name).began) })
	lost, doubtful, others := fullMesh, checksPerRound, checksPerRound
	for _, r := range awaited {
		left := &others
		if r.gone() {
			left = &lost
		} else if s.wayOf(r.name).inDoubt(self) {
			left = &doubtful
		}
		if *left > 0 {
			*left--
			due = append(due, r)
		}
	}
	return due
}

// checkWayTo finds out why something failed with a member. It does not wait.
func (c *Cluster) checkWayTo(p *peer) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if r := c.members.of(p); r != nil && c.transport != nil {
		c.beginCheckLocked(c.awaitedLocked(), r)
	}
}

// beginCheckLocked tells a member what came of the checks before, and begins another one.
func (c *Cluster) beginCheckLocked(awaited []*member, r *member) {
	c.tellWaysLocked(awaited, r)
	if w := c.contacts.wayOf(r.name); !w.busy {
		w.busy, w.began = true, time.Now()
		c.launch(func() { c.checkWay(w, r.name, r.addr) })
	}
}

func (c *Cluster) tellWaysLocked(awaited []*member, r *member) {
	w := c.contacts.wayOf(r.name)
	if p := r.peer; p != nil && wire.KnowsGuests(r.name) {
		ways, byStream := c.waysLocked(awaited, r), !w.packets.since.IsZero()
		c.launch(func() { p.tellWays(ways, byStream) })
	}
	w.reported = w.lapsed()
}

func (c *Cluster) checkWay(w *way, name, addr string) {
	answered := make(chan bool, 1)
	c.launch(func() { answered <- c.lives(name, addr) })
	c.transport.Check(addr, askTimeout)
	path := c.transport.Path(addr)
	packets, sure := false, true
	select {
	case packets = <-answered:
	case <-c.ctx.Done():
		return
	}
	began := lapse{time.Now(), c.cfg.Boot()} // what was under way before the pings got lost does not count as heard
	if path.Streams == transport.Pass && !packets {
		packets, sure = c.passesPackets(name, addr)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	w.busy = false
	if sure {
		lapsed := w.lapsed()
		w.packets.note(packets, began)
		// If the program is mute, its host has all that was sent: it may just stand still.
		w.streams.note(path.Streams == transport.Pass || path.Streams == transport.Mute, began)
		w.checked, w.path = true, path
		if r := c.members.byName[name]; r != nil && lapsed && !w.lapsed() {
			c.tellWaysLocked(c.awaitedLocked(), r)
			c.launch(c.checkWays) // what was repaired here may be so for others, too
		}
	}
}

// passesPackets pings a member that answers streams. A lost ping says something of the way only if the
// member was at work meanwhile: else it stood still, as a paused virtual machine or for lack of CPU,
// and sure is false.
func (c *Cluster) passesPackets(name, addr string) (passes, sure bool) {
	for range pingTries {
		answered := make(chan error, 1)
		c.launch(func() { answered <- c.ping(name, addr) })
		c.transport.Check(addr, askTimeout)
		late := len(answered) > 0
		var err error
		select {
		case err = <-answered:
		case <-c.ctx.Done():
			return false, false
		}
		silent := memberlist.NoPingResponseError{}
		switch {
		case err == nil:
			return true, true
		case !errors.As(err, &silent): // it did not even leave
		case late || c.transport.Path(addr).Streams != transport.Pass:
			return false, false
		}
	}
	return false, true
}

// waysLocked returns what a member is told: the way to it first, then what else does not pass.
func (c *Cluster) waysLocked(awaited []*member, to *member) (ways wire.Ways) {
	for _, r := range awaited {
		w := c.contacts.ways[r.name]
		if w == nil || !w.checked || !w.lapsed() {
			continue
		}
		way := wire.Way{Node: r.Node, Streams: w.streams.since.IsZero(), Packets: w.packets.since.IsZero(), Hears: c.hearsLocked(r, w)}
		if r == to {
			ways = slices.Insert(ways, 0, way)
		} else {
			ways = append(ways, way)
		}
	}
	return ways
}

// hearsLocked reports whether packets of a member arrive.
func (c *Cluster) hearsLocked(r *member, w *way) bool {
	return w.packets.since.IsZero() || c.transport.Path(r.addr).Packet.After(w.packets.since)
}

// tellWays tells the member in one packet, and byStream, too, if it is in doubt whether that arrives.
func (p *peer) tellWays(ways wire.Ways, byStream bool) {
	frame := ways.Encode(p.c.me().name)
	for ; len(frame) > p.packetRoom() && len(ways) > 1; frame = ways.Encode(p.c.me().name) {
		ways = ways[:len(ways)/2]
	}
	_ = p.sendPacket(frame) // counted; the next round tells it again
	if byStream {
		_ = p.sendStream(frame)
	}
}

// learnWays takes what the member said of its ways.
func (p *peer) learnWays(ways wire.Ways) {
	c := p.c
	c.mu.Lock()
	defer c.mu.Unlock()
	if r := c.members.of(p); r != nil {
		w := c.contacts.wayOf(r.name)
		w.told, w.toldAt = ways, time.Now()
	}
}

// Ways returns what is wrong between this member and others, sorted by node ID. It is empty if
// each reaches each, and while nothing is known yet. It does not block.
func (c *Cluster) Ways() (ways []Way) {
	if c.transport == nil {
		return nil
	}
	ways = c.backRefused()
	callers := c.transport.ReachedAt()
	now := time.Now()
	c.mu.Lock()
	defer c.mu.Unlock()
	awaited := c.awaitedLocked()
	from, toldFor := unknownCaller(callers, awaited), believedFor(len(awaited))
	var tellers []*member // those that said lately whom they reach
	for _, r := range awaited {
		if w := c.contacts.ways[r.name]; r.peer != nil && w != nil && now.Sub(w.toldAt) < believedFor(1) {
			tellers = append(tellers, r)
		}
	}
	for _, r := range awaited {
		w := c.contacts.ways[r.name]
		if w == nil || !w.checked {
			continue
		}
		f := wayFacts{streams: w.path.Streams, segment: w.path.Segment, packets: w.packets.since.IsZero(), hears: c.hearsLocked(r, w)}
		f.heard = f.hears || r.heard > max(w.packets.boot, w.streams.boot)
		host, _ := netip.ParseAddrPort(r.addr)
		if f.uncalled = len(callers[host.Addr()]) == 0; f.uncalled && from.IsValid() {
			f.from = from.String()
		}
		f.refused = c.refusedSenders.why(host.Addr().String(), c.cfg.Now())
		if now.Sub(w.toldAt) < toldFor {
			f.theirs = &wire.Way{Streams: true, Packets: true, Hears: true}
			if i := slices.IndexFunc(w.told, func(t wire.Way) bool { return t.Node == c.cfg.Node }); i >= 0 {
				f.theirs = &w.told[i]
			}
		}
		for _, o := range tellers {
			third := c.contacts.ways[o.name]
			if !f.packets && o != r && third.toldAt.After(w.packets.since) &&
				!slices.ContainsFunc(third.told, func(t wire.Way) bool { return t.Node == r.Node }) {
				f.reachedBy = append(f.reachedBy, o.Node)
			}
		}
		slices.Sort(f.reachedBy)
		if found := f.judge(); found.Fault != NoFault {
			found.Node, found.Addr = r.Node, r.addr
			ways = append(ways, found)
		}
	}
	slices.SortFunc(ways, func(a, b Way) int { return cmp.Or(cmp.Compare(a.Node, b.Node), cmp.Compare(a.Addr, b.Addr)) })
	return ways
}

// backRefused returns the members that left in order, and whose hosts send again what is refused.
func (c *Cluster) backRefused() (ways []Way) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range c.members.latestGone() {
		host, _ := netip.ParseAddrPort(r.addr)
		if why := c.refusedSenders.why(host.Addr().String(), c.cfg.Now()); why != "" && r.state == StateLeft && !r.removed {
			ways = append(ways, Way{Node: r.Node, Addr: r.addr, Fault: OtherKey, Refused: why})
		}
	}
	return ways
}

// unknownCaller returns the address from which connections come and at which no member is, if there
// is just one.
func unknownCaller(callers map[netip.Addr][]netip.Addr, members []*member) (from netip.Addr) {
	known := make(map[netip.Addr]bool)
	for _, r := range members {
		if at, err := netip.ParseAddrPort(r.addr); err == nil {
			known[at.Addr()] = true
		}
	}
	for caller := range callers {
		switch {
		case known[caller]:
		case from.IsValid():
			return netip.Addr{}
		default:
			from = caller
		}
	}
	return from
}
