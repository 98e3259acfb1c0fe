package transport

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/yamux"
	"github.com/mapgossip/mapgossip/gossip/internal/swim"
)

const (
	redialMin = 50 * time.Millisecond
	redialMax = time.Second
)

// dialer dials one address, and keeps the session to it.
type dialer struct {
	addr   string
	random *rand.Rand
	lock   chan struct{} // a mutex that can be waited for with a timeout: it holds a token while it is free

	// Guarded by lock.
	session   *yamux.Session
	conn      *calledConn // under session
	replacing bool        // session is stuck, and a new one is being dialed
	used      time.Time
	notYet    time.Time // no dial before
	backoff   time.Duration
	lastFail  error
	retired   bool // forgotten by the transport

	streamed atomic.Bool          // a stream was opened
	path     atomic.Pointer[Path] // without Packet
	packet   atomic.Int64         // ns since Transport.opened, see Path.Packet; 0: none
	failed   atomic.Int64         // failed is the end of the last dial, like packet, or 0 if that dial succeeded.
}

var errRetired = errors.New("dialer is retired")

func newDialer(addr string, random *rand.Rand) *dialer {
	d := &dialer{addr: addr, random: random, lock: make(chan struct{}, 1), backoff: redialMin, used: time.Now()}
	d.unlock()
	d.path.Store(&Path{})
	return d
}

func (d *dialer) unlock() { d.lock <- struct{}{} }

// open returns a new stream. It blocks until ctx ends at most.
func (d *dialer) open(ctx context.Context, t *Transport) (net.Conn, error) {
	// A packet that came after a failed dial outdates the error: the agent there may have started
	// since, and would wait for this stream until its own timeout.
	if failed := d.failed.Load(); failed != 0 && d.packet.Load() > failed {
		d.rest(ctx)
	}
	session, _, err := d.ready(ctx, t)
	if err != nil {
		return nil, err
	}
	d.streamed.Store(true)
	return openStream(ctx, session)
}

// ready returns the session and its connection, and dials if there is none. Callers wait together
// for one dial, which may take longer than they do. After a failed dial, ready returns its error at
// once until the backoff is over, up to about a second.
func (d *dialer) ready(ctx context.Context, t *Transport) (*yamux.Session, *calledConn, error) {
	late := func() error { return &net.OpError{Op: "dial", Net: "tcp", Err: ctx.Err()} }
	select {
	case <-d.lock:
	case <-ctx.Done():
		return nil, nil, late()
	}
	now := time.Now()
	d.used = now
	switch {
	case d.retired:
		d.unlock()
		return nil, nil, errRetired
	case d.session != nil && !d.session.IsClosed():
		defer d.unlock()
		if !d.replacing && !now.Before(d.notYet) && flowOf(d.conn.Conn).stuck() {
			d.replacing = true
			go d.replace(t)
		}
		return d.session, d.conn, nil
	case now.Before(d.notYet):
		defer d.unlock()
		return nil, nil, d.lastFail
	}
	done := make(chan func() (*yamux.Session, *calledConn, error), 1)
	go func() { // ends with the transport, or after connectTimeout
		defer d.unlock()
		session, conn, err := d.dial(t)
		d.take(t, session, conn, err)
		done <- func() (*yamux.Session, *calledConn, error) { return session, conn, err }
	}()
	select {
	case outcome := <-done:
		return outcome()
	case <-ctx.Done():
		return nil, nil, late()
	}
}

// rest waits until the backoff after a failed dial is over, or ctx ends.
func (d *dialer) rest(ctx context.Context) {
	select {
	case <-d.lock:
	case <-ctx.Done():
		return
	}
	wait := time.Until(d.notYet)
	if d.session != nil && !d.session.IsClosed() { // another one could not be dialed
		wait = 0
	}
	d.unlock()
	select {
	case <-time.After(wait):
	case <-ctx.Done():
	}
}

// take notes the outcome of a dial. The caller holds the lock.
func (d *dialer) take(t *Transport, session *yamux.Session, conn *calledConn, err error) {
	if err != nil {
		d.failed.Store(max(1, int64(time.Since(t.opened))))
		d.lastFail = err
		d.notYet = time.Now().Add(d.backoff/2 + time.Duration(d.random.Int64N(int64(d.backoff))))
		d.backoff = min(2*d.backoff, redialMax)
		return
	}
	d.failed.Store(0)
	d.backoff = redialMin
	d.session, d.conn = session, conn
}

// replace dials a new session, because nothing gets through on the present one: what the way has
// room for may have changed. The old one ends once the other side has what was sent on it.
func (d *dialer) replace(t *Transport) {
	session, conn, err := d.dial(t)
	<-d.lock
	defer d.unlock()
	d.replacing = false
	if err == nil && d.retired {
		_ = session.Close()
		return
	}
	old, under := d.session, d.conn
	d.take(t, session, conn, err)
	if err == nil {
		go func() {
			ticker := time.NewTicker(redialMax)
			defer ticker.Stop()
			for old.NumStreams() > 0 || flowOf(under.Conn).waiting {
				select {
				case <-ticker.C:
				case <-old.CloseChan():
				case <-t.ctx.Done():
				}
				if old.IsClosed() || t.ctx.Err() != nil {
					break
				}
			}
			_ = old.Close()
		}()
	}
}

// openStream is yamux's OpenStream with a timeout. OpenStream can block for as long as a
// write, and while many streams wait for the other side. The timeout does not end the
// session, which may just be busy.
func openStream(ctx context.Context, session *yamux.Session) (net.Conn, error) {
	fail := func(err error) error { return &net.OpError{Op: "dial", Net: "tcp", Err: err} }
	type result struct {
		stream *yamux.Stream
		err    error
	}
	opened := make(chan result, 1)
	go func() { // ends with yamux's write timeout, or with the session
		stream, err := session.OpenStream()
		if err != nil {
			_ = session.Close() // whatever the error is, a new session is better
		}
		opened <- result{stream, err}
	}()
	select {
	case r := <-opened:
		if r.err != nil {
			return nil, fail(r.err)
		}
		return &pieceConn{Conn: r.stream}, nil
	case <-ctx.Done():
		go func() {
			if r := <-opened; r.err == nil {
				_ = r.stream.Close()
			}
		}()
		return nil, fail(ctx.Err())
	}
}

func (d *dialer) dial(t *Transport) (*yamux.Session, *calledConn, error) {
	ctx, cancel := context.WithTimeout(t.ctx, connectTimeout)
	defer cancel()
	under, segment, err := t.connect(ctx, d.addr)
	if err != nil {
		d.path.Store(&Path{Streams: streamsOf(err)})
		return nil, nil, err
	}
	now := Path{Segment: segment}
	if before := d.path.Load().Streams; before == Pass || before >= Mute { // only Check finds out more
		now.Streams = before
	}
	d.path.Store(&now)
	conn := &calledConn{guardedConn: guardedConn{Conn: under}, segment: segment}
	session, err := yamux.Client(conn, t.mux)
	if err != nil {
		_ = under.Close()
		return nil, nil, fmt.Errorf("session to %s: %w", d.addr, err)
	}
	go refuseStreams(session)
	if t.ctx.Err() != nil { // Shutdown may have missed this session
		_ = session.Close()
		return nil, nil, net.ErrClosed
	}
	return session, conn, nil
}

// refuseStreams ends a session if the side that was dialed opens a stream, which this side
// would never read. It returns once the session has ended.
func refuseStreams(session *yamux.Session) {
	if _, err := session.AcceptStream(); err == nil {
		_ = session.Close()
	}
}

// closeIdle closes the session if it has no streams and was not used for idle. Then it
// returns true, and the dialer is of no further use.
func (d *dialer) closeIdle(now time.Time, idle time.Duration) bool {
	select {
	case <-d.lock:
	default:
		return false
	}
	defer d.unlock()
	if now.Sub(d.used) < idle || d.session != nil && d.session.NumStreams() > 0 && !d.session.IsClosed() {
		return false
	}
	if d.session != nil {
		_ = d.session.Close()
	}
	d.retired = true
	return true
}

func (d *dialer) alive() bool {
	select {
	case <-d.lock:
	default:
		return false // a dial is under way
	}
	defer d.unlock()
	return d.session != nil && !d.session.IsClosed()
}

func (d *dialer) close() {
	<-d.lock
	defer d.unlock()
	d.retired = true
	if d.session != nil {
		_ = d.session.Close()
	}
}

// A message goes to yamux in pieces of pieceBytes.
const pieceBytes = 32 << 10

// pieceConn is a stream that this side opened. It writes in pieces, because yamux on the
// other side keeps a buffer of more than twice the largest piece for each stream. It checks
// the opening of what the other side answers, as countedConn does.
type pieceConn struct {
	net.Conn
	opening swim.Opening
}

func (c *pieceConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if unwanted := c.opening.Inspect(b[:n]); unwanted != nil {
		return 0, unwanted
	}
	return n, err
}

func (c *pieceConn) Write(b []byte) (n int, err error) {
	for piece := range slices.Chunk(b, pieceBytes) {
		wrote, err := c.Conn.Write(piece)
		if n += wrote; err != nil {
			return n, err
		}
	}
	return n, nil
}

// guardedConn is a connection as yamux writes it. Each write has a deadline, so that a member that
// reads nothing ends the session instead of blocking it.
type guardedConn struct {
	net.Conn
	head []byte // of a frame whose data come with the next Write: both leave in one packet
}

// frameHead is the size of the head of a frame of yamux: version, type, flags, stream and length.
const frameHead = 12

func (c *guardedConn) Write(b []byte) (int, error) {
	if len(c.head) == 0 && len(b) == frameHead && b[0] == 0 && b[1] == 0 && binary.BigEndian.Uint32(b[8:]) > 0 {
		c.head = append(c.head, b...)
		return len(b), nil
	}
	if err := c.SetWriteDeadline(time.Now().Add(writeTimeout)); err != nil {
		return 0, err
	}
	head := len(c.head)
	n, err := (&net.Buffers{c.head, b}).WriteTo(c.Conn)
	c.head = c.head[:0]
	return max(0, int(n)-head), err
}
