package transport

import (
	"encoding/binary"
	"net"
	"net/netip"
	"os"
	"strconv"
	"unsafe"

	"golang.org/x/sys/unix"
)

// The first ordinary system call of an idle Go process wakes the runtime's monitor thread, which
// then wakes up every 20 µs until the process is idle again (sysmon in runtime/proc.go). That costs
// more than handling a packet. The calls in this file never block, so they are raw system calls,
// which the runtime does not notice.

// readPacket is like conn.ReadFromUDPAddrPort, but returns an IPv6 zone as an interface index.
func readPacket(conn *net.UDPConn, b []byte) (n int, from netip.AddrPort, err error) {
	var sender unix.RawSockaddrInet6 // An IPv4 address fits in this struct too.
	size := uint32(unix.SizeofSockaddrInet6)
	raw, err := conn.SyscallConn()
	if err != nil {
		return 0, from, err
	}
	var got uintptr
	var errno unix.Errno
	err = raw.Read(func(fd uintptr) bool {
		got, _, errno = unix.RawSyscall6(unix.SYS_RECVFROM, fd, uintptr(unsafe.Pointer(unsafe.SliceData(b))), uintptr(len(b)), 0,
			uintptr(unsafe.Pointer(&sender)), uintptr(unsafe.Pointer(&size)))
		return errno != unix.EAGAIN
	})
	if err != nil {
		return 0, from, err
	}
	if errno != 0 {
		return 0, from, os.NewSyscallError("recvfrom", errno)
	}
	addr := netip.AddrFrom16(sender.Addr)
	if sender.Family == unix.AF_INET {
		addr = netip.AddrFrom4((*unix.RawSockaddrInet4)(unsafe.Pointer(&sender)).Addr)
	} else if sender.Scope_id != 0 {
		addr = addr.WithZone(strconv.Itoa(int(sender.Scope_id)))
	}
	return int(got), netip.AddrPortFrom(addr, swapPort(sender.Port)), nil
}

// writePacket is like conn.WriteToUDPAddrPort, but fails instead of blocking if the socket's buffer
// is full. Packets for one dead host can fill the buffer, and the caller may be the event loop.
func writePacket(conn *net.UDPConn, b []byte, to netip.AddrPort) error {
	var address unsafe.Pointer
	var size uintptr
	if addr := to.Addr().Unmap(); addr.Is4() { // Linux accepts AF_INET on a dual-stack socket too.
		address = unsafe.Pointer(&unix.RawSockaddrInet4{Family: unix.AF_INET, Port: swapPort(to.Port()), Addr: addr.As4()})
		size = unix.SizeofSockaddrInet4
	} else {
		zone, err := zoneIndex(addr.Zone())
		if err != nil {
			return err
		}
		address = unsafe.Pointer(&unix.RawSockaddrInet6{Family: unix.AF_INET6, Port: swapPort(to.Port()), Addr: addr.As16(), Scope_id: zone})
		size = unix.SizeofSockaddrInet6
	}
	raw, err := conn.SyscallConn()
	if err != nil {
		return err
	}
	var errno unix.Errno
	err = raw.Write(func(fd uintptr) bool {
		_, _, errno = unix.RawSyscall6(unix.SYS_SENDTO, fd, uintptr(unsafe.Pointer(unsafe.SliceData(b))), uintptr(len(b)), 0, uintptr(address), size)
		return true
	})
	if errno != 0 && err == nil { // memberlist inspects Op and Net to decide whether the remote member is at fault.
		err = &net.OpError{Op: "write", Net: "udp", Source: conn.LocalAddr(), Addr: net.UDPAddrFromAddrPort(to), Err: os.NewSyscallError("sendto", errno)}
	}
	return err
}

// zoneIndex returns the index of the interface that an IPv6 zone names, or 0 for an empty zone.
func zoneIndex(zone string) (uint32, error) {
	if zone == "" {
		return 0, nil
	}
	if index, err := strconv.ParseUint(zone, 10, 32); err == nil { // readPacket returns numeric zones.
		return uint32(index), nil
	}
	i, err := net.InterfaceByName(zone)
	if err != nil {
		return 0, err
	}
	return uint32(i.Index), nil
}

// swapPort converts between the byte orders of the network and of this host.
func swapPort(port uint16) uint16 {
	var b [2]byte
	binary.BigEndian.PutUint16(b[:], port)
	return binary.NativeEndian.Uint16(b[:])
}
