//go:build !linux

package transport

import (
	"net"
	"net/netip"
)

func readPacket(conn *net.UDPConn, b []byte) (int, netip.AddrPort, error) {
	return conn.ReadFromUDPAddrPort(b)
}

func writePacket(conn *net.UDPConn, b []byte, to netip.AddrPort) error {
	_, err := conn.WriteToUDPAddrPort(b, to)
	return err
}
