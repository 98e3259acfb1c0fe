package transport

import (
	"bytes"
	"context"
	"errors"
	"net/netip"
	"os"
	"sync/atomic"
	"syscall"
	"time"
)

// Path is what the port knows of the way to an address.
type Path struct {
	Streams Streams
	// Segment is the size to which TCP segments had to be reduced, because larger packets
	// vanish. 0: all pass, or it is not known.
	Segment int
	Packet  time.Time // when the last packet came from there, if this side dialed it before; zero: none did
}

// Streams says whether streams reach an address, as the last attempt showed.
type Streams uint8

const (
	Untried  Streams = iota
	Pass             // the other side answers
	Silent           // nothing comes back: the host is down, or something on the way drops TCP
	Refused          // the host answers that no program listens on the port
	Unrouted         // this host has no way there, or does not let it out
	Vanish           // connections open, and what is sent on them vanishes, however small it is
	Mute             // the host takes what is sent, and no program answers
	HTTP             // the program on the port speaks another protocol
	TLS
	Foreign
)

// errMute: see Mute.
var errMute = errors.New("it accepts the connection, and does not answer")

// foreignError is that the other side speaks another protocol.
type foreignError Streams

func (e foreignError) Error() string {
	switch Streams(e) {
	case HTTP:
		return "the program there speaks HTTP"
	case TLS:
		return "the program there speaks TLS"
	}
	return "the program there is no agent: it speaks another protocol"
}

// Path returns what is known of the way to addr, IP:port. It does not block.
func (t *Transport) Path(addr string) Path {
	t.mu.Lock()
	d := t.dialed[addr]
	t.mu.Unlock()
	if d == nil {
		return Path{}
	}
	p := *d.path.Load()
	if at := d.packet.Load(); at != 0 {
		p.Packet = t.opened.Add(time.Duration(at)) // by a clock that nobody sets
	}
	return p
}

func streamsOf(err error) Streams {
	var foreign foreignError
	switch {
	case err == nil:
		return Pass
	case errors.As(err, &foreign):
		return Streams(foreign)
	case errors.Is(err, errVanish):
		return Vanish
	case errors.Is(err, errMute):
		return Mute
	case errors.Is(err, syscall.ECONNREFUSED):
		return Refused
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, os.ErrDeadlineExceeded), errors.Is(err, syscall.ETIMEDOUT),
		errors.Is(err, syscall.EHOSTUNREACH): // no host answers there
		return Silent
	case errors.Is(err, syscall.ENETUNREACH), errors.Is(err, syscall.EINVAL), errors.Is(err, syscall.EACCES), errors.Is(err, syscall.EPERM):
		return Unrouted
	}
	return Mute // it closes connections
}

// heardPacket notes that a packet came, for Path.
func (t *Transport) heardPacket(from netip.AddrPort, at time.Time) {
	t.mu.Lock()
	d := t.dialed[string(from.AppendTo(make([]byte, 0, 64)))]
	t.mu.Unlock()
	if d != nil {
		d.packet.Store(max(1, int64(at.Sub(t.opened))))
	}
}

// Check finds out whether streams reach addr, for Path. It dials if there is no connection, which
// takes connectTimeout at most, and after a failed dial up to about a second more. Then the other
// side has to answer within patience. If it does not, Check takes up to as long again to find out why.
func (t *Transport) Check(addr string, patience time.Duration) {
	d := t.dialer(addr)
	if d == nil {
		return
	}
	d.rest(t.ctx) // else the outcome would be that of a dial before, when the agent there may have been down
	session, conn, err := d.ready(t.ctx, t)
	if err != nil {
		return // a dial notes its outcome itself
	}
	ctx, cancel := context.WithTimeout(t.ctx, patience)
	defer cancel()
	answered := make(chan error, 1)
	go func() { // ends with yamux's write timeout, or with the session
		_, err := session.Ping()
		answered <- err
	}()
	select {
	case err = <-answered:
	case <-ctx.Done():
		err = ctx.Err()
	}
	if err != nil {
		// Either process may have stood still. Their kernels did not, and tell a loss from a delay.
		ctx, cancel := context.WithTimeout(t.ctx, patience)
		defer cancel()
		if !errors.Is(delivered(ctx, conn.Conn), errVanish) {
			err = errMute
		}
	}
	if t.ctx.Err() != nil {
		return
	}
	if speaks := conn.speaks.Load(); speaks != nil {
		err = *speaks
	}
	d.path.Store(&Path{Streams: streamsOf(err), Segment: conn.segment})
}

// calledConn is a connection that this side dialed.
type calledConn struct {
	guardedConn
	segment int // see connect
	began   bool
	speaks  atomic.Pointer[foreignError] // what the other side speaks, if it is not yamux
}

func (c *calledConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if n == 0 || c.began {
		return n, err
	}
	c.began = true
	if b[0] == 0 { // the version of yamux
		return n, err
	}
	foreign := foreignError(Foreign)
	switch {
	case bytes.HasPrefix(b[:n], []byte("HTTP/")):
		foreign = foreignError(HTTP)
	case b[0] == 0x15 && n > 1 && b[1] == 3: // an alert
		foreign = foreignError(TLS)
	}
	c.speaks.Store(&foreign)
	return 0, foreign
}
