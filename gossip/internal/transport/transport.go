package transport

import (
	"context"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/hashicorp/yamux"
)

const (
	// The dialing side opens each TCP connection with the preamble.
	preamble = "mapgossip/1\n"
	// An inbound connection without a preamble is closed after handshakeTimeout.
	handshakeTimeout = 5 * time.Second
	connectTimeout   = 10 * time.Second
	writeTimeout     = 10 * time.Second
	// A dialed session without streams is closed after idleClose. The accepting side waits
	// twice as long.
	idleClose = 2 * time.Minute

	maxSessionsIn     = 1024
	maxSessionsOneIP  = 128
	maxStreamsIn      = 512 // all sessions
	maxStreamsSession = 64
	maxHalfClosed     = 1024 // streams of a session that only this side closed
	// The first freeStreamBytes of a stream, more than a full frame, do not count. When all
	// streams together hold maxHeldBytes beyond that, they are cut.
	freeStreamBytes = 512 << 10
	maxHeldBytes    = 128 << 20
	// memberlist decodes at most maxWholeStreams encrypted messages of streams at a time:
	// anyone with the key can compress 40 MiB into some bytes.
	maxWholeStreams = 4
	// Warnings are at least warnEvery apart.
	warnEvery = 10 * time.Second
)

// Transport is a memberlist.Transport on one TCP and one UDP port, but its packets come from Receive.
// It is safe for concurrent use.
type Transport struct {
	opened  time.Time
	log     *slog.Logger
	random  *rand.Rand
	streams chan net.Conn
	packet  []byte // memory of Receive
	mux     *yamux.Config
	ctx     context.Context
	cancel  context.CancelFunc
	wg      sync.WaitGroup
	slots   chan struct{} // has one for each inbound stream of all sessions
	whole   chan struct{} // has one for each that was read whole, see countedConn

	encrypted bool         // members encrypt
	held      atomic.Int64 // see countedConn
	unread    atomic.Int64 // see inflow

	bad, refused atomic.Uint64

	host neighbourhood

	// These change only under mu.
	sockets   atomic.Pointer[sockets] // nil while the transport is suspended, and after Shutdown
	port      atomic.Uint32
	listening chan struct{} // a token: Receive has new sockets

	mu     sync.Mutex
	closed bool
	dialed map[string]*dialer      // by address
	inward map[net.Conn]netip.Addr // inbound connections
	perIP  map[netip.Addr]int      // of these
	warned time.Time               // see mayWarn
}

var _ memberlist.NodeAwareTransport = (*Transport)(nil)

// Open binds the TCP and the UDP port. Port 0 takes a free one. If bind has a port but no address,
// the transport is suspended until Listen. encrypted says that members
// encrypt: then packets in memberlist's old encryption are refused. logger is for
// yamux. random spreads redials, and must be safe for concurrent use. Errors: ErrAddressInUse.
func Open(bind netip.AddrPort, encrypted bool, logger *log.Logger, l *slog.Logger, random *rand.Rand) (*Transport, error) {
	t := &Transport{
		opened:    time.Now(),
		log:       l,
		random:    random,
		listening: make(chan struct{}, 1),
		encrypted: encrypted,
		streams:   make(chan net.Conn),
		packet:    make([]byte, MaxPacketBytes),
		slots:     make(chan struct{}, maxStreamsIn),
		whole:     make(chan struct{}, maxWholeStreams),
		dialed:    make(map[string]*dialer),
		inward:    make(map[net.Conn]netip.Addr),
		perIP:     make(map[netip.Addr]int),
	}
	t.mux = yamux.DefaultConfig()
	t.mux.AcceptBacklog = maxStreamsSession
	t.mux.EnableKeepAlive = false // the kernel does that without waking this process
	t.mux.ConnectionWriteTimeout = writeTimeout
	t.mux.StreamOpenTimeout = 2 * connectTimeout
	t.mux.StreamCloseTimeout = 30 * time.Second // of the sessions that this side dialed: see serveConn
	t.mux.LogOutput, t.mux.Logger = nil, logger
	t.ctx, t.cancel = context.WithCancel(context.Background())
	t.port.Store(uint32(bind.Port()))
	if bind.Addr().IsValid() {
		if err := t.Listen(bind.Addr(), netip.Addr{}); err != nil {
			t.cancel()
			return nil, err
		}
	}
	t.wg.Go(t.tidyLoop)
	return t, nil
}

func (t *Transport) StreamCh() <-chan net.Conn { return t.streams }

func (t *Transport) DialAddressTimeout(addr memberlist.Address, timeout time.Duration) (net.Conn, error) {
	return t.DialTimeout(addr.Addr, timeout)
}

// DialTimeout opens a stream on the session to addr. If there is no session, it dials first.
// The stream must be used within timeout, unless memberlist sets another deadline.
func (t *Transport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	if timeout <= 0 {
		return nil, context.DeadlineExceeded
	}
	ctx, cancel := context.WithTimeout(t.ctx, timeout)
	defer cancel()
	for {
		d := t.dialer(addr)
		if d == nil {
			return nil, net.ErrClosed
		}
		stream, err := d.open(ctx, t)
		if errors.Is(err, errRetired) {
			continue // the next call gets a new one
		}
		if err != nil {
			return nil, err
		}
		_ = stream.SetDeadline(time.Now().Add(timeout)) // of a yamux stream: never fails
		return stream, nil
	}
}

// dialer returns the one for addr; nil after Shutdown.
func (t *Transport) dialer(addr string) *dialer {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return nil
	}
	d := t.dialed[addr]
	if d == nil {
		d = newDialer(addr, t.random)
		t.dialed[addr] = d
	}
	return d
}

// tidyLoop closes unused sessions and forgets their addresses.
func (t *Transport) tidyLoop() {
	ticker := time.NewTicker(idleClose / 4)
	defer ticker.Stop()
	for {
		select {
		case <-t.ctx.Done():
			return
		case now := <-ticker.C:
			t.mu.Lock()
			for addr, d := range t.dialed {
				if d.closeIdle(now, idleClose) {
					delete(t.dialed, addr)
				}
			}
			t.mu.Unlock()
		}
	}
}

// CloseIdle closes the sessions that were not used for idle, except to the addresses in keep. It spares paths with a
// fault, whose Path would be forgotten, and sessions that never had a stream, whose end the other side logs as garbage.
func (t *Transport) CloseIdle(idle time.Duration, keep map[string]bool) {
	now := time.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	for addr, d := range t.dialed {
		path := d.path.Load()
		if !keep[addr] && path.Streams <= Pass && path.Segment == 0 && d.streamed.Load() && d.closeIdle(now, idle) {
			delete(t.dialed, addr)
		}
	}
}

// Shutdown closes all connections and waits for the goroutines. Idempotent.
func (t *Transport) Shutdown() error {
	t.mu.Lock()
	already := t.closed
	err := t.suspendLocked(netip.Addr{})
	t.closed = true
	t.mu.Unlock()
	if already {
		return nil
	}
	t.cancel()
	t.wg.Wait()
	t.host.close()
	return err
}

// Stats are what the transport counts.
type Stats struct {
	SessionsIn, SessionsOut int    // at present
	BadConnections          uint64 // inbound connections that did not speak the protocol
	RefusedConnections      uint64 // inbound connections over the bound
}

// Stats returns the counters. It does not block.
func (t *Transport) Stats() Stats {
	s := Stats{BadConnections: t.bad.Load(), RefusedConnections: t.refused.Load()}
	t.mu.Lock()
	defer t.mu.Unlock()
	s.SessionsIn = len(t.inward)
	for _, d := range t.dialed {
		if d.alive() {
			s.SessionsOut++
		}
	}
	return s
}

// FinalAdvertiseAddr returns ip and port. Port 0 is the bound port.
func (t *Transport) FinalAdvertiseAddr(ip string, port int) (net.IP, int, error) {
	if port == 0 {
		port = t.Port()
	}
	addr, err := netip.ParseAddr(ip)
	if err != nil {
		return nil, 0, fmt.Errorf("advertise address %q: want an IP address", ip)
	}
	return net.IP(addr.Unmap().AsSlice()), port, nil
}

// HostAddrs returns the addresses of this host's interfaces that are up, with or without a carrier.
// The caller must not change them.
func (t *Transport) HostAddrs() ([]HostAddr, error) { return t.host.read() }

// Way returns the address from which packets to an address leave. own reports that they do not,
// because the address is this host's. It sends nothing.
func (*Transport) Way(to netip.Addr) (from netip.Addr, own bool, err error) { return way(to) }

// ReachedAt returns to which addresses of this host others are connected at present, by the
// address of the other host. The caller owns the map.
func (t *Transport) ReachedAt() map[netip.Addr][]netip.Addr {
	t.mu.Lock()
	defer t.mu.Unlock()
	reached := make(map[netip.Addr][]netip.Addr, len(t.perIP))
	for conn, from := range t.inward {
		reached[from] = append(reached[from], localIP(conn))
	}
	return reached
}

// Owns reports whether this host reaches its own port at an address.
func (t *Transport) Owns(addr netip.AddrPort) bool {
	s := t.sockets.Load()
	if s == nil || int(addr.Port()) != t.Port() {
		return false
	}
	if !s.bind.IsUnspecified() {
		return addr.Addr() == s.bind
	}
	_, own, err := way(addr.Addr())
	return err == nil && own
}

// HangUp has the next stream to addr go by a new connection.
func (t *Transport) HangUp(addr string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if d := t.dialed[addr]; d != nil && !t.closed {
		delete(t.dialed, addr)
		t.wg.Go(d.close) // it may be dialing
	}
}

// Redial has the next streams go by new connections: those of before come from an address that
// this host no longer has.
func (t *Transport) Redial() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.redialLocked()
}

func (t *Transport) redialLocked() {
	for addr, d := range t.dialed {
		delete(t.dialed, addr)
		t.wg.Go(d.close) // it may be dialing
	}
}
