//go:build linux && realtime

package transport

import (
	"net"
	"testing"
	"time"
)

// If the remote program stops reading, Check reports Mute. Bytes that wait to be sent or
// acknowledged must not count as lost on the path.
func TestCheckOfProgramThatStandsStill(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0") // The kernel accepts connections, but nothing is ever read.
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	here, addr := open(t, "127.0.0.1:0"), listener.Addr().String()
	_, conn, err := here.dialer(addr).ready(t.Context(), here)
	if err != nil {
		t.Fatal(err)
	}
	// Each write is larger than the receiver's window, so it ends at its deadline.
	for !flowOf(conn.Conn).waiting {
		_ = conn.SetWriteDeadline(time.Now().Add(200 * time.Millisecond))
		_, _ = conn.Conn.Write(make([]byte, 32<<20))
	}
	here.Check(addr, 100*time.Millisecond)
	if p := here.Path(addr); p.Streams != Mute {
		t.Errorf("the host there takes what it has room for, and yet: %+v", p)
	}
}
