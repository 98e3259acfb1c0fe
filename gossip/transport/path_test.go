//go:build linux

package transport

import (
	"io"
	"log"
	"log/slog"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/random"
)

func open(t *testing.T, addr string) *Transport {
	t.Helper()
	port, err := Open(netip.MustParseAddrPort(addr), false, log.New(io.Discard, "", 0), slog.New(slog.DiscardHandler), random.New(nil))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = port.Shutdown() })
	return port
}

// TestCheckAfterRestart: an agent that has just come back is reached, although a dial failed a moment ago.
func TestCheckAfterRestart(t *testing.T) {
	here, there := open(t, "127.0.0.1:0"), open(t, "127.0.0.2:0")
	addr := netip.AddrPortFrom(netip.MustParseAddr("127.0.0.2"), uint16(there.Port())).String()
	if err := there.Shutdown(); err != nil {
		t.Fatal(err)
	}
	here.Check(addr, time.Minute)
	if p := here.Path(addr); p.Streams != Refused {
		t.Fatalf("no agent runs there, and yet: %+v", p)
	}
	open(t, addr)
	here.Check(addr, time.Minute)
	if p := here.Path(addr); p.Streams != Pass {
		t.Errorf("the agent is back, and yet: %+v", p)
	}
}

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
