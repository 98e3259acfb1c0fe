package transport

import (
	"errors"
	"net"
	"net/netip"
	"testing"

	"github.com/mapgossip/mapgossip/test/need"
)

// A packet arrives with the address of its sender, on IPv4, IPv6 and dual-stack sockets.
func TestPackets(t *testing.T) {
	for _, test := range []struct{ bind, host string }{
		{"127.0.0.1", "127.0.0.1"}, {"0.0.0.0", "127.0.0.1"}, {"0.0.0.0", "::ffff:127.0.0.1"}, {"::1", "::1"}, {"::", "::1"}, {"::", "::1%lo"}, {"::", "::1%1"},
	} {
		t.Run(test.bind+" "+test.host, func(t *testing.T) {
			host := netip.MustParseAddr(test.host)
			probe, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(netip.AddrPortFrom(host, 0)))
			if err != nil {
				need.Skip(t, "needs the address: "+err.Error())
			}
			probe.Close()
			conn, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.ParseIP(test.bind)})
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			own := netip.AddrPortFrom(host, conn.LocalAddr().(*net.UDPAddr).AddrPort().Port())
			if err := writePacket(conn, []byte("packet"), own); err != nil {
				t.Fatal(err)
			}
			b := make([]byte, MaxPacketBytes)
			n, from, err := readPacket(conn, b)
			if err != nil || string(b[:n]) != "packet" || from.Addr().Unmap() != host.Unmap().WithZone("") || from.Port() != own.Port() {
				t.Errorf("read %q from %v, %v; want a packet from %v", b[:n], from, err, own)
			}

			var refusal *net.OpError
			if err := writePacket(conn, b, own); !errors.As(err, &refusal) || refusal.Op != "write" || refusal.Net != "udp" {
				t.Errorf("a packet that is too long: %v", err)
			}
			conn.Close()
			if _, _, err := readPacket(conn, b); !errors.Is(err, net.ErrClosed) {
				t.Errorf("after Close: %v", err)
			}
		})
	}
}
