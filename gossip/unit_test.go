package gossip

import (
	"log/slog"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/wire"
)

func TestValidateReportsAllFaults(t *testing.T) {
	c := DefaultConfig()
	c.Node = "a"
	if err := c.Validate(); err != nil {
		t.Errorf("a good one: %v", err)
	}
	c = Config{
		Node: "tab\t", Seeds: []string{"host:99999", ":7946", "ok", "ok:1", "::1", "[::1]:80", "a b"}, Keyring: [][]byte{make([]byte, 15)},
		Advertise: netip.MustParseAddrPort("0.0.0.0:1"), Version: strings.Repeat("v", 65),
		Maps: []Map{{Name: "m", KeyBytes: 1}, {Name: "m", KeyBytes: 1}, {}, {Name: "k"}, {Name: "big", KeyBytes: 8, ValueBytes: MaxEntryBytes}},
	}
	text := c.Validate().Error()
	for _, part := range []string{"node ID", "cluster name", "version", "bind address", "advertise address", `"host:99999"`, `":7946"`, `"a b"`, "key 1 of the keyring",
		"sync interval", "given twice", `map name ""`, "map k", "map big", "16777216 can be replicated", "logger", "clock"} {
		if !strings.Contains(text, part) {
			t.Errorf("no word of %s in:\n%s", part, text)
		}
	}
	if text := (Config{Version: "v1\xff"}).Validate().Error(); !strings.Contains(text, "version") { // else no member takes it in
		t.Errorf("no word of the version in:\n%s", text)
	}
	if n := strings.Count(text, "seed "); n != 3 {
		t.Errorf("%d seeds refused, want 3:\n%s", n, text)
	}
}

func TestSplitSeed(t *testing.T) {
	for seed, want := range map[string]string{"h": "h 7946", "h:1": "h 1", "::1": "::1 7946", "[::1]:80": "::1 80", "[::1]": "::1 7946", "10.0.0.1": "10.0.0.1 7946"} {
		host, port, err := SplitSeed(seed)
		if got := strings.TrimSpace(host + " " + netip.AddrPortFrom(netip.IPv4Unspecified(), port).String()[8:]); err != nil || got != want {
			t.Errorf("seed %s: %q, %v; want %q", seed, got, err, want)
		}
	}
}

func TestInboxIsBounded(t *testing.T) {
	in := newInbox(100, new(atomic.Int64))
	if !in.put(wire.Frame{Bytes: 1000}) {
		t.Error("an empty inbox refused a large frame")
	}
	if in.put(wire.Frame{Bytes: 1}) {
		t.Error("a full inbox took a frame")
	}
	if _, ok := in.take(); !ok || in.bytes != 0 {
		t.Error("nothing to take")
	}
	if _, ok := in.take(); ok {
		t.Error("took from an empty inbox")
	}
}

func TestLogBridgeHoldsStormsBack(t *testing.T) {
	var out logBuffer
	now := time.Unix(0, 0)
	b := &logBridge{log: slog.New(slog.NewTextHandler(&out, nil)), now: func() time.Time { return now }}
	for i := range 1000 {
		_, _ = b.Write([]byte("[ERR] memberlist: discarding packet with unacceptable label \"x\": from=10.0.0." + string(rune('0'+i%10)) + "\n"))
		_, _ = b.Write([]byte("[WARN] memberlist: Refuting a suspect message (from: x)\n"))
	}
	now = now.Add(repeatAfter)
	_, _ = b.Write([]byte("[ERR] memberlist: discarding packet with unacceptable label \"x\": from=10.0.0.1\n"))
	if n := out.count("\n"); n != 2 || out.count("repeated=999") != 1 {
		t.Errorf("%d lines:\n%s", n, out.String())
	}
}
