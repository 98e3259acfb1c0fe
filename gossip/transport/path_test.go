//go:build linux

package transport

import (
	"io"
	"log"
	"log/slog"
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
