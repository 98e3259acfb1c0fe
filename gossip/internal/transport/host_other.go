//go:build !linux

package transport

import (
	"net"
	"net/netip"
)

// neighbourhood is the addresses of this host. Agents run on Linux only; here it is enough for
// tests of clusters.
type neighbourhood struct{}

func (neighbourhood) close() {}

func (neighbourhood) read() (addrs []HostAddr, err error) {
	all, err := net.InterfaceAddrs()
	for _, a := range all {
		if prefix, err := netip.ParsePrefix(a.String()); err == nil {
			addrs = append(addrs, HostAddr{Prefix: prefix})
		}
	}
	return addrs, err
}

// way is Transport.Way.
func way(to netip.Addr) (from netip.Addr, own bool, err error) {
	conn, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(to, 9)))
	if err != nil {
		return from, false, err
	}
	defer conn.Close()
	from = conn.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap()
	return from, from == to, nil
}
