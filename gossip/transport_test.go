package gossip

import (
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"
)

// realPatience limits each wait for members on real sockets. They take a second or two, unless the machine is busy.
const realPatience = 5 * time.Minute

// real starts a member on a free port of the loopback interface.
func real(t testing.TB, node string, change func(*Config)) *agent {
	t.Helper()
	m := &agent{ran: make(chan error, 1), logged: &logBuffer{}}
	cfg := DefaultConfig()
	cfg.Node, cfg.Version = node, "test"
	cfg.Bind = netip.MustParseAddrPort("127.0.0.1:0")
	cfg.Maps = []Map{flows}
	cfg.Logger = slog.New(slog.NewTextHandler(m.logged, nil))
	if change != nil {
		change(&cfg)
	}
	m.replica = newReplica(node, cfg.Maps)
	var err error
	m.Cluster, err = Open(cfg, m.replica)
	if err != nil {
		t.Fatal(err)
	}
	m.replica.cluster = m.Cluster
	for _, o := range m.Members() {
		m.addr = o.Addr
	}
	t.Cleanup(func() {
		if m.stop != nil {
			m.stop()
		}
		if err := m.Close(); err != nil {
			t.Error(err)
		}
		if t.Failed() {
			t.Logf("log of %s:\n%s", node, m.logged)
		}
	})
	m.run()
	return m
}

func TestAddressInUse(t *testing.T) {
	a := real(t, "a", nil)
	cfg := DefaultConfig()
	cfg.Node, cfg.Bind = "b", netip.MustParseAddrPort(a.addr)
	_, err := Open(cfg, newReplica("b", nil))
	if !errors.Is(err, ErrAddressInUse) || !strings.Contains(err.Error(), a.addr) {
		t.Errorf("error %v, want the port in use named", err)
	}
	port, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer port.Close()
	cfg.Bind = netip.MustParseAddrPort(port.LocalAddr().String())
	if _, err := Open(cfg, newReplica("b", nil)); !errors.Is(err, ErrAddressInUse) {
		t.Errorf("UDP port in use: %v", err)
	}
}

func TestRedialAfterRestart(t *testing.T) {
	a := real(t, "a", nil)
	b := real(t, "b", func(c *Config) { c.Seeds = []string{a.addr} })
	within(t, realPatience, "ready", ready(a, b))
	b.stop()
	if err := b.Close(); err != nil {
		t.Fatal(err)
	}
	// The same address at once: a's session to it is dead, and b a new member.
	again := real(t, "b", func(c *Config) { c.Seeds = []string{a.addr}; c.Bind = netip.MustParseAddrPort(b.addr) })
	within(t, realPatience, "ready", ready(again))
	a.put("flows", key(1), value(1))
	again.put("flows", key(2), value(2))
	within(t, realPatience, "equal", func() bool { return same("flows", a, again)() && a.len("flows") == 2 })
}

func TestUnspecifiedBindAdvertisesAnAddress(t *testing.T) {
	a := real(t, "a", func(c *Config) {
		c.Bind = netip.MustParseAddrPort("0.0.0.0:0")
		c.Advertise = netip.MustParseAddrPort("127.0.0.1:0")
	})
	addr := netip.MustParseAddrPort(a.addr)
	if addr.Addr().String() != "127.0.0.1" || addr.Port() == 0 {
		t.Errorf("advertises %s", addr)
	}
	b := real(t, "b", func(c *Config) { c.Seeds = []string{a.addr} })
	within(t, realPatience, "ready", ready(a, b))
}
