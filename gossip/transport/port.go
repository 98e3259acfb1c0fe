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

// memberlist has a NetTransport for what this file does. That one allocates 64 KiB for each packet,
// and passes it through one more goroutine.

// ErrAddressInUse: another process has the TCP or UDP port.
var ErrAddressInUse = errors.New("address already in use")

const (
	// MaxPacketBytes is more than any packet holds.
	MaxPacketBytes = 64 << 10
	// SealedByte begins an encrypted packet or stream that is sealed once more.
	SealedByte = swim.SealedByte
	// Past packetQueueBytes that wait in the kernel, packets are dropped. The kernel may allow less.
	packetQueueBytes = 2 << 20
)

// listen binds the TCP and the UDP port of one number. Port 0 takes a free one.
func listen(bind netip.AddrPort) (*net.TCPListener, *net.UDPConn, error) {
	for tries := 1; ; tries++ {
		tcp, err := net.ListenTCP("tcp", net.TCPAddrFromAddrPort(bind))
		if err != nil {
			return nil, nil, err
		}
		port := tcp.Addr().(*net.TCPAddr).AddrPort().Port()
		udp, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(netip.AddrPortFrom(bind.Addr(), port)))
		if err == nil {
			_ = udp.SetReadBuffer(packetQueueBytes) // else the default holds
			return tcp, udp, nil
		}
		_ = tcp.Close()
		if bind.Port() != 0 || tries == 10 { // a port that is free for TCP may be taken for UDP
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

// WriteTo sends a packet to addr, IP:port, and returns when it left. On Linux it does not block: it
// fails if the socket's buffer is full.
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

// outlasts reports whether the port is still open after an error, such as a lack of memory or of file
// descriptors. If so, it warns and pauses first.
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
