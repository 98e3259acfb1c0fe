package reachability

import (
	"context"
	"errors"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/mapgossip/mapgossip/gossip/internal/transport"
	"github.com/mapgossip/mapgossip/internal/wire"
)

const (
	// checksPerRound limits the checks of healthy paths in one round, and separately those of suspect
	// paths. On an overloaded host all paths are suspect, and more checks would prolong the overload.
	checksPerRound = 4
	// deadPerRound limits the checks of paths to dead members in one round.
	deadPerRound = 32
	// pingTries is how many pings in a row must be lost before UDP counts as broken.
	pingTries = 3
)

// ErrPingLost means that a ping was sent and not answered in time.
var ErrPingLost = errors.New("the ping was not answered")

// Network tests the paths to other members, and reports the inbound traffic on this member's port.
type Network interface {
	// Ping sends one UDP probe and waits for the reply. An error other than ErrPingLost means that
	// nothing was sent.
	Ping(name, addr string) error
	// CheckStream tests TCP to an address, and may block for seconds. Path returns the result.
	CheckStream(addr string)
	Path(addr string) transport.Path
	// Callers returns the source addresses of inbound connections. remote omits this host's own
	// addresses, from which this member dials itself.
	Callers() (all, remote []netip.Addr)
	// Refusal returns why traffic from a host was rejected recently, or "".
	Refusal(host netip.Addr) string
}

// Link sends frames to one living member.
type Link interface {
	LocalName() string
	PacketCapacity() int
	SendPacket(frame []byte) error
	SendStream(frame []byte) error
}

// Member is a snapshot of one instance of another member.
type Member struct {
	Name       string // Name identifies the instance; Node stays the same across restarts.
	Node, Addr string
	Alive      bool
	Expected   bool  // The member should be reachable: it is alive, or dead and expected back.
	Distant    bool  // The member is not a neighbour, so rounds check it only while its path is suspect.
	Late       bool  // The member answers packets, but too late for a ping. Rounds check it only while its path is suspect.
	Stopped    bool  // The member shut down cleanly, and may restart.
	LastFrame  int64 // LastFrame is the Config.Boot time of the member's latest message.
	Link       Link  // Link is nil unless the member is alive.
}

func (m Member) host() netip.Addr {
	addr, _ := netip.ParseAddrPort(m.Addr)
	return addr.Addr()
}

// Config connects a Checker to its member.
type Config struct {
	Node    string
	Network Network
	// Members returns a new snapshot of all known members. The Checker holds no lock during the call.
	Members func() []Member
	// Round is the longest time between two calls of CheckRound.
	Round time.Duration
	// Admit waits until a check may start. It returns false if ctx ends first. Nil admits every check.
	Admit func(ctx context.Context) bool
	// Boot is a monotonic clock, in nanoseconds.
	Boot func() int64
	// Launch starts a goroutine, unless the member is closed.
	Launch func(func()) bool
}

// Checker tests the paths to other members. Its methods are safe for concurrent use, and never wait
// for the network.
type Checker struct {
	ctx context.Context
	cfg Config

	mu    sync.Mutex
	paths map[string]*pathState // The key is Member.Name.
}

// pathState holds the results of the checks of one path, and the last report from the path's other end.
type pathState struct {
	busy             bool      // A check is running.
	began            time.Time // began is the start of the latest check.
	checked          bool      // At least one check was conclusive.
	packets, streams outage
	tcp              transport.Path
	notified         bool // Our latest report to the member listed this path as broken.

	report     wire.Ways // report lists the paths that are broken in the member's view.
	reportedAt time.Time
}

func (p *pathState) broken() bool { return p.packets.active() || p.streams.active() }

// suspect reports whether either end considers the path broken. self is this member's node ID.
func (p *pathState) suspect(self string) bool {
	return p.broken() || p.notified || p.reportAbout(self) != nil
}

// reportAbout returns what the path's other end has reported about a node, or nil if it reported no
// fault.
func (p *pathState) reportAbout(node string) *wire.Way {
	if i := slices.IndexFunc(p.report, func(w wire.Way) bool { return w.Node == node }); i >= 0 {
		return &p.report[i]
	}
	return nil
}

// outage records since when a protocol fails on a path. The zero value means that the protocol works.
type outage struct {
	since time.Time
	boot  int64 // boot is the same moment by Config.Boot.
}

func (o *outage) active() bool { return !o.since.IsZero() }

func (o *outage) update(passes bool, now outage) {
	if passes {
		*o = outage{}
	} else if !o.active() {
		*o = now
	}
}

// New returns a Checker whose checks end with ctx.
func New(ctx context.Context, cfg Config) *Checker {
	return &Checker{ctx: ctx, cfg: cfg, paths: make(map[string]*pathState)}
}

// CheckRound starts the checks that are due, and drops the results about members that are no longer
// known.
func (c *Checker) CheckRound() {
	members := c.cfg.Members()
	known := make(map[string]bool, len(members))
	for _, m := range members {
		known[m.Name] = true
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.paths, func(name string, _ *pathState) bool { return !known[name] })
	members = expected(members)
	for _, m := range c.dueLocked(members) {
		c.startLocked(m, members)
	}
}

// Check starts a check of the path to one living member, as after a failed exchange with that member.
func (c *Checker) Check(name string) {
	members := c.cfg.Members()
	c.mu.Lock()
	defer c.mu.Unlock()
	if m, known := find(members, name); known && m.Alive {
		c.startLocked(m, expected(members))
	}
}

// StreamsFail reports whether the last check at either end of the path to a member found TCP broken.
func (c *Checker) StreamsFail(name string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	p := c.paths[name]
	if p == nil {
		return false
	}
	theirs := p.reportAbout(c.cfg.Node)
	return p.streams.active() || (theirs != nil && !theirs.Streams)
}

// HandleReport stores a member's list of its broken paths.
func (c *Checker) HandleReport(name string, report wire.Ways) {
	c.mu.Lock()
	defer c.mu.Unlock()
	p := c.pathLocked(name)
	p.report = report
	p.reportedAt = time.Now()
}

// Forget drops all results about a member, and reports whether there were any. Call it when the member
// returns, because the results describe its absence. Forget calls nothing in Config.
func (c *Checker) Forget(name string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, known := c.paths[name]
	delete(c.paths, name)
	return known
}

func (c *Checker) pathLocked(name string) *pathState {
	p := c.paths[name]
	if p == nil {
		p = new(pathState)
		c.paths[name] = p
	}
	return p
}

// expected filters a snapshot in place, and keeps the members that should be reachable.
func expected(members []Member) []Member {
	return slices.DeleteFunc(members, func(m Member) bool { return !m.Expected })
}

func find(members []Member, name string) (Member, bool) {
	if i := slices.IndexFunc(members, func(m Member) bool { return m.Name == name }); i >= 0 {
		return members[i], true
	}
	return Member{}, false
}

// dueLocked selects the members for one round, least recently checked first. Dead members, suspect
// paths and healthy paths have separate quotas, so that no class starves another.
func (c *Checker) dueLocked(members []Member) (due []Member) {
	dead := deadPerRound
	suspect := checksPerRound
	healthy := checksPerRound
	// In a large cluster, this member checks only its few neighbours.
	if slices.ContainsFunc(members, func(m Member) bool { return m.Distant }) {
		healthy = 1
	}
	members = slices.DeleteFunc(slices.Clone(members), func(m Member) bool {
		p := c.paths[m.Name]
		return (m.Distant || m.Late) && (p == nil || !p.suspect(c.cfg.Node))
	})
	slices.SortFunc(members, func(a, b Member) int { return c.pathLocked(a.Name).began.Compare(c.pathLocked(b.Name).began) })
	for _, m := range members {
		quota := &healthy
		if !m.Alive {
			quota = &dead
		} else if c.pathLocked(m.Name).suspect(c.cfg.Node) {
			quota = &suspect
		}
		if *quota > 0 {
			*quota--
			due = append(due, m)
		}
	}
	return due
}

// startLocked sends a member the results of earlier checks, and starts the next check unless one is
// running.
func (c *Checker) startLocked(m Member, members []Member) {
	c.notifyLocked(m, members)
	if p := c.pathLocked(m.Name); !p.busy {
		p.busy = true
		p.began = time.Now()
		c.cfg.Launch(func() { c.check(p, m) })
	}
}

// admit waits until the rate limit allows a check. Each repeated ping waits again, because on an
// overloaded host most pings are late.
func (c *Checker) admit() bool { return c.cfg.Admit == nil || c.cfg.Admit(c.ctx) }

// check tests UDP and TCP to a member at the same time, and records the results in p.
func (c *Checker) check(p *pathState, m Member) {
	if !c.admit() {
		return
	}
	answered := make(chan bool, 1)
	c.cfg.Launch(func() { answered <- c.answersPings(m) })
	c.cfg.Network.CheckStream(m.Addr)
	tcp := c.cfg.Network.Path(m.Addr)
	packets := false
	conclusive := true
	select {
	case packets = <-answered:
	case <-c.ctx.Done():
		return
	}
	// A path that is cut or repaired during a check can lose the dial and pass a ping. So TCP alone
	// is blamed only if a dial fails between two answered pings.
	if packets && dialFailed(tcp.Streams) && c.admit() {
		c.cfg.Network.CheckStream(m.Addr)
		tcp = c.cfg.Network.Path(m.Addr)
		packets = c.answersPings(m)
	}
	// The outage is dated after the pings, so that frames which were already in flight do not count
	// as arriving during the outage.
	now := outage{time.Now(), c.cfg.Boot()}
	if tcp.Streams == transport.Pass && !packets {
		packets, conclusive = c.recheckPackets(m)
	}
	c.mu.Lock()
	wasBroken := p.broken()
	p.busy = false
	if conclusive {
		p.packets.update(packets, now)
		// The result Mute means that the remote kernel has acknowledged all bytes and only the
		// agent is silent, so the path works.
		p.streams.update(tcp.Streams == transport.Pass || tcp.Streams == transport.Mute, now)
		p.checked = true
		p.tcp = tcp
	}
	recovered := wasBroken && !p.broken()
	c.mu.Unlock()
	if recovered {
		c.announceRecovery(m.Name)
	}
}

func dialFailed(result transport.Streams) bool {
	return result == transport.Silent || result == transport.Refused || result == transport.Unrouted
}

// announceRecovery notifies a member that the path works again. It also starts a round, because one
// repair of the network often fixes several paths.
func (c *Checker) announceRecovery(name string) {
	members := c.cfg.Members()
	c.mu.Lock()
	defer c.mu.Unlock()
	if m, known := find(members, name); known {
		c.notifyLocked(m, expected(members))
		c.cfg.Launch(c.CheckRound)
	}
}

func (c *Checker) answersPings(m Member) bool {
	if m.Late {
		return true
	}
	for try := range pingTries {
		if try > 0 && !c.admit() {
			return false
		}
		if err := c.cfg.Network.Ping(m.Name, m.Addr); err == nil || c.ctx.Err() != nil {
			return err == nil
		}
	}
	return false
}

// recheckPackets distinguishes blocked UDP from a stalled host, such as a paused virtual machine. A
// lost ping is conclusive only if the member answered by TCP while the ping was pending.
func (c *Checker) recheckPackets(m Member) (passes, conclusive bool) {
	for range pingTries {
		if !c.admit() {
			return false, false
		}
		answered := make(chan error, 1)
		c.cfg.Launch(func() { answered <- c.cfg.Network.Ping(m.Name, m.Addr) })
		c.cfg.Network.CheckStream(m.Addr)
		streamWasLate := len(answered) > 0
		select {
		case err := <-answered:
			if err == nil {
				return true, true
			}
			if errors.Is(err, ErrPingLost) && (streamWasLate || c.cfg.Network.Path(m.Addr).Streams != transport.Pass) {
				return false, false
			}
		case <-c.ctx.Done():
			return false, false
		}
	}
	return false, true
}
