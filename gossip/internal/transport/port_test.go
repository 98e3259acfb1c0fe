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

// TestSuspend: a suspended transport neither sends nor dials. A connection to its required address
// outlasts the suspension, and ends when another address is required.
func TestSuspend(t *testing.T) {
	loopback := netip.MustParseAddr("127.0.0.1")
	open := func(bind netip.Addr) *Transport {
		port, err := Open(netip.AddrPortFrom(bind, 0), false, log.New(io.Discard, "", 0), slog.New(slog.DiscardHandler), random.New(nil))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { port.Shutdown() })
		return port
	}
	addrOf := func(port *Transport) string { return netip.AddrPortFrom(loopback, uint16(port.Port())).String() }
	ours, theirs := open(netip.Addr{}), open(loopback)
	listen := func(required netip.Addr) {
		if err := ours.Listen(loopback, required); err != nil {
			t.Fatal(err)
		}
	}
	wantSilence := func(when string) {
		if _, err := ours.WriteTo([]byte("packet"), addrOf(theirs)); err == nil {
			t.Errorf("%s: a packet was sent", when)
		}
		if _, err := ours.DialTimeout(addrOf(theirs), time.Minute); err == nil {
			t.Errorf("%s: a stream was opened", when)
		}
	}
	wantSilence("before Listen")
	listen(loopback)
	theirs.Check(addrOf(ours), time.Minute)
	session := theirs.dialer(addrOf(ours)).session

	ours.Suspend()
	wantSilence("suspended")
	listen(loopback)
	if _, err := session.Ping(); err != nil {
		t.Errorf("after the suspension: %v", err)
	}

	listen(netip.MustParseAddr("192.0.2.1"))
	wantSilence("without the required address")
	if _, err := session.Ping(); err == nil {
		t.Error("the connection to the former address is still open")
	}
}
