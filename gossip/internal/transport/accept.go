package transport

import (
	"errors"
	"io"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/yamux"
	"github.com/mapgossip/mapgossip/gossip/internal/swim"
)

// acceptLoop accepts connections until the listener is closed.
func (t *Transport) acceptLoop(listener *net.TCPListener) {
	for {
		conn, err := listener.Accept()
		switch {
		case err != nil:
			if !t.outlasts("accept a connection", err) {
				return
			}
		case t.admit(conn):
			t.wg.Go(func() {
				defer t.dismiss(conn)
				t.serveConn(conn)
			})
		default:
			_ = conn.Close()
		}
	}
}

// admit registers an inbound connection. It returns false if there are too many.
func (t *Transport) admit(conn net.Conn) bool {
	ip := remoteIP(conn)
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.sockets.Load() == nil {
		return false
	}
	if len(t.inward) >= maxSessionsIn || t.perIP[ip] >= maxSessionsOneIP {
		t.refused.Add(1)
		return false
	}
	t.inward[conn] = ip
	t.perIP[ip]++
	return true
}

func (t *Transport) dismiss(conn net.Conn) {
	_ = conn.Close()
	t.mu.Lock()
	defer t.mu.Unlock()
	ip := t.inward[conn]
	delete(t.inward, conn)
	if t.perIP[ip]--; t.perIP[ip] == 0 {
		delete(t.perIP, ip)
	}
}

func remoteIP(conn net.Conn) netip.Addr {
	addr, _ := netip.ParseAddrPort(conn.RemoteAddr().String()) // all without an address count as one
	return addr.Addr().Unmap()
}

// localIP returns the address at which an inbound TCP connection was accepted.
func localIP(conn net.Conn) netip.Addr {
	return conn.LocalAddr().(*net.TCPAddr).AddrPort().Addr().Unmap()
}

// serveConn passes the streams of one inbound connection to memberlist until the connection
// ends.
func (t *Transport) serveConn(conn net.Conn) {
	var hello [len(preamble)]byte
	_ = conn.SetReadDeadline(time.Now().Add(handshakeTimeout)) // a closed connection fails in the read
	if _, err := io.ReadFull(conn, hello[:]); err != nil || string(hello[:]) != preamble {
		t.garbage(conn, "no handshake")
		return
	}
	_ = conn.SetReadDeadline(time.Time{})
	flow := &inflow{guardedConn: guardedConn{Conn: conn}, all: &t.unread}
	// A stream that only this side closed stays until the session ends. With a timeout of
	// its own, it would hold a full window beyond that.
	mux := *t.mux
	mux.StreamCloseTimeout = 0
	session, err := yamux.Server(flow, &mux)
	if err != nil {
		t.garbage(conn, err.Error())
		return
	}
	defer flow.empty() // no stream reads any more
	defer session.Close()
	idle := time.AfterFunc(2*idleClose, func() { closeUnused(session) })
	defer idle.Stop()
	own := make(chan struct{}, maxStreamsSession)
	for streams := 0; ; streams++ {
		stream, err := session.AcceptStream()
		if err != nil {
			if streams == 0 {
				t.garbage(conn, err.Error())
			}
			return
		}
		if session.NumStreams() > maxHalfClosed {
			t.garbage(conn, "too many streams that it does not end")
			return
		}
		idle.Reset(2 * idleClose)
		if !t.hand(stream, session, flow, own) {
			return
		}
	}
}

// closeUnused ends a session on which no stream was opened for long. If one is still in use,
// the other side dials again.
func closeUnused(session *yamux.Session) { _ = session.Close() }

// hand passes a stream to memberlist once there is room among the inbound ones.
func (t *Transport) hand(stream net.Conn, session *yamux.Session, flow *inflow, own chan struct{}) bool {
	for _, slots := range []chan struct{}{own, t.slots} {
		select {
		case slots <- struct{}{}:
		case <-session.CloseChan():
			return false
		case <-t.ctx.Done():
			return false
		}
	}
	counted := &countedConn{Conn: stream, held: &t.held, took: flow.took, whole: t.whole, ended: session.CloseChan(), release: func() {
		if session.NumStreams() == 0 {
			flow.empty()
		}
		<-own
		<-t.slots
	}}
	select {
	case t.streams <- counted:
		return true
	case <-session.CloseChan():
	case <-t.ctx.Done():
	}
	_ = counted.Close()
	return false
}

// errInboundBudget ends a stream if all together hold too much.
var errInboundBudget = errors.New("too many bytes of inbound messages at once")

// errBusy ends a stream whose message waited too long for others to be decoded.
var errBusy = errors.New("this host is too busy to decode it in time")

// countedConn is an inbound stream. memberlist keeps what it reads until the message is
// whole, up to 20 MiB, from anyone who knows the cluster's name. So countedConn bounds what
// long streams hold together, and how many whole messages memberlist decodes at a time.
// Anti-entropy brings again what a cut message carried.
type countedConn struct {
	net.Conn
	once    sync.Once
	release func()
	took    func(int)       // called with the number of bytes of each read
	whole   chan struct{}   // has a slot for each stream that was read whole
	ended   <-chan struct{} // the session's end
	held    *atomic.Int64   // bytes past freeStreamBytes, all inbound streams
	read    int64           // of this one
	opening swim.Opening
	isWhole bool
}

func (c *countedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.read += int64(n)
	c.took(n)
	if over := min(int64(n), c.read-freeStreamBytes); over > 0 && c.held.Add(over) > maxHeldBytes {
		return 0, errInboundBudget
	}
	if unwanted := c.opening.Inspect(b[:n]); unwanted != nil {
		return 0, unwanted
	}
	if c.opening.Complete(c.read) && !c.isWhole && !c.waitWhole() {
		return 0, errBusy
	}
	return n, err
}

// waitWhole waits for a slot, at most connectTimeout.
func (c *countedConn) waitWhole() bool {
	select {
	case c.whole <- struct{}{}:
		c.isWhole = true
		return true
	case <-time.After(connectTimeout):
	case <-c.ended:
	}
	return false
}

func (c *countedConn) Close() error {
	err := c.Conn.Close()
	c.once.Do(func() {
		c.held.Add(-max(0, c.read-freeStreamBytes))
		if c.isWhole {
			<-c.whole
		}
		c.release()
	})
	return err
}

// garbage counts a connection that does not speak the protocol, and warns.
func (t *Transport) garbage(conn net.Conn, why string) {
	t.bad.Add(1)
	if t.ctx.Err() == nil && t.mayWarn() {
		t.log.Warn("connection does not speak the protocol", "addr", conn.RemoteAddr().String(), "error", why, "total", t.bad.Load())
	}
}

// mayWarn returns true at most every warnEvery.
func (t *Transport) mayWarn() bool {
	now := time.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	due := now.Sub(t.warned) >= warnEvery
	if due {
		t.warned = now
	}
	return due
}

const (
	// While yamux holds more than maxUnreadBytes that no stream has read, connections with
	// more than freeUnreadBytes are cut.
	maxUnreadBytes  = 64 << 20
	freeUnreadBytes = 256 << 10 // the window of one stream
)

var errUnreadBudget = errors.New("too many bytes that no stream has read")

// inflow is an inbound connection. yamux reads ahead a window for each stream, accepted or
// not. Without a bound, anyone who reaches the port could fill gigabytes.
type inflow struct {
	guardedConn
	all    *atomic.Int64 // unread of all connections
	unread atomic.Int64  // of this one, with the headers of yamux
}

func (f *inflow) Read(b []byte) (int, error) {
	n, err := f.Conn.Read(b)
	mine, all := f.unread.Add(int64(n)), f.all.Add(int64(n))
	if all > maxUnreadBytes && mine > freeUnreadBytes {
		return 0, errUnreadBudget
	}
	return n, err
}

// took notes that a stream has read n bytes.
func (f *inflow) took(n int) {
	f.unread.Add(int64(-n))
	f.all.Add(int64(-n))
}

// empty notes that no stream is open, so that nothing is unread.
func (f *inflow) empty() { f.all.Add(-f.unread.Swap(0)) }
