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
// changes need no TCP. The guard protects it.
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

// pathChecker finds out why packets or streams do not reach a member.
type pathChecker struct {
	*env
	mu      *guard
	life    *lifecycle
	net     *endpoint
	members *members

	ways map[string]*way // by name in memberlist; guarded by mu
}

// wayOf returns the way to a member of that name in memberlist.
func (pc *pathChecker) wayOf(name string) *way {
	w := pc.ways[name]
	if w == nil {
		w = &way{}
		pc.ways[name] = w
	}
	return w
}

// checkWays checks the ways that are due. It does not wait.
func (pc *pathChecker) checkWays() {
	if pc.net.transport == nil {
		return
	}
	pc.mu.Lock()
	defer pc.mu.Unlock()
	awaited := pc.members.awaited()
	for name := range pc.ways {
		if pc.members.byName[name] == nil {
			delete(pc.ways, name)
		}
	}
	for _, r := range pc.dueWays(awaited, pc.cfg.Node) {
		pc.beginCheckLocked(awaited, r)
	}
}

// dueWays returns the members whose ways a round checks, those first whose last check is the longest
// ago: up to fullMesh that are lost, checksPerRound whose way is in doubt, and as many others. self is
// this member's node ID.
func (pc *pathChecker) dueWays(awaited []*member, self string) (due []*member) {
	slices.SortFunc(awaited, func(a, b *member) int { return pc.wayOf(a.name).began.Compare(pc.wayOf(b.name).began) })
	lost, doubtful, others := fullMesh, checksPerRound, checksPerRound
	for _, r := range awaited {
		left := &others
		if r.gone() {
			left = &lost
		} else if pc.wayOf(r.name).inDoubt(self) {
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
func (pc *pathChecker) checkWayTo(p *peer) {
	pc.mu.Lock()
	defer pc.mu.Unlock()
	if r := pc.members.of(p); r != nil && pc.net.transport != nil {
		pc.beginCheckLocked(pc.members.awaited(), r)
	}
}

// beginCheckLocked tells a member what came of the checks before, and begins another one.
func (pc *pathChecker) beginCheckLocked(awaited []*member, r *member) {
	pc.tellWaysLocked(awaited, r)
	if w := pc.wayOf(r.name); !w.busy {
		w.busy, w.began = true, time.Now()
		pc.life.launch(func() { pc.checkWay(w, r.name, r.addr) })
	}
}

func (pc *pathChecker) tellWaysLocked(awaited []*member, r *member) {
	w := pc.wayOf(r.name)
	if p := r.peer; p != nil && r.capabilities().Has(wire.CapGuests) {
		ways, byStream := pc.waysLocked(awaited, r), !w.packets.since.IsZero()
		pc.life.launch(func() { p.tellWays(ways, byStream) })
	}
	w.reported = w.lapsed()
}

func (pc *pathChecker) checkWay(w *way, name, addr string) {
	answered := make(chan bool, 1)
	pc.life.launch(func() { answered <- pc.net.lives(name, addr) })
	pc.net.transport.Check(addr, askTimeout)
	path := pc.net.transport.Path(addr)
	packets, sure := false, true
	select {
	case packets = <-answered:
	case <-pc.life.ctx.Done():
		return
	}
	began := lapse{time.Now(), pc.cfg.Boot()} // what was under way before the pings got lost does not count as heard
	if path.Streams == transport.Pass && !packets {
		packets, sure = pc.passesPackets(name, addr)
	}
	pc.mu.Lock()
	defer pc.mu.Unlock()
	w.busy = false
	if sure {
		lapsed := w.lapsed()
		w.packets.note(packets, began)
		// If the program is mute, its host has all that was sent: it may just stand still.
		w.streams.note(path.Streams == transport.Pass || path.Streams == transport.Mute, began)
		w.checked, w.path = true, path
		if r := pc.members.byName[name]; r != nil && lapsed && !w.lapsed() {
			pc.tellWaysLocked(pc.members.awaited(), r)
			pc.life.launch(pc.checkWays) // what was repaired here may be so for others, too
		}
	}
}

// passesPackets pings a member that answers streams. A lost ping says something of the way only if the
// member was at work meanwhile: else it stood still, as a paused virtual machine or for lack of CPU,
// and sure is false.
func (pc *pathChecker) passesPackets(name, addr string) (passes, sure bool) {
	for range pingTries {
		answered := make(chan error, 1)
		pc.life.launch(func() { answered <- pc.net.ping(name, addr) })
		pc.net.transport.Check(addr, askTimeout)
		late := len(answered) > 0
		var err error
		select {
		case err = <-answered:
		case <-pc.life.ctx.Done():
			return false, false
		}
		silent := memberlist.NoPingResponseError{}
		switch {
		case err == nil:
			return true, true
		case !errors.As(err, &silent): // it did not even leave
		case late || pc.net.transport.Path(addr).Streams != transport.Pass:
			return false, false
		}
	}
	return false, true
}

// waysLocked returns what a member is told: the way to it first, then what else does not pass.
func (pc *pathChecker) waysLocked(awaited []*member, to *member) (ways wire.Ways) {
	for _, r := range awaited {
		w := pc.ways[r.name]
		if w == nil || !w.checked || !w.lapsed() {
			continue
		}
		way := wire.Way{Node: r.Node, Streams: w.streams.since.IsZero(), Packets: w.packets.since.IsZero(), Hears: pc.hearsLocked(r, w)}
		if r == to {
			ways = slices.Insert(ways, 0, way)
		} else {
			ways = append(ways, way)
		}
	}
	return ways
}

// hearsLocked reports whether packets of a member arrive.
func (pc *pathChecker) hearsLocked(r *member, w *way) bool {
	return w.packets.since.IsZero() || pc.net.transport.Path(r.addr).Packet.After(w.packets.since)
}

// tellWays tells the member in one packet, and byStream, too, if it is in doubt whether that arrives.
func (p *peer) tellWays(ways wire.Ways, byStream bool) {
	frame := ways.Encode(p.net.me().name)
	for ; len(frame) > p.packetRoom() && len(ways) > 1; frame = ways.Encode(p.net.me().name) {
		ways = ways[:len(ways)/2]
	}
	_ = p.sendPacket(frame) // counted; the next round tells it again
	if byStream {
		_ = p.sendStream(frame)
	}
}

// learnWays takes what the member said of its ways.
func (pc *pathChecker) learnWays(p *peer, ways wire.Ways) {
	pc.mu.Lock()
	defer pc.mu.Unlock()
	if r := pc.members.of(p); r != nil {
		w := pc.wayOf(r.name)
		w.told, w.toldAt = ways, time.Now()
	}
}

// Ways returns what is wrong between this member and others, sorted by node ID. It is empty if
// each reaches each, and while nothing is known yet. It does not block.
func (c *Cluster) Ways() []Way { return c.paths.faults() }

func (pc *pathChecker) faults() (ways []Way) {
	if pc.net.transport == nil {
		return nil
	}
	ways = pc.backRefused()
	callers := pc.net.transport.ReachedAt()
	now := time.Now()
	pc.mu.Lock()
	defer pc.mu.Unlock()
	awaited := pc.members.awaited()
	from, toldFor := unknownCaller(callers, awaited), believedFor(len(awaited))
	var tellers []*member // those that said lately whom they reach
	for _, r := range awaited {
		if w := pc.ways[r.name]; r.peer != nil && w != nil && now.Sub(w.toldAt) < believedFor(1) {
			tellers = append(tellers, r)
		}
	}
	for _, r := range awaited {
		w := pc.ways[r.name]
		if w == nil || !w.checked {
			continue
		}
		f := wayFacts{streams: w.path.Streams, segment: w.path.Segment, packets: w.packets.since.IsZero(), hears: pc.hearsLocked(r, w)}
		f.heard = f.hears || r.heard > max(w.packets.boot, w.streams.boot)
		host, _ := netip.ParseAddrPort(r.addr)
		if f.uncalled = len(callers[host.Addr()]) == 0; f.uncalled && from.IsValid() {
			f.from = from.String()
		}
		f.refused = pc.net.refused.why(host.Addr().String(), pc.cfg.Now())
		if now.Sub(w.toldAt) < toldFor {
			f.theirs = &wire.Way{Streams: true, Packets: true, Hears: true}
			if i := slices.IndexFunc(w.told, func(t wire.Way) bool { return t.Node == pc.cfg.Node }); i >= 0 {
				f.theirs = &w.told[i]
			}
		}
		for _, o := range tellers {
			third := pc.ways[o.name]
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
func (pc *pathChecker) backRefused() (ways []Way) {
	pc.mu.Lock()
	defer pc.mu.Unlock()
	for _, r := range pc.members.latestGone() {
		host, _ := netip.ParseAddrPort(r.addr)
		if why := pc.net.refused.why(host.Addr().String(), pc.cfg.Now()); why != "" && r.state == StateLeft && !r.removed {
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
