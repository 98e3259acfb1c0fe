package sockowner

import (
	"context"
	"net"
	"net/netip"
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/test/need"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// connect opens a connection from a socket that belongs to uid. It avoids net.Dial, which would use
// AF_INET for a mapped address.
func connect(t *testing.T, to netip.AddrPort, uid int) *net.TCPConn {
	family, address := unix.AF_INET6, unix.Sockaddr(&unix.SockaddrInet6{Addr: to.Addr().As16(), Port: int(to.Port())})
	if to.Addr().Is4() {
		family, address = unix.AF_INET, &unix.SockaddrInet4{Addr: to.Addr().As4(), Port: int(to.Port())}
	}
	fd, err := unix.Socket(family, unix.SOCK_STREAM, 0)
	must(t, err)
	file := os.NewFile(uintptr(fd), "client")
	defer file.Close()
	must(t, file.Chown(uid, -1))
	must(t, unix.Connect(fd, address))
	conn, err := net.FileConn(file)
	must(t, err)
	t.Cleanup(func() { conn.Close() })
	return conn.(*net.TCPConn)
}

// Both sock_diag and /proc report the owner of an open connection in each address family. A closed
// connection has no owner.
func TestOwners(t *testing.T) {
	need.Root(t)
	const user = 4711
	for _, ip := range []string{"127.0.0.1", "::1", "::ffff:127.0.0.1"} {
		t.Run(ip, func(t *testing.T) {
			listener, err := net.Listen("tcp", net.JoinHostPort(ip, "0"))
			must(t, err)
			defer listener.Close()
			server := netip.AddrPortFrom(netip.MustParseAddr(ip), listener.Addr().(*net.TCPAddr).AddrPort().Port())
			if uid, known := Listener(server); !known || uid != 0 {
				t.Errorf("listener: %d, %v", uid, known)
			}
			if _, known := Client(server, netip.AddrPortFrom(server.Addr(), 1)); known {
				t.Error("a listener counts as a client")
			}
			for name, end := range map[string]func(*net.TCPConn) error{
				"closed":      (*net.TCPConn).Close,
				"half closed": (*net.TCPConn).CloseWrite,
				"reset":       func(c *net.TCPConn) error { must(t, c.SetLinger(0)); return c.Close() },
			} {
				conn := connect(t, server, user)
				client := conn.LocalAddr().(*net.TCPAddr).AddrPort()
				matches := func(s socket) bool { return s.connects(canonical(client), canonical(server)) }
				if uid, known := Client(client, server); !known || uid != user {
					t.Errorf("open: %d, %v", uid, known)
				}
				s, err := queryDiag(canonical(client), canonical(server))
				if rows := searchProc(matches); err != nil || len(rows) == 0 || rows[0] != s {
					t.Errorf("sock_diag has %+v (%v), /proc has %+v", s, err, rows)
				}
				must(t, end(conn))
				if uid, known := Client(client, server); known || len(searchProc(matches)) > 0 {
					t.Errorf("%s: the socket counts as that of user %d", name, uid)
				}
			}
		})
	}
}

// Until the server accepts, the kernel's report about its end proves nothing.
func TestServerIsKnownOnceItAccepts(t *testing.T) {
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer listener.Close()
	conn, err := net.Dial("tcp", listener.Addr().String())
	must(t, err)
	defer conn.Close()
	if uid, known := Server(ended, conn); known {
		t.Errorf("an unaccepted connection counts as that of user %d", uid)
	}
	accepted, err := listener.Accept()
	must(t, err)
	must(t, listener.Close())
	if uid, known := Server(ended, conn); !known || int(uid) != os.Geteuid() {
		t.Errorf("accepted: %d, %v", uid, known)
	}
	must(t, accepted.Close())
	if uid, known := Server(t.Context(), conn); known {
		t.Errorf("a closed connection counts as that of user %d", uid)
	}
}

func FuzzParse(f *testing.F) {
	f.Add("0: 0100007F:1F0B 0100007F:A000 01 00000000:00000000 00:00000000 00000000 1000 0 12345 1")
	f.Fuzz(func(t *testing.T, text string) {
		if s, ok := parseRow(text); ok && s.local != canonical(s.local) {
			t.Errorf("row: %+v", s)
		}
		if s, err := parseReply([]byte(text)); err == nil && s.local != canonical(s.local) {
			t.Errorf("reply: %+v", s)
		}
	})
}
