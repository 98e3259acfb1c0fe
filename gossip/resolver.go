package gossip

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/mapgossip/mapgossip/gossip/internal/transport"
	"github.com/mapgossip/mapgossip/internal/text/phrase"
)

// resolver resolves the names of the seeds, and finds out which of the known join addresses belong
// to this member.
type resolver struct {
	*env
	mu        *guard
	life      *lifecycle
	net       *endpoint
	members   *members
	contacts  *contacts
	readiness *readiness
	roster    *roster

	lookup func(ctx context.Context, host string) ([]netip.Addr, error)
}

// ownAddrs returns the known join addresses, of seeds and other contacts, that lead to this member
// itself.
func (rs *resolver) ownAddrs() map[netip.AddrPort]bool {
	own := make(map[netip.AddrPort]bool)
	if rs.net.transport == nil {
		return own
	}
	rs.mu.Lock()
	addrs := rs.contacts.addrs()
	advertised := rs.members.ownAddr()
	if rs.members.large.Load() { // Each check below is a route lookup, and a seed's name can list thousands of members.
		others := make(map[string]bool)
		for _, p := range rs.members.peers() {
			others[p.addr] = true
		}
		addrs = slices.DeleteFunc(addrs, func(addr netip.AddrPort) bool { return others[addr.String()] })
	}
	if addr, err := netip.ParseAddrPort(advertised); err == nil {
		addrs = append(addrs, addr)
	}
	rs.mu.Unlock()
	// A service address may be configured on every host and still lead to other hosts, as with IPVS.
	host, _ := rs.net.transport.HostAddrs() // After an error, no address counts as a service address.
	service := func(addr netip.AddrPort) bool {
		return !addr.Addr().IsLoopback() && addr.String() != advertised &&
			slices.ContainsFunc(host, func(a transport.HostAddr) bool { return a.Addr() == addr.Addr() && a.Role == transport.Service })
	}
	for _, addr := range addrs {
		if rs.net.transport.Owns(addr) && !service(addr) {
			own[addr] = true
		}
	}
	return own
}

// resolveSeeds resolves the names of all seeds again. A name keeps its old addresses while its
// lookup is slow or fails. resolveSeeds returns after lookupWait at the latest.
func (rs *resolver) resolveSeeds() {
	var lookups sync.WaitGroup
	rs.mu.Lock()
	for _, d := range rs.contacts.seeds {
		if d.host == "" || d.resolving || rs.life.closed {
			continue
		}
		d.resolving = true
		lookups.Add(1)
		rs.life.launch(func() {
			defer lookups.Done()
			rs.resolve(d)
		})
	}
	rs.mu.Unlock()
	done := make(chan struct{})
	go func() { lookups.Wait(); close(done) }() // This goroutine ends with the lookups.
	select {
	case <-done:
	case <-time.After(lookupWait):
	case <-rs.life.ctx.Done():
	}
}

func (rs *resolver) resolve(d *seed) {
	ctx, cancel := context.WithTimeout(rs.life.ctx, lookupTimeout)
	defer cancel()
	addrs, err := rs.lookup(ctx, d.host)
	rs.mu.Lock()
	if err == nil && len(addrs) == 0 {
		err = fmt.Errorf("%s has no address yet", d.host)
		d.setAddrs(nil)
	}
	d.resolving = false
	d.stale = err != nil
	if err == nil {
		d.setAddrs(addrs)
		d.listing = newListing(d.text, d.addrs, rs.cfg.Now())
	}
	if d.awaited {
		d.awaited = false
		wake(rs.contacts.answered)
	}
	works := d.works
	rs.roster.reviewGoneLocked()
	rs.readiness.fillAloneLocked()
	rs.mu.Unlock()
	if err != nil && !works && rs.life.ctx.Err() == nil {
		rs.setProblem(d, "does not resolve: "+oneLine(err))
	}
}

// setProblem records why a seed does not work, or "" if it works. It logs the first reason and each
// change.
func (rs *resolver) setProblem(d *seed, why string) {
	rs.mu.Lock()
	before := d.problem
	d.problem = why
	rs.mu.Unlock()
	switch {
	case why == "" && before != "":
		rs.log.Info("seed works", "seed", d.text)
	case why != "" && phrase.WithoutDigits(why) != phrase.WithoutDigits(before): // Port numbers differ each time.
		rs.log.Warn("seed does not work; it is retried", "seed", d.text, "error", why)
	}
}

func lookupHost(ctx context.Context, host string) ([]netip.Addr, error) {
	return net.DefaultResolver.LookupNetIP(ctx, "ip", host)
}
