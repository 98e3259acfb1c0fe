package api

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// displaceGrace is the time that a client on this host has to send its first request, before its
// connection can be displaced. New connections wait in the kernel meanwhile. Later requests do not
// renew the grace, because busy clients could then keep new connections waiting indefinitely.
// Other hosts get no grace, because their floods would then delay this host's connections.
const displaceGrace = 50 * time.Millisecond

var errDisplaced = errors.New("the agent has too many connections, and has closed this one: ask again, and close idle connections")

// connections bounds the connections of all listeners of a Server. Safe for concurrent use.
//
// Only its request tells what a connection is for, so refusing new connections would refuse probes.
// Instead, a connection over the bound displaces the oldest one of the largest group. A flood is
// the largest group, and so displaces itself.
type connections struct {
	most      share
	displaced atomic.Uint64

	mu   sync.Mutex
	open []*boundedConn
}

func newConnections(most share) *connections { return &connections{most: most} }

// A group is the connections of one host that do the same.
type group struct {
	host netip.Addr
	// kind names a request in the reserve. It is empty while the connection waits for its client:
	// for a header, for the rest of a body, or to read the end of an answer.
	kind string
}

// A boundedConn is a connection that counts in a connections. Its unexported methods accept nil,
// which stands for a connection of another server.
type boundedConn struct {
	net.Conn
	among *connections

	// The mutex of among guards these fields.
	admitted time.Time
	group    group
	since    time.Time          // since is when the connection entered its group.
	holds    int                // holds counts the calls of hold without an unhold.
	cancel   context.CancelFunc // cancel ends the connection's requests. It may be nil.
}

// bound returns a listener whose connections count.
func (cs *connections) bound(l net.Listener) net.Listener { return boundedListener{l, cs} }

type boundedListener struct {
	net.Listener
	connections *connections
}

func (l boundedListener) Accept() (net.Conn, error) {
	accepted, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	conn := &boundedConn{Conn: accepted, among: l.connections, group: group{host: hostOf(accepted.RemoteAddr().String())}}
	for {
		displaced, retryAfter := l.connections.admit(conn)
		if displaced != nil {
			displaced.Close()
		}
		if retryAfter == 0 {
			return conn, nil
		}
		time.Sleep(retryAfter)
	}
}

// admit adds conn, and returns the connection that the caller must close for it, if any. If
// retryAfter is not zero, admit has changed nothing.
func (cs *connections) admit(conn *boundedConn) (displaced *boundedConn, retryAfter time.Duration) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	rivals := cs.rivals(conn.group.host)
	if len(rivals) > 0 {
		displaced = oldestOfLargestGroup(rivals)
		graceLeft := displaceGrace - time.Since(displaced.admitted)
		if !displaced.group.host.IsValid() && graceLeft > 0 {
			return nil, graceLeft
		}
		cs.remove(displaced)
		cs.displaced.Add(1)
	}
	conn.admitted = time.Now()
	conn.since = conn.admitted
	cs.open = append(cs.open, conn)
	return displaced, 0
}

// rivals returns the connections of the narrowest share that has no capacity for one more from
// a host, or nil if all shares have capacity. The caller holds mu.
func (cs *connections) rivals(from netip.Addr) []*boundedConn {
	var ofOthers, ofHost []*boundedConn
	for _, c := range cs.open {
		if c.group.host.IsValid() {
			ofOthers = append(ofOthers, c)
		}
		if c.group.host == from {
			ofHost = append(ofHost, c)
		}
	}
	switch remote := from.IsValid(); {
	case remote && len(ofHost) >= cs.most.host:
		return ofHost
	case remote && len(ofOthers) >= cs.most.others:
		return ofOthers
	case len(cs.open) >= cs.most.all:
		return cs.open
	}
	return nil
}

// oldestOfLargestGroup chooses among the connections that hold no quota. Each full share has such
// a connection, because the quotas are smaller: see TestQuotasLeaveConnections.
func oldestOfLargestGroup(conns []*boundedConn) (oldest *boundedConn) {
	sizes := make(map[group]int)
	for _, c := range conns {
		if c.holds == 0 {
			sizes[c.group]++
		}
	}
	largest := 0
	for _, c := range conns {
		if c.holds > 0 {
			continue
		}
		size := sizes[c.group]
		if size > largest || (size == largest && c.since.Before(oldest.since)) {
			oldest = c
			largest = size
		}
	}
	return oldest
}

// remove stops counting conn. The caller holds mu.
func (cs *connections) remove(conn *boundedConn) {
	cs.open = slices.DeleteFunc(cs.open, func(c *boundedConn) bool { return c == conn })
}

func (cs *connections) count() int {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	return len(cs.open)
}

// Close also ends the request in progress. net/http would not, once the client has sent a further one.
func (c *boundedConn) Close() error {
	c.among.mu.Lock()
	c.among.remove(c)
	cancel := c.cancel
	c.among.mu.Unlock()
	err := c.Conn.Close()
	if cancel != nil {
		cancel()
	}
	return err
}

// hold keeps the connection from being displaced until unhold. It fails if the connection has been
// displaced, because a request must change nothing if its client cannot get the answer.
func (c *boundedConn) hold() error {
	if c == nil {
		return nil
	}
	c.among.mu.Lock()
	defer c.among.mu.Unlock()
	if !slices.Contains(c.among.open, c) {
		return errDisplaced
	}
	c.holds++
	return nil
}

func (c *boundedConn) unhold() {
	if c == nil {
		return
	}
	c.among.mu.Lock()
	defer c.among.mu.Unlock()
	c.holds--
	c.since = time.Now() // The end of the answer is still in a buffer, so others must yield first.
}

func (c *boundedConn) enter(kind string) {
	if c == nil {
		return
	}
	c.among.mu.Lock()
	defer c.among.mu.Unlock()
	c.group.kind = kind
	c.since = time.Now()
}

// reserved puts the connection into the group of that kind while h runs, so that a flood of any
// other kind cannot displace it.
func reserved(kind string, h http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		conn := boundedConnOf(r)
		conn.enter(kind)
		defer conn.enter("")
		h(w, r)
	}
}

// These are the context keys of a request's connection, as its listener has made it, and as it counts.
type (
	connKey        struct{}
	boundedConnKey struct{}
)

// withConn is the ConnContext of a Server.
func withConn(ctx context.Context, conn net.Conn) context.Context {
	c, isBounded := conn.(*boundedConn)
	if !isBounded {
		return context.WithValue(ctx, connKey{}, conn)
	}
	ctx = context.WithValue(ctx, connKey{}, c.Conn)
	ctx = context.WithValue(ctx, boundedConnKey{}, c)
	c.among.mu.Lock()
	defer c.among.mu.Unlock()
	ctx, c.cancel = context.WithCancel(ctx)
	return ctx
}

// boundedConnOf returns nil unless r came through Server.Run or Server.RunProbes.
func boundedConnOf(r *http.Request) *boundedConn {
	conn, _ := r.Context().Value(boundedConnKey{}).(*boundedConn)
	return conn
}
