//go:build linux

package transport

import (
	"io"
	"log"
	"log/slog"
	"net/netip"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/sched/random"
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

// An agent that has just started asks by packet, and then waits for a reply by stream. A dial that
// failed before its start must not cost that reply.
func TestStreamAfterRestart(t *testing.T) {
	here := open(t, "127.0.0.1:0")
	there := open(t, "127.0.0.2:0")
	addr := netip.AddrPortFrom(netip.MustParseAddr("127.0.0.2"), uint16(there.Port())).String()
	if err := there.Shutdown(); err != nil {
		t.Fatal(err)
	}
	here.dialer(addr).backoff = redialMax // The agent has been down for a while.
	if _, err := here.DialTimeout(addr, time.Minute); err == nil {
		t.Fatal("no agent runs there, and yet a stream opens")
	}
	there = open(t, addr)
	back := netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), uint16(here.Port())).String()
	if _, err := there.WriteTo([]byte("query"), back); err != nil {
		t.Fatal(err)
	}
	here.Receive()
	stream, err := here.DialTimeout(addr, time.Minute)
	if err != nil {
		t.Fatalf("the agent has sent a packet, and yet: %v", err)
	}
	stream.Close()
}

// Check reaches an agent that has just restarted, although a dial failed a moment ago.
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
