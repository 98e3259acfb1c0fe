// Package sockowner finds the user who owns a socket in this network namespace. It needs no capability.
//
// The package queries sock_diag(7), which takes constant time. A kernel may lack that module, and a
// sandbox may forbid netlink. The package then searches /proc/net, which takes longer the more
// sockets the host has.
package sockowner

import (
	"context"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// The kernel numbers the states of TCP in include/net/tcp_states.h.
const (
	established = 1
	listening   = 10
)

// acceptPoll is how often Server asks whether a connection has been accepted.
const acceptPoll = 10 * time.Millisecond

// socket is the kernel's description of a TCP socket. Its addresses are canonical.
type socket struct {
	local, remote netip.AddrPort
	state         uint8
	uid           uint32
	inode         uint64
}

// connects reports whether a process holds s as an open connection between exactly these addresses. The
// kernel can report a closed socket as root's, and answers with a listener if no connection matches.
func (s socket) connects(local, remote netip.AddrPort) bool {
	return s.state == established && s.inode != 0 && s.local == local && s.remote == remote
}

// listens reports whether s could accept a connection to the address.
func (s socket) listens(at netip.AddrPort) bool {
	return s.state == listening && s.inode != 0 && s.local.Port() == at.Port() &&
		(s.local.Addr() == at.Addr() || s.local.Addr().IsUnspecified())
}

// Client returns the owner of the client's end of a TCP connection. The owner is unknown if that
// end is on another host, or if the client has closed it in either direction.
func Client(client, server netip.AddrPort) (uid uint32, known bool) {
	client, server = canonical(client), canonical(server)
	if !isLocal(client, server) {
		return 0, false
	}
	return owner(client, server, func(s socket) bool { return s.connects(client, server) })
}

// Listener returns the owner of the TCP listener that accepts connections to an address of this host.
func Listener(at netip.AddrPort) (uid uint32, known bool) {
	at = canonical(at)
	// No connection has the remote port 0, so the kernel answers with the listener.
	return owner(at, netip.AddrPortFrom(at.Addr(), 0), func(s socket) bool { return s.listens(at) })
}

// Server returns the owner of the server's end of a connection that this process has dialed. Over
// TCP, it waits until the server has accepted the connection or ctx ends, because some kernels
// report an unaccepted socket as root's. The owner is unknown if that end is on another host.
func Server(ctx context.Context, conn net.Conn) (uid uint32, known bool) {
	switch conn := conn.(type) {
	case *net.UnixConn:
		return Peer(conn)
	case *net.TCPConn:
		return accepter(ctx, conn.LocalAddr().(*net.TCPAddr).AddrPort(), conn.RemoteAddr().(*net.TCPAddr).AddrPort())
	}
	return 0, false
}

func accepter(ctx context.Context, client, server netip.AddrPort) (uid uint32, known bool) {
	client, server = canonical(client), canonical(server)
	if !isLocal(server, client) {
		return 0, false
	}
	for {
		// The listener is queried first, because it may accept and close between the two queries.
		_, mayAccept := Listener(server)
		uid, known = owner(server, client, func(s socket) bool { return s.connects(server, client) })
		if known || !mayAccept {
			return uid, known
		}
		select {
		case <-ctx.Done():
			return 0, false
		case <-time.After(acceptPoll):
		}
	}
}

// isLocal reports whether the far end of a connection is on the host of the near end.
func isLocal(far, near netip.AddrPort) bool {
	return far.Addr().IsLoopback() || far.Addr() == near.Addr()
}

// Peer returns the user who opened the other end of a unix socket.
func Peer(conn *net.UnixConn) (uid uint32, known bool) {
	raw, err := conn.SyscallConn()
	if err != nil {
		return 0, false
	}
	var peer *unix.Ucred
	if raw.Control(func(fd uintptr) { peer, err = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED) }) != nil || err != nil {
		return 0, false
	}
	return peer.Uid, isMapped(peer.Uid)
}

// owner returns the user of the sockets that match, if they all have the same user.
func owner(local, remote netip.AddrPort, matches func(socket) bool) (uid uint32, known bool) {
	var found []socket
	if s, err := queryDiag(local, remote); err != nil {
		found = searchProc(matches)
	} else if matches(s) {
		found = []socket{s}
	}
	if len(found) == 0 || slices.ContainsFunc(found, func(s socket) bool { return s.uid != found[0].uid }) {
		return 0, false
	}
	return found[0].uid, isMapped(found[0].uid)
}

// isMapped reports whether uid stands for one user. In a user namespace, the kernel reports all users
// from outside as the overflow user.
func isMapped(uid uint32) bool {
	overflow := "65534"
	if text, err := os.ReadFile("/proc/sys/kernel/overflowuid"); err == nil {
		overflow = strings.TrimSpace(string(text))
	}
	if strconv.FormatUint(uint64(uid), 10) != overflow {
		return true
	}
	text, err := os.ReadFile("/proc/self/uid_map") // A kernel without user namespaces has no such file.
	return os.IsNotExist(err) || slices.Equal(strings.Fields(string(text)), []string{"0", "0", "4294967295"})
}

// canonical unmaps an IPv4-mapped address and drops the zone, so that addresses compare equal
// across socket families.
func canonical(at netip.AddrPort) netip.AddrPort {
	return netip.AddrPortFrom(at.Addr().Unmap().WithZone(""), at.Port())
}
