package transport

import (
	"context"
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// flowOf asks the kernel about a connection.
func flowOf(conn net.Conn) (f flow) {
	tcp, ok := conn.(syscall.Conn)
	if !ok {
		return f
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return f
	}
	_ = raw.Control(func(fd uintptr) { // it fails if the connection is closed
		if info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
			f = flow{segment: int(info.Snd_mss), waiting: info.Unacked+info.Notsent_bytes > 0, retries: int(max(info.Retransmits, info.Probes))}
		}
	})
	return f
}

// dialSegment dials with segments of at most that size in both directions. 0 leaves it to the
// kernel.
func dialSegment(ctx context.Context, d net.Dialer, addr string, segment int) (net.Conn, error) {
	if segment != 0 {
		d.Control = func(_, _ string, c syscall.RawConn) (err error) {
			if failed := c.Control(func(fd uintptr) {
				err = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_MAXSEG, segment)
			}); failed != nil {
				return failed
			}
			return err
		}
	}
	return d.DialContext(ctx, "tcp", addr)
}
