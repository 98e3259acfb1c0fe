package transport

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"net/netip"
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
func (t *Transport) Port() int { return t.tcp.Addr().(*net.TCPAddr).Port }

// WriteTo sends a packet to addr (IP:port), and returns the time of sending. On Linux it does not
// block, but fails if the socket's buffer is full.
func (t *Transport) WriteTo(b []byte, addr string) (time.Time, error) {
	to, err := netip.ParseAddrPort(addr)
	if err != nil {
		return time.Time{}, err
	}
	err = writePacket(t.udp, b, to)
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
		n, from, err := readPacket(t.udp, t.packet)
		if err != nil && !t.outlasts("read a packet", err) {
			return memberlist.Packet{}, false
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
