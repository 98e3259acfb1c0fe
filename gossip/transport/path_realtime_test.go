//go:build linux && realtime

package transport

import (
	"net"
	"testing"
	"time"
)

// TestCheckOfProgramThatStandsStill: bytes that wait to be sent or acknowledged at the moment of a
// check are not lost.
func TestCheckOfProgramThatStandsStill(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0") // its kernel accepts, and nothing is ever read
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	here, addr := open(t, "127.0.0.1:0"), listener.Addr().String()
	_, conn, err := here.dialer(addr).ready(t.Context(), here)
	if err != nil {
		t.Fatal(err)
	}
	// The write ends at its deadline, with more than the other side has room for.
	for !flowOf(conn.Conn).waiting {
		_ = conn.SetWriteDeadline(time.Now().Add(200 * time.Millisecond))
		_, _ = conn.Conn.Write(make([]byte, 32<<20))
	}
	here.Check(addr, 100*time.Millisecond)
	if p := here.Path(addr); p.Streams != Mute {
		t.Errorf("the host there takes what it has room for, and yet: %+v", p)
	}
}
