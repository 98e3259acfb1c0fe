package gossip

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"maps"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	// After lookupTimeout a lookup fails: a second name server had time to answer when
	// the first is dead. After lookupWait a round of joining goes on with what the name
	// meant before.
	lookupTimeout = 12 * time.Second
	lookupWait    = time.Second
	// maxKnown bounds the addresses that Known returns, and those of lost members that
	// are retried.
	maxKnown = 256
)

// contacts is where this member looks for others: at the configured seeds, and at the
// addresses of lost members. knowledge.mu guards it, but for lookup, which does not change.
type contacts struct {
	lookup   func(ctx context.Context, host string) ([]netip.Addr, error)
	seeds    []*seed // in the order of the configuration
	alone    bool    // there is no seed but this member
	lost     map[netip.AddrPort]lostMember
	attempts map[netip.AddrPort]*attempt // to join
	ways     map[string]*way             // to members, by name in memberlist
}

// resolver is a Config.Transport, of a test, that also resolves the names of seeds.
type resolver interface {
	LookupHost(ctx context.Context, host string) ([]netip.Addr, error)
}

// seed is a configured address of some members.
type seed struct {
	text      string // as it was configured
	host      string // the name to resolve; empty if the seed is an IP address
	port      uint16
	addrs     []netip.AddrPort // by the last lookup that succeeded
	stale     bool             // a later one failed
	resolving bool
	tried     map[netip.AddrPort]bool // of addrs: an attempt to join there has ended, or a member was there
	works     bool                    // in the last round of joining: one address leads to a member, or all lead to this one
	reached   bool                    // it worked once
	problem   string                  // why it is of no use; empty: nothing is known against it
}

// lostMember is what is known of an address at which a member was.
type lostMember struct {
	node  string    // empty: from Config.Known
	since time.Time // zero: from an earlier run
	left  bool      // it said goodbye
	tried bool      // it is known who is there, or that nobody is
}

// attempt is what came of the attempts to join at one address.
type attempt struct {
	busy      bool
	began     time.Time // the last one
	notBefore time.Time // the next one
	fruitless int       // joins in a row after which no member had the address
	self      bool      // in the last one, only this member answered
	refused   int       // times in a row that something answered and refused us
}

// newContacts takes what Config.Validate accepted.
func newContacts(texts, known []string, nodes map[string]string) contacts {
	s := contacts{lost: make(map[netip.AddrPort]lostMember), attempts: make(map[netip.AddrPort]*attempt), ways: make(map[string]*way)}
	s.lookup = func(ctx context.Context, host string) ([]netip.Addr, error) {
		return net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	}
	s.setSeeds(texts)
	for _, text := range known[:min(len(known), maxKnown)] {
		addr, _ := netip.ParseAddrPort(text)
		s.lost[addr] = lostMember{node: nodes[text]}
	}
	return s
}

// setSeeds replaces the seeds by those of texts. One that stays is still known.
func (s *contacts) setSeeds(texts []string) {
	before := s.seeds
	s.seeds, s.alone = nil, len(texts) == 0
	for i, text := range texts {
		if slices.Contains(texts[:i], text) {
			continue
		}
		if at := slices.IndexFunc(before, func(d *seed) bool { return d.text == text }); at >= 0 {
			s.seeds = append(s.seeds, before[at])
			continue
		}
		host, port, _ := SplitSeed(text)
		d := &seed{text: text, host: host, port: port}
		if addr, err := netip.ParseAddr(host); err == nil {
			d.host = ""
			d.setAddrs([]netip.Addr{addr})
		}
		s.seeds = append(s.seeds, d)
	}
}

// SetSeeds replaces Config.Seeds. The next round of joining, some seconds later at most, has
// the new ones. Members that are known already stay members. A member that waits for its first
// exchange and has no seeds any more is ready. An error names all seeds with a fault, and
// changes nothing.
func (k *knowledge) SetSeeds(texts []string) error {
	if err := CheckSeeds(texts); err != nil {
		return err
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.contacts.setSeeds(texts)
	return nil
}

func (d *seed) setAddrs(addrs []netip.Addr) {
	d.addrs = nil
	for _, a := range addrs {
		d.addrs = append(d.addrs, netip.AddrPortFrom(a.Unmap(), d.port))
	}
	tried := make(map[netip.AddrPort]bool, len(d.addrs))
	for _, addr := range d.addrs {
		tried[addr] = d.tried[addr]
	}
	d.tried = tried
}

// resolved returns what the seed resolves to now. After a lookup that failed, its addresses are only remembered.
func (d *seed) resolved() []netip.AddrPort {
	if d.stale {
		return nil
	}
	return d.addrs
}

// failing reports whether a seed is of no use.
func (s *contacts) failing() bool {
	return slices.ContainsFunc(s.seeds, func(d *seed) bool { return d.problem != "" })
}

// seedAt returns the first seed that resolves to an address now; nil if none does.
func (s *contacts) seedAt(addr netip.AddrPort) *seed {
	for _, d := range s.seeds {
		if _, has := d.tried[addr]; has && !d.stale {
			return d
		}
	}
	return nil
}

// tried notes that it is known who is at an address, or that nobody is.
func (s *contacts) tried(addr netip.AddrPort) {
	for _, d := range s.seeds {
		if _, has := d.tried[addr]; has {
			d.tried[addr] = true
		}
	}
	if l, has := s.lost[addr]; has {
		l.tried = true
		s.lost[addr] = l
	}
}

// untriedMemberLocked returns a member of an earlier run that has not left, and at whose address no attempt to join has ended
// in this run. It is empty if there is none, or if a seed leads to other hosts: these know who lives. Config.ForgetAfter
// does not count here: it may be this member that was away for so long.
func (k *knowledge) untriedMemberLocked() (first string) {
	if !k.contacts.alone {
		return ""
	}
	for node, r := range k.members.latestGone() {
		addr, _ := netip.ParseAddrPort(r.addr)
		if l, has := k.contacts.lost[addr]; has && !l.tried && r.state == StateDead && !r.removed {
			first = firstNode(first, node)
		}
	}
	return first
}

// untriedSeedLocked returns an address or name of a seed that may yet lead to more members: no attempt to join
// there has ended in this run, or a merge with its cluster is under way. It is empty if there is none.
func (k *knowledge) untriedSeedLocked() string {
	for _, d := range k.contacts.seeds {
		if d.tried == nil && !d.stale {
			return d.text // the first lookup has not ended
		}
		for _, addr := range d.resolved() {
			if !d.tried[addr] {
				return addr.String()
			}
		}
	}
	for _, e := range k.encountersLocked() {
		if e.merging {
			return e.addr
		}
	}
	return ""
}

// awaitsOtherLocked reports whether the first attempt at another address of the seeds, or a merge by way of
// another address, is under way.
func (k *knowledge) awaitsOtherLocked(than netip.AddrPort) bool {
	for addr, a := range k.contacts.attempts {
		if d := k.contacts.seedAt(addr); addr != than && a.busy && d != nil && !d.tried[addr] {
			return true
		}
	}
	for m, e := range k.encountersLocked() {
		if e.merging && m.addr != than.String() {
			return true
		}
	}
	return false
}

// lostAddrs returns the addresses of lost members, the latest first; those that left
// come last.
func (s *contacts) lostAddrs() []netip.AddrPort {
	addrs := make([]netip.AddrPort, 0, len(s.lost))
	for addr := range s.lost {
		addrs = append(addrs, addr)
	}
	slices.SortFunc(addrs, func(a, b netip.AddrPort) int {
		x, y := s.lost[a], s.lost[b]
		if x.left != y.left {
			if y.left {
				return -1
			}
			return 1
		}
		return cmp.Or(y.since.Compare(x.since), a.Compare(b))
	})
	return addrs
}

// addrs returns the addresses of all seeds and lost members.
func (s *contacts) addrs() []netip.AddrPort {
	addrs := slices.Collect(maps.Keys(s.lost))
	for _, d := range s.seeds {
		addrs = append(addrs, d.addrs...)
	}
	return addrs
}

// lose keeps the address of a member that is gone. It is retried until newer ones need
// the place.
func (s *contacts) lose(r *member) {
	addr, err := netip.ParseAddrPort(r.addr)
	if err != nil {
		return
	}
	left := r.state == StateLeft
	s.lost[addr] = lostMember{node: r.Node, since: r.since, left: left, tried: true}
	if len(s.lost) > maxKnown {
		order := s.lostAddrs()
		delete(s.lost, order[len(order)-1])
	}
}

// dismiss notes that a member is not expected back.
func (s *contacts) dismiss(node string) {
	for addr, l := range s.lost {
		if l.node == node {
			l.left = true
			s.lost[addr] = l
		}
	}
}

// found forgets the earlier addresses of a member that is back.
func (s *contacts) found(r *member) {
	for addr, l := range s.lost {
		if l.node == r.Node || addr.String() == r.addr {
			delete(s.lost, addr)
		}
	}
}

// pick returns addresses to join at, atMost of them: those whose last attempt is
// longest ago. It marks them as busy.
func (s *contacts) pick(from iter.Seq[netip.AddrPort], atMost int, random *rand.Rand) []netip.AddrPort {
	now := time.Now()
	var due []netip.AddrPort
	for addr := range from {
		if a := s.attempts[addr]; a == nil {
			s.attempts[addr] = &attempt{}
		} else if a.busy || now.Before(a.notBefore) {
			continue
		}
		due = append(due, addr)
	}
	random.Shuffle(len(due), func(i, j int) { due[i], due[j] = due[j], due[i] })
	slices.SortStableFunc(due, func(a, b netip.AddrPort) int {
		return s.attempts[a].began.Compare(s.attempts[b].began)
	})
	due = due[:min(len(due), atMost)]
	for _, addr := range due {
		s.attempts[addr].busy, s.attempts[addr].began = true, now
	}
	return due
}

// Known returns the addresses, IP:port, of the living members, then of those that were
// lost and of those that left, the latest first: at most 256, without this member's
// own. A later run takes them as Config.Known. The caller owns the slice.
func (k *knowledge) Known() []string {
	k.mu.Lock()
	defer k.mu.Unlock()
	own := k.members.ownAddr()
	known := make([]string, 0, len(k.members.byName))
	for _, p := range k.members.peers() {
		if p.addr != own {
			known = append(known, p.addr)
		}
	}
	slices.Sort(known)
	known = slices.Compact(known)
	for _, addr := range k.contacts.lostAddrs() {
		if text := addr.String(); text != own && !slices.Contains(known, text) {
			known = append(known, text)
		}
	}
	return known[:min(len(known), maxKnown)]
}

// Unreached returns the seeds of which no address has led to a member yet in this run. A
// member there may have entries that no member here knows.
func (k *knowledge) Unreached() (texts []string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, d := range k.contacts.seeds {
		if !d.reached {
			texts = append(texts, d.text)
		}
	}
	return texts
}

// resolveSeeds resolves the names of all seeds again. A name keeps its addresses while
// its lookup takes long or fails. It returns after lookupWait at the latest.
func (c *Cluster) resolveSeeds() {
	var lookups sync.WaitGroup
	c.mu.Lock()
	for _, d := range c.contacts.seeds {
		if d.host == "" || d.resolving || c.closed {
			continue
		}
		d.resolving = true
		lookups.Add(1)
		c.launch(func() {
			defer lookups.Done()
			c.resolve(d)
		})
	}
	c.mu.Unlock()
	done := make(chan struct{})
	go func() { lookups.Wait(); close(done) }() // ends with the lookups
	timer := time.NewTimer(lookupWait)
	defer timer.Stop()
	select {
	case <-done:
	case <-timer.C:
	case <-c.ctx.Done():
	}
}

func (c *Cluster) resolve(d *seed) {
	ctx, cancel := context.WithTimeout(c.ctx, lookupTimeout)
	defer cancel()
	addrs, err := c.contacts.lookup(ctx, d.host)
	c.mu.Lock()
	if err == nil && len(addrs) == 0 {
		err = fmt.Errorf("%s has no address yet", d.host)
		d.setAddrs(nil)
	}
	d.resolving, d.stale = false, err != nil
	if err == nil {
		d.setAddrs(addrs)
	}
	works := d.works
	c.reviewGoneLocked()
	c.fillAloneLocked()
	c.unlock()
	if err != nil && !works && c.ctx.Err() == nil {
		c.setProblem(d, "does not resolve: "+oneLine(err))
	}
}

// setProblem notes why a seed is of no use, empty for none. It logs the first reason
// and each change.
func (k *knowledge) setProblem(d *seed, why string) {
	k.mu.Lock()
	before := d.problem
	d.problem = why
	k.mu.Unlock()
	switch {
	case why == "" && before != "":
		k.log.Info("seed works", "seed", d.text)
	case why != "" && withoutDigits(why) != withoutDigits(before): // ports change each time
		k.log.Warn("seed does not work; it is retried", "seed", d.text, "error", why)
	}
}

// oneLine joins the lines of an error: memberlist writes lists.
func oneLine(err error) string { return strings.Join(strings.Fields(err.Error()), " ") }
