package transport

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"syscall"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/mapgossip/mapgossip/gossip/internal/swim"
)

// This file replaces memberlist's NetTransport, which allocates 64 KiB for each packet and passes
// the packet through one more goroutine.

// ErrAddressInUse means that another process has bound the TCP or UDP port.
var ErrAddressInUse = errors.New("address already in use")

const (
	// MaxPacketBytes is a buffer size that fits any UDP packet.
	MaxPacketBytes = 64 << 10
	// SealedByte starts a packet or stream message that has a second, outer encryption layer.
	SealedByte = swim.SealedByte
	// packetQueueBytes is the requested size of the UDP receive buffer, beyond which packets are
	// dropped. The kernel may grant less.
	packetQueueBytes = 2 << 20
)

// sockets are the TCP and the UDP socket of one call of Listen.
type sockets struct {
	tcp            *net.TCPListener
	udp            *net.UDPConn
	bind, required netip.Addr
}

// source returns the address from which connections are dialed, or zero if routes decide.
func (s *sockets) source() netip.Addr {
	if s.bind == s.required {
		return s.bind
	}
	return netip.Addr{}
}

// Listen moves the port to the address bind. It does nothing if the arguments are those of the
// present sockets. After an error the transport is suspended.
//
// If required is valid, the transport sends only while this host has that address. Otherwise
// traffic for a tunnel that is gone would leave by the default route.
func (t *Transport) Listen(bind, required netip.Addr) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return net.ErrClosed
	}
	bind = bind.Unmap()
	if s := t.sockets.Load(); s != nil && s.bind == bind && s.required == required {
		return nil
	}
	_ = t.suspendLocked(required) // The old sockets are of no further use.
	at := netip.AddrPortFrom(bind, uint16(t.Port()))
	tcp, udp, err := listen(at)
	if err != nil {
		return fmt.Errorf("listen on %s (TCP and UDP): %w", at, listenError(err))
	}
	t.port.Store(uint32(tcp.Addr().(*net.TCPAddr).Port))
	t.sockets.Store(&sockets{tcp: tcp, udp: udp, bind: bind, required: required})
	t.wg.Go(func() { t.acceptLoop(tcp) })
	select {
	case t.listening <- struct{}{}:
	default:
	}
	return nil
}

// Suspend closes the port until Listen. Call it when the required address is gone.
func (t *Transport) Suspend() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if s := t.sockets.Load(); s != nil {
		_ = t.suspendLocked(s.required) // The sockets are of no further use.
	}
}

// suspendLocked closes the sockets and all connections, except the inbound connections to the address
// keep. While that address is gone, the other end would not learn of the close, and would lose the
// first message that it sends after the address is back.
func (t *Transport) suspendLocked(keep netip.Addr) error {
	s := t.sockets.Swap(nil)
	t.redialLocked()
	for conn := range t.inward {
		if localIP(conn) != keep {
			_ = conn.Close()
		}
	}
	if s == nil {
		return nil
	}
	return errors.Join(s.tcp.Close(), s.udp.Close())
}

// sender returns the sockets if the transport may send now, and otherwise nil.
func (t *Transport) sender() *sockets {
	s := t.sockets.Load()
	if s == nil || (s.required.IsValid() && !t.has(s.required)) {
		return nil
	}
	return s
}

// has reports whether an interface that is up has an address. It is true if the kernel does not say.
func (t *Transport) has(addr netip.Addr) bool {
	addrs, err := t.host.read()
	return err != nil || slices.ContainsFunc(addrs, func(a HostAddr) bool { return a.Addr() == addr })
}

// listen binds TCP and UDP to the same port number. Port 0 selects a free port.
func listen(bind netip.AddrPort) (*net.TCPListener, *net.UDPConn, error) {
	for tries := 1; ; tries++ {
		tcp, err := net.ListenTCP("tcp", net.TCPAddrFromAddrPort(bind))
		if err != nil {
			return nil, nil, err
		}
		port := tcp.Addr().(*net.TCPAddr).AddrPort().Port()
		udp, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(netip.AddrPortFrom(bind.Addr(), port)))
		if err == nil {
			_ = udp.SetReadBuffer(packetQueueBytes) // On failure, the default size stays.
			return tcp, udp, nil
		}
		_ = tcp.Close()
		if bind.Port() != 0 || tries == 10 { // A port that is free for TCP may be taken for UDP.
			return nil, nil, err
		}
	}
}

// listenError says why the port could not be bound, and what to do about it.
func listenError(err error) error {
	switch {
	case errors.Is(err, syscall.EADDRNOTAVAIL):
		return fmt.Errorf("no interface of this host has the address; bind one that it has, or 0.0.0.0: %w", syscall.EADDRNOTAVAIL)
	case errors.Is(err, syscall.EACCES):
		return fmt.Errorf("a port below 1024 needs CAP_NET_BIND_SERVICE; bind a higher one: %w", syscall.EACCES)
	case errors.Is(err, syscall.EADDRINUSE):
		return fmt.Errorf("another process has this port, maybe another agent; stop it or bind another port: %w", ErrAddressInUse)
	}
	return err
}

// Port returns the bound port.
func (t *Transport) Port() int { return int(t.port.Load()) }

// WriteTo sends a packet to addr (IP:port), and returns the time of sending. On Linux it does not
// block, but fails if the socket's buffer is full.
func (t *Transport) WriteTo(b []byte, addr string) (time.Time, error) {
	to, err := netip.ParseAddrPort(addr)
	if err != nil {
		return time.Time{}, err
	}
	s := t.sender()
	if s == nil { // memberlist suspects a member only after an error of this form.
		return time.Now(), &net.OpError{Op: "write", Net: "udp", Err: syscall.ENETUNREACH}
	}
	err = writePacket(s.udp, b, to)
	return time.Now(), err
}

func (t *Transport) WriteToAddress(b []byte, addr memberlist.Address) (time.Time, error) {
	return t.WriteTo(b, addr.Addr)
}

// PacketCh returns nil: packets come from Receive.
func (t *Transport) PacketCh() <-chan *memberlist.Packet { return nil }

// Receive waits for a packet, which the caller then owns. It returns false after Shutdown. Only one
// goroutine at a time may call it.
func (t *Transport) Receive() (memberlist.Packet, bool) {
	for {
		s := t.sockets.Load()
		if s == nil {
			select {
			case <-t.listening:
				continue
			case <-t.ctx.Done():
				return memberlist.Packet{}, false
			}
		}
		n, from, err := readPacket(s.udp, t.packet)
		if err != nil {
			t.outlasts("read a packet", err) // Closed sockets may have successors.
		}
		if n <= 0 {
			continue
		}
		sender := packetAddr{netip.AddrPortFrom(from.Addr().Unmap(), from.Port())}
		p := memberlist.Packet{Buf: bytes.Clone(t.packet[:n]), From: sender, Timestamp: time.Now()}
		t.heardPacket(sender.AddrPort, p.Timestamp)
		if t.encrypted {
			swim.Disarm(p.Buf)
		}
		return p, true
	}
}

// packetAddr is the net.Addr of a packet's sender.
type packetAddr struct{ netip.AddrPort }

func (packetAddr) Network() string { return "udp" }

// outlasts handles an error of the port, such as running out of memory or file descriptors. If the
// port is still open, it logs a warning, pauses, and returns true so that the caller retries.
func (t *Transport) outlasts(what string, err error) bool {
	if errors.Is(err, net.ErrClosed) {
		return false
	}
	if t.mayWarn() {
		t.log.Warn("cannot "+what, "error", err)
	}
	select {
	case <-time.After(redialMin):
		return true
	case <-t.ctx.Done():
		return false
	}
}
