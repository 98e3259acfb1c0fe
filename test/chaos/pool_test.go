package chaos

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// poolStory says how the hosts of an autoscaler find each other. All hosts of a pool have one --join.
type poolStory struct {
	kind      string        // poolAddresses, poolName or poolVirtual
	seeds     int           // --join leads to the hosts in the first so many slots
	lag       time.Duration // by which the name or the virtual address follows the hosts
	strangers int           // the last so many slots are a second pool, which must stay a cluster of its own
}

const (
	poolAddresses = "addresses" // each seed has a fixed address, which its successors get
	poolName      = "name"      // a DNS name lists the seeds. Both pools have the same name, in zones of their own
	poolVirtual   = "virtual"   // a load balancer passes each stream and packet to the next seed, which may be the sender

	poolPort     = 7946
	poolHostname = "seeds.example"
)

// Kinds of outage. A virtual address has no backends during any of them.
const (
	outageEmpty   = iota // the name does not exist
	outageFailing        // the name server does not answer
	outageSlow           // it answers after some seconds
	outageKinds
)

// directory is the DNS name or the load balancer of a pool. Safe for concurrent use.
type directory struct {
	virtual netip.AddrPort
	lag     time.Duration

	mu      sync.Mutex
	records []record
	next    int // of the round robin
	outage  int
	until   time.Time // the end of the outage
}

// record lists one host for some time.
type record struct {
	addr        netip.AddrPort
	from, until time.Time // until is zero while the host runs
}

func (r record) expired() bool { return !r.until.IsZero() && !time.Now().Before(r.until) }

func (d *directory) add(addr netip.AddrPort) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.records = append(d.records, record{addr: addr, from: time.Now().Add(d.lag)})
}

func (d *directory) remove(addr netip.AddrPort) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for i, r := range d.records {
		if r.addr == addr && r.until.IsZero() {
			d.records[i].until = time.Now().Add(d.lag)
		}
	}
}

// leadsTo reports whether the directory lists an address, or is about to.
func (d *directory) leadsTo(addr netip.AddrPort) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.ContainsFunc(d.records, func(r record) bool { return r.addr == addr && !r.expired() })
}

// fail begins an outage, in place of an earlier one.
func (d *directory) fail(kind int, lasts time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.outage, d.until = kind, time.Now().Add(lasts)
}

func (d *directory) listedLocked() (addrs []netip.AddrPort) {
	for _, r := range d.records {
		if !time.Now().Before(r.from) && !r.expired() && !slices.Contains(addrs, r.addr) {
			addrs = append(addrs, r.addr)
		}
	}
	return addrs
}

// lookup resolves the name.
func (d *directory) lookup(ctx context.Context) ([]netip.Addr, error) {
	d.mu.Lock()
	kind, out := d.outage, time.Now().Before(d.until)
	d.mu.Unlock()
	if out && kind != outageEmpty {
		select {
		case <-time.After(3 * time.Second):
		case <-ctx.Done():
		}
		if kind == outageFailing || ctx.Err() != nil {
			return nil, &net.DNSError{Err: "i/o timeout", Name: poolHostname, IsTimeout: true}
		}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	var addrs []netip.Addr
	for _, addr := range d.listedLocked() {
		addrs = append(addrs, addr.Addr())
	}
	if len(addrs) == 0 || out && kind == outageEmpty {
		return nil, &net.DNSError{Err: "no such host", Name: poolHostname, IsNotFound: true}
	}
	return addrs, nil
}

// backend returns the host that gets the next stream or packet for the virtual address.
func (d *directory) backend() (addr string, found bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	listed := d.listedLocked()
	if len(listed) == 0 || time.Now().Before(d.until) {
		return "", false
	}
	d.next++
	return listed[d.next%len(listed)].String(), true
}

// poolTransport is the port of a host, with the name server and the load balancer of its pool.
type poolTransport struct {
	*simnet.Transport
	directory *directory
}

func (t poolTransport) LookupHost(ctx context.Context, _ string) ([]netip.Addr, error) {
	return t.directory.lookup(ctx)
}

func (t poolTransport) WriteTo(b []byte, addr string) (time.Time, error) {
	if addr == t.directory.virtual.String() {
		addr, _ = t.directory.backend() // without one, the packet is lost
	}
	return t.Transport.WriteTo(b, addr)
}

func (t poolTransport) WriteToAddress(b []byte, to memberlist.Address) (time.Time, error) {
	return t.WriteTo(b, to.Addr)
}

func (t poolTransport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	if addr != t.directory.virtual.String() {
		return t.Transport.DialTimeout(addr, timeout)
	}
	backend, found := t.directory.backend()
	if !found {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}
	}
	conn, err := t.Transport.DialTimeout(backend, timeout)
	if err != nil {
		return nil, err
	}
	return balancedConn{conn, net.TCPAddrFromAddrPort(t.directory.virtual)}, nil
}

func (t poolTransport) DialAddressTimeout(to memberlist.Address, timeout time.Duration) (net.Conn, error) {
	return t.DialTimeout(to.Addr, timeout)
}

// balancedConn does not show which backend is at its other end.
type balancedConn struct {
	net.Conn
	virtual net.Addr
}

func (c balancedConn) RemoteAddr() net.Addr { return c.virtual }

// pool is the hosts that have one configuration, and the entries that their programs wrote.
type pool struct {
	index     int
	slots     []*slot
	join      []string
	directory *directory

	written int    // keys so far
	owed    keySet // entries that a running host or a kept disk has had ever since they were written
	settled keySet // entries that all hosts had when the pool last settled
	data    keySet // of these, the entries that each disk had that came back since: see honestPool
}

func newPool(index int, slots []*slot, s poolStory) *pool {
	p := &pool{index: index, slots: slots, owed: keySet{},
		directory: &directory{virtual: poolAddress(100+index, 1), lag: s.lag}}
	for i, h := range slots {
		h.pool, h.seed = p, i < s.seeds
		if h.seed && s.kind == poolAddresses {
			h.addr, h.fixed = poolAddress(1+index, 1+i), true
			p.join = append(p.join, h.addr.String())
		}
	}
	switch s.kind {
	case poolName:
		p.join = []string{poolHostname}
	case poolVirtual:
		p.join = []string{p.directory.virtual.String()}
	}
	return p
}

func poolAddress(subnet, host int) netip.AddrPort {
	return netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, byte(subnet), byte(host >> 8), byte(host)}), poolPort)
}

// running returns the slots whose agents run and were not asked to stop.
func (p *pool) running() []*slot {
	return slices.DeleteFunc(slices.Clone(p.slots), func(h *slot) bool { return h.agent == nil })
}

// prefix begins the names of the pool's hosts, and its keys.
func (p *pool) prefix() string { return string(rune('a' + p.index)) }

func (p *pool) newKey() string {
	p.written++
	return fmt.Sprintf("%s%07d", p.prefix(), p.written)
}

// keySet is the keys of some entries. The value of each entry is its key.
type keySet map[string]bool

// missing returns the keys of want that the set does not have, sorted.
func (s keySet) missing(want keySet) (keys []string) {
	for key := range want {
		if !s[key] {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	return keys
}
