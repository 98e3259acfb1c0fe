package transport

import (
	"context"
	"encoding/binary"
	"errors"
	"net"
	"syscall"
	"time"
)

// A path can lose large packets without a word: a tunnel has less room than the hosts believe, and
// a filter drops the ICMP messages that would say so. Connections open, small messages pass, and
// bulk hangs. So each new connection begins with one packet of full size. If it
// vanishes, the next connection has smaller ones.

// flow is what the kernel knows of a connection. The zero value: nothing.
type flow struct {
	segment int  // bytes in one full packet
	waiting bool // something is not acknowledged by the kernel of the other host
	retries int  // how often in a row it sent that again, or tried to, without an answer
}

// A connection on which the kernel has sent the same packet again vainRetries times is stuck. That
// takes a second or so, and more if the round trip is long.
const vainRetries = 3

func (f flow) stuck() bool { return f.waiting && f.retries >= vainRetries }

// errVanish: small packets pass, because the connection was opened.
var errVanish = errors.New("it accepts the connection, but larger packets vanish on the way")

// smaller returns the size of segments to try after one that vanished; 0: there is none. 0 as the
// one before is what the kernel takes.
func smaller(segment int) int {
	switch segment {
	case 0:
		return 1220 // what each path for IPv6 has room for, and almost each tunnel
	case 1220:
		return 536 // what each host must accept by IPv4
	}
	return 0
}

// connect dials addr and sends the preamble. It returns to what it had to reduce segments; 0: all
// sizes pass.
func (t *Transport) connect(ctx context.Context, addr string) (conn net.Conn, segment int, err error) {
	s := t.sender()
	if s == nil {
		return nil, 0, &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ENETUNREACH}
	}
	var dialer net.Dialer
	if source := s.source(); source.IsValid() {
		dialer.LocalAddr = &net.TCPAddr{IP: source.AsSlice()}
	}
	for {
		conn, err := dialSegment(ctx, dialer, addr, segment)
		if err != nil {
			return nil, 0, err
		}
		if err = begin(ctx, conn); err == nil {
			return conn, segment, nil
		}
		_ = conn.Close()
		if segment = smaller(segment); segment == 0 || !errors.Is(err, errVanish) {
			return nil, 0, err
		}
	}
}

// begin sends the preamble in a packet of full size, and returns once the kernel of the other host
// has it. What fills the packet is a frame of yamux for a stream that does not exist, which all
// versions skip.
func begin(ctx context.Context, conn net.Conn) error {
	first := []byte(preamble)
	if room := min(flowOf(conn).segment, maxPadding) - len(preamble) - frameHead; room > 0 {
		first = append(first, make([]byte, frameHead+room)...)
		binary.BigEndian.PutUint32(first[len(preamble)+8:], uint32(room))
	}
	if _, err := (&guardedConn{Conn: conn}).Write(first); err != nil {
		return err
	}
	return delivered(ctx, conn)
}

// delivered returns once the kernel of the other host has all that was written to conn, or errVanish
// once conn is stuck.
func delivered(ctx context.Context, conn net.Conn) error {
	for wait := time.Millisecond; ; wait = min(2*wait, redialMin) {
		switch f := flowOf(conn); {
		case !f.waiting:
			return nil
		case f.stuck():
			return errVanish
		}
		select {
		case <-time.After(wait):
		case <-ctx.Done():
			return &net.OpError{Op: "dial", Net: "tcp", Err: ctx.Err()}
		}
	}
}

// maxPadding is the largest packet of an Ethernet. Loopback has larger ones.
const maxPadding = 9000
